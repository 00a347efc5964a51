//! The plan for one Deployment: adoption, revision, status, then scaling or a rollout step.
//! Source: `pkg/controller/deployment/deployment_controller.go` `syncDeployment`, `sync.go` (1.36).

use super::observed::{Desired, Observed, Revisions, actual, spec_replicas};
use super::{recreate, revision, rollback, rolling, scaling, status};
use crate::adoption;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{MetaView, controller_reference};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet};
use kuberules::selector;

pub fn plan(observed: &Observed) -> Plan {
    let deployment = observed.deployment.as_ref();
    let Some(spec) = &deployment.spec else {
        return Plan::nothing();
    };
    if selector::is_empty(&spec.selector) {
        return vec![Action::record(
            deployment,
            true,
            "SelectingAll",
            "This deployment is selecting all pods. A non-empty selector is required.".into(),
        )]
        .into();
    }
    let reference = controller_reference::<Deployment>(&deployment.metadata);
    let claimed = adoption::claim(deployment, &reference, observed.sets.iter().cloned(), |meta| {
        selector::selects(&spec.selector, meta.labels.as_ref())
    });
    if !claimed.actions.is_empty() {
        return claimed.actions.into();
    }
    let desired = Desired::from_spec(spec);
    let revisions = Revisions::sort(spec, claimed.owned);
    if !desired.paused
        && !deployment.metadata.is_terminating()
        && let Some(actions) = rollback::roll_back(deployment, &revisions)
    {
        return actions.into();
    }
    let mut plan = Plan::nothing().with_event_owner(deployment);
    if deployment.metadata.is_terminating() {
        status::write(&mut plan, observed, &desired, &revisions, None);
        return plan;
    }
    // Clients read the revision once the status reports a complete rollout, so the revision is
    // never written later.
    let refresh = match &revisions.new {
        Some(new) => revision::refresh(deployment, spec, new, &revisions.old),
        None => revision::Refresh::default(),
    };
    let steps = if refresh.set.is_none() && refresh.revision.is_none() {
        progress(observed, spec, &desired, &revisions)
    } else {
        Vec::new()
    };
    plan.actions.extend(refresh.set);
    // A rollout of zero replicas looks complete before its ReplicaSet exists.
    let is_premature = observed.failed.is_none()
        && steps.iter().any(|step| matches!(step, Action::Create(_)))
        && status::is_complete(deployment, &desired, &revisions);
    if !is_premature {
        status::write(&mut plan, observed, &desired, &revisions, refresh.revision);
    }
    plan.actions.extend(steps);
    plan
}

/// Plans at most one scaling or rollout step, because the next step depends on its outcome.
fn progress(
    observed: &Observed,
    spec: &DeploymentSpec,
    desired: &Desired,
    revisions: &Revisions,
) -> Vec<Action> {
    let deployment = observed.deployment.as_ref();
    let mut actions = Vec::new();
    if desired.paused || scaling::was_scaled(desired, revisions) {
        actions.extend(scaling::scale(deployment, desired, revisions));
        if desired.paused && actions.is_empty() {
            actions.extend(clean_up(spec, revisions));
        }
        return actions;
    }
    let steps = if desired.rolling {
        rolling::roll(observed, spec, desired, revisions)
    } else {
        recreate::roll(observed, spec, desired, revisions)
    };
    actions.extend(steps);
    if actions.is_empty() && status::is_complete(deployment, desired, revisions) {
        actions.extend(clean_up(spec, revisions));
    }
    actions
}

/// Deletes the oldest unused ReplicaSets beyond the history limit. Source: `cleanupDeployment` (1.36).
fn clean_up(spec: &DeploymentSpec, revisions: &Revisions) -> Vec<Action> {
    let limit = spec.revision_history_limit.unwrap_or(10);
    if limit == i32::MAX {
        return Vec::new();
    }
    let mut alive: Vec<_> = revisions
        .old
        .iter()
        .filter(|set| !set.metadata.is_terminating())
        .collect();
    let surplus = alive.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
    alive.sort_by_key(|set| revision::number(&set.metadata));
    alive
        .into_iter()
        .take(surplus)
        .filter(|set| is_unused(set))
        .map(|set| Action::delete(set.as_ref()))
        .collect()
}

fn is_unused(set: &ReplicaSet) -> bool {
    let observed_generation = set
        .status
        .as_ref()
        .and_then(|status| status.observed_generation)
        .unwrap_or(0);
    actual(set) == 0 && spec_replicas(set) == 0 && set.metadata.generation.unwrap_or(0) <= observed_generation
}
