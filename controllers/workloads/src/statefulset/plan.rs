//! The plan for one StatefulSet.
//! Source: `pkg/controller/statefulset/stateful_set_control.go` `updateStatefulSet` (1.36).
//!
//! Invariants:
//! - A pod of an ordinal is created only when no object of that name exists, so two never run at once.
//! - With `OrderedReady`, at most one pod changes at a time, and only while all pods with lower
//!   ordinals are healthy.

use super::identity::{Claims, claim, claims_by_ordinal, ordinal_of, pod, pod_name, restore_identity};
use super::retention::{self, Retention};
use super::status;
use crate::adoption;
use crate::history::{self, History, REVISION_HASH, history, template_of};
use controllers_runtime::action::{Action, Actions, Plan};
use controllers_runtime::object::{MetaView, controller_reference};
use controllers_runtime::packing::unpacked;
use controllers_runtime::pod_state;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kuberules::selector;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub struct Observed {
    pub set: Arc<StatefulSet>,
    /// The pods that have one of the set's names.
    pub pods: Vec<Arc<Pod>>,
    /// The claims that have one of the set's names.
    pub claims: Vec<Arc<PersistentVolumeClaim>>,
    /// The revisions that the set may claim, or whose names it may need.
    pub revisions: Vec<Arc<ControllerRevision>>,
    pub now: Timestamp,
}

/// The state that the planning steps share: the set's spec, revisions, and pods and PVCs by ordinal.
pub struct View<'a> {
    pub observed: &'a Observed,
    pub spec: &'a StatefulSetSpec,
    pub ordinals: std::ops::RangeInclusive<i32>,
    pub by_ordinal: BTreeMap<i32, Arc<Pod>>,
    /// The ordinals whose pod names are in use, including by pods of other owners.
    taken: BTreeSet<i32>,
    claims: BTreeMap<i32, Claims<'a>>,
    /// The revision of the last completed rollout. `update` is the revision of the current template.
    pub current: String,
    pub update: String,
    pub collisions: Option<i32>,
    pub min_ready: i32,
}

impl View<'_> {
    fn is_healthy(&self, pod: &Pod) -> bool {
        !pod.metadata.is_terminating() && self.is_available(pod)
    }

    /// A pod that has ended may still have its `Ready` condition.
    pub fn is_available(&self, pod: &Pod) -> bool {
        pod_state::phase(pod) == "Running" && pod_state::is_available(pod, self.min_ready, self.observed.now)
    }

    pub fn revision<'p>(&self, pod: &'p Pod) -> &'p str {
        pod.metadata.label(REVISION_HASH).unwrap_or_default()
    }
}

pub fn plan(observed: &Observed) -> Plan {
    let set = observed.set.as_ref();
    let Some(spec) = &set.spec else {
        return Plan::nothing();
    };
    if selector::is_empty(&spec.selector) {
        return Plan::nothing();
    }
    let reference = controller_reference::<StatefulSet>(&set.metadata);
    let named = observed
        .pods
        .iter()
        .filter(|pod| ordinal_of(set, pod).is_some())
        .cloned();
    let claimed = adoption::claim(set, &reference, named, |meta| {
        selector::selects(&spec.selector, meta.labels.as_ref())
    });
    if !claimed.actions.is_empty() {
        return claimed.actions.into();
    }
    let adoptions = history::adopt(set, &reference, &spec.selector, &observed.revisions);
    if !adoptions.is_empty() {
        return adoptions.into();
    }
    let before = set.status.clone().unwrap_or_default();
    let is_observed =
        before.observed_generation.is_some() && before.observed_generation == set.metadata.generation;
    let history = history(
        &set.metadata,
        &reference,
        &unpacked(&spec.template),
        before.collision_count,
        before.update_revision.as_deref().filter(|_| is_observed),
        &observed.revisions,
    );
    let update = history.update.metadata.name().to_owned();
    let known = |name: &String| {
        history
            .all
            .iter()
            .any(|revision| revision.metadata.name() == name)
    };
    let start = spec
        .ordinals
        .as_ref()
        .and_then(|ordinals| ordinals.start)
        .unwrap_or(0)
        .max(0);
    let view = View {
        observed,
        spec,
        ordinals: start..=(start - 1).saturating_add(spec.replicas.unwrap_or(1)),
        taken: observed
            .pods
            .iter()
            .filter_map(|pod| ordinal_of(set, pod))
            .collect(),
        claims: claims_by_ordinal(set, spec, &observed.claims),
        by_ordinal: claimed
            .owned
            .iter()
            .filter_map(|pod| Some((ordinal_of(set, pod)?, Arc::clone(pod))))
            .collect(),
        current: before
            .current_revision
            .clone()
            .filter(known)
            .unwrap_or_else(|| update.clone()),
        update,
        collisions: history.collisions,
        min_ready: spec.min_ready_seconds.unwrap_or(0),
    };
    let mut plan = Plan::nothing().with_event_owner(set);
    if set.metadata.is_terminating() {
        status::write(&mut plan, &view, None);
        return plan;
    }
    if let Some(action) = history.action.clone() {
        // The status names the revision, so it is written only if this write succeeds.
        plan.push(action);
        status::write(&mut plan, &view, None);
        return plan;
    }
    let mut steps = Actions::default();
    let outdated = if scale(&view, &history, &mut steps) {
        next_to_update(&view)
    } else {
        None
    };
    status::write(&mut plan, &view, outdated);
    plan.actions.append(steps);
    plan.actions.extend(outdated.map(Action::delete));
    let used: BTreeSet<&str> = view.by_ordinal.values().map(|pod| view.revision(pod)).collect();
    let in_use = |revision: &ControllerRevision| {
        let name = revision.metadata.name();
        name == view.current || used.contains(name)
    };
    let limit = spec.revision_history_limit.unwrap_or(10);
    plan.actions.extend(history::truncate(&history, limit, in_use));
    plan.actions.extend(history.annotation);
    plan
}

/// Adds the actions that give each ordinal its pod and remove the other pods.
/// Returns whether a rolling update may take its next step.
fn scale(view: &View<'_>, history: &History, actions: &mut Actions) -> bool {
    let monotonic = view.spec.pod_management_policy.as_deref() != Some("Parallel");
    // The loop is bounded even for a huge `replicas`: each ordinal has a pod or adds a write, and
    // writes are limited.
    for ordinal in view.ordinals.clone() {
        let blocks = replica(view, history, ordinal, actions);
        if actions.is_truncated() || (monotonic && (blocks || !actions.is_empty())) {
            return false;
        }
    }
    // Such a record is of a pod that can't be created. Deleting others meanwhile could leave no copy.
    if actions.iter().any(|action| matches!(action, Action::Record(_))) {
        return false;
    }
    let condemned = || {
        view.by_ordinal
            .iter()
            .rev()
            .filter(|(ordinal, _)| !view.ordinals.contains(ordinal))
    };
    actions.extend(condemned().flat_map(|(ordinal, pod)| own_claims(view, *ordinal, pod)));
    if monotonic && !actions.is_empty() {
        return false;
    }
    let first_unhealthy = view
        .by_ordinal
        .values()
        .find(|pod| !view.is_healthy(pod))
        .map(|pod| pod.metadata.name());
    for (_, pod) in condemned() {
        if pod.metadata.is_terminating() {
            if monotonic {
                return false;
            }
            continue;
        }
        if monotonic && !view.is_healthy(pod) && first_unhealthy != Some(pod.metadata.name()) {
            // A pod with a lower ordinal isn't healthy. Scaling down now could delete the last good copy.
            return false;
        }
        actions.push(Action::delete(pod.as_ref()));
        if monotonic {
            return false;
        }
    }
    actions.is_empty()
}

/// Adds the actions for one ordinal. Returns whether higher ordinals must wait for this one.
fn replica(view: &View<'_>, history: &History, ordinal: i32, actions: &mut Actions) -> bool {
    let set = view.observed.set.as_ref();
    let Some(present) = view.by_ordinal.get(&ordinal) else {
        let name = pod_name(set, ordinal);
        let failure = |error: String| {
            let set_name = set.metadata.name();
            let message = format!("Create Pod {name} in StatefulSet {set_name} failed error: {error}");
            Action::record(set, true, "FailedCreate", message)
        };
        if view.taken.contains(&ordinal) {
            // A pod of another owner has this name. Wait until someone else deletes it.
            actions.push(failure(format!("pods \"{name}\" already exists")));
            return true;
        }
        let policy = Retention::from_spec(view.spec);
        if let Some(claim) =
            existing_claims(view, ordinal).find(|claim| retention::leaves(policy, claim, &name))
        {
            if claim.metadata.is_terminating() {
                actions.push(failure(format!("pvc {} is being deleted", claim.metadata.name())));
            }
            return true;
        }
        let revision = revision_for(view, history, ordinal);
        let template = template_of(revision).unwrap_or_else(|| view.spec.template.clone());
        actions.extend(missing_claims(view, ordinal));
        actions.push(Action::create(&pod(
            set,
            view.spec,
            &template,
            ordinal,
            revision.metadata.name(),
        )));
        return true;
    };
    if pod_state::is_finished(present) && !present.metadata.is_terminating() {
        actions.push(Action::delete(present.as_ref()));
        return true;
    }
    // A pod that has started wouldn't use a new claim, and the empty one would be in the way of a restore.
    if pod_state::phase(present) == "Pending" {
        actions.extend(missing_claims(view, ordinal));
    }
    let mut updates = own_claims(view, ordinal, present);
    updates.extend(restore_identity(present, ordinal));
    if !updates.is_empty() {
        let pod = present.metadata.name();
        let set_name = set.metadata.name();
        let message = format!("Update Pod {pod} in StatefulSet {set_name} successful");
        updates.push(Action::record(set, false, "SuccessfulUpdate", message));
    }
    actions.extend(updates);
    !view.is_healthy(present)
}

/// Returns the revision for a new pod. Ordinals below the partition get the revision of the last
/// completed rollout. Without a partition, the number of pods that still have that revision takes its place.
/// Source: `newVersionedStatefulSetPod` (1.36).
fn revision_for<'h>(view: &View<'_>, history: &'h History, ordinal: i32) -> &'h ControllerRevision {
    let status = view.observed.set.status.as_ref();
    let not_reached = status
        .and_then(|status| status.current_replicas)
        .filter(|_| is_rolling(view.spec));
    let below = ordinal - view.ordinals.start() < partition(view.spec).or(not_reached).unwrap_or(0);
    let current = history
        .all
        .iter()
        .find(|revision| revision.metadata.name() == view.current);
    current
        .filter(|_| below)
        .map_or(&history.update, |revision| revision.as_ref())
}

pub fn is_rolling(spec: &StatefulSetSpec) -> bool {
    let strategy = spec.update_strategy.as_ref();
    strategy.and_then(|strategy| strategy.type_.as_deref()) != Some("OnDelete")
}

fn partition(spec: &StatefulSetSpec) -> Option<i32> {
    let strategy = spec.update_strategy.as_ref();
    strategy
        .and_then(|strategy| strategy.rolling_update.as_ref())
        .map(|rolling| rolling.partition.unwrap_or(0))
}

/// Creates the claims that an ordinal lacks.
fn missing_claims(view: &View<'_>, ordinal: i32) -> impl Iterator<Item = Action> {
    let existing = view.claims.get(&ordinal);
    let templates = view.spec.volume_claim_templates.iter().flatten();
    templates
        .filter(move |template| existing.is_none_or(|all| !all.contains_key(template.metadata.name())))
        .map(move |template| Action::create(&claim(&view.observed.set, view.spec, template, ordinal)))
}

fn existing_claims<'v>(view: &'v View<'v>, ordinal: i32) -> impl Iterator<Item = &'v PersistentVolumeClaim> {
    view.claims
        .get(&ordinal)
        .into_iter()
        .flat_map(Claims::values)
        .copied()
}

/// Sets the owners of a pod's claims according to the current retention policy.
fn own_claims(view: &View<'_>, ordinal: i32, pod: &Pod) -> Vec<Action> {
    let set = view.observed.set.as_ref();
    let retention = Retention::from_spec(view.spec);
    let stays = view.ordinals.contains(&ordinal);
    existing_claims(view, ordinal)
        .flat_map(|claim| retention::own(set, retention, claim, pod, stays))
        .collect()
}

/// The outdated pod with the highest ordinal, provided that all pods with higher ordinals are healthy.
fn next_to_update<'v>(view: &'v View<'_>) -> Option<&'v Pod> {
    if !is_rolling(view.spec) {
        return None;
    }
    let is_updated = |ordinal: &i32| ordinal - view.ordinals.start() >= partition(view.spec).unwrap_or(0);
    for ordinal in view.ordinals.clone().rev().take_while(is_updated) {
        let pod = view.by_ordinal.get(&ordinal)?.as_ref();
        if view.revision(pod) != view.update && !pod.metadata.is_terminating() {
            return Some(pod);
        }
        if !view.is_healthy(pod) {
            return None;
        }
    }
    None
}
