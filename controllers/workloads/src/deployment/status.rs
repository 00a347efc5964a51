//! The Deployment's status: counts, and the conditions Available, Progressing and ReplicaFailure.
//! Source: `pkg/controller/deployment/progress.go`, `sync.go` `calculateStatus` (1.36).

use super::observed::{Desired, Observed, Revisions, actual, available, spec_replicas};
use super::revision;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::count::{saturated, sum};
use controllers_runtime::object::MetaView;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentCondition, DeploymentStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::time::Duration;

const CREATED: &str = "NewReplicaSetCreated";
const NEW_AVAILABLE: &str = "NewReplicaSetAvailable";
const NOT_CREATED: &str = "ReplicaSetCreateError";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";

/// What has become of the plan's step when the status is written.
pub enum Outcome {
    /// It has succeeded, or there is none. Holds the revision, if the Deployment's annotation lacks it.
    Done(Option<String>),
    /// It has created the ReplicaSet with this revision.
    Created(String),
    /// The last attempt failed, and the next one follows the status. Holds the message if it is a creation.
    Failed(Option<String>),
}

/// Adds a status update to the plan if the status has changed, and requeues at the progress deadline.
/// The same write records a new revision, because clients read it once the status reports a complete rollout.
pub fn write(
    plan: &mut Plan,
    observed: &Observed,
    desired: &Desired,
    revisions: &Revisions,
    outcome: Outcome,
) {
    let deployment = observed.deployment.as_ref();
    let before = deployment.status.clone().unwrap_or_default();
    let after = compute(observed, desired, revisions, &outcome);
    if !deployment.metadata.is_terminating()
        && let Some(wait) = until_deadline(desired, &after, observed.now)
    {
        plan.schedule_requeue(wait);
    }
    if let Outcome::Done(Some(number)) | Outcome::Created(number) = outcome {
        let mut updated = deployment.clone();
        let annotations = updated.metadata.annotations.get_or_insert_default();
        annotations.insert(revision::REVISION.to_owned(), number);
        updated.status = Some(after);
        plan.push(Action::update_status(&updated));
    } else if normalized(&before) != normalized(&after) {
        plan.push(Action::change_status(
            deployment,
            deployment.status.as_ref(),
            &after,
        ));
    }
}

/// Whether all replicas are updated and available. Source: `deployment/util.DeploymentComplete` (1.36).
pub fn is_complete(deployment: &Deployment, desired: &Desired, revisions: &Revisions) -> bool {
    let status = counts(deployment, revisions);
    complete(desired, &status)
}

fn complete(desired: &Desired, status: &DeploymentStatus) -> bool {
    status.updated_replicas == Some(desired.replicas)
        && status.replicas == Some(desired.replicas)
        && status.available_replicas == Some(desired.replicas)
}

fn counts(deployment: &Deployment, revisions: &Revisions) -> DeploymentStatus {
    let before = deployment.status.as_ref();
    let total = saturated(sum(revisions.all().map(|set| actual(set))));
    let spec_total = saturated(sum(revisions.all().map(|set| spec_replicas(set))));
    let available_replicas = saturated(sum(revisions.all().map(|set| available(set))));
    let status_sum = |field: fn(&k8s_openapi::api::apps::v1::ReplicaSetStatus) -> Option<i32>| -> i32 {
        let sets = revisions.all();
        saturated(sum(sets.filter_map(|set| set.status.as_ref().and_then(field))))
    };
    DeploymentStatus {
        observed_generation: deployment.metadata.generation,
        replicas: Some(total),
        updated_replicas: Some(revisions.new.as_ref().map_or(0, |set| actual(set))),
        ready_replicas: Some(status_sum(|status| status.ready_replicas)),
        available_replicas: Some(available_replicas),
        unavailable_replicas: Some((spec_total - available_replicas).max(0)),
        terminating_replicas: Some(status_sum(|status| status.terminating_replicas)),
        collision_count: before.and_then(|status| status.collision_count),
        conditions: before.and_then(|status| status.conditions.clone()),
    }
}

fn compute(
    observed: &Observed,
    desired: &Desired,
    revisions: &Revisions,
    outcome: &Outcome,
) -> DeploymentStatus {
    let deployment = observed.deployment.as_ref();
    let mut status = counts(deployment, revisions);
    let mut conditions = Conditions {
        all: status.conditions.take().unwrap_or_default(),
        now: observed.now,
    };
    match (outcome, &revisions.new) {
        (Outcome::Failed(_), new) => {
            status.observed_generation = observed_generation(deployment);
            // Without a ReplicaSet for the new template, this count stays that of the observed generation.
            if new.is_none() {
                let before = deployment
                    .status
                    .as_ref()
                    .and_then(|status| status.updated_replicas);
                status.updated_replicas = Some(before.unwrap_or(0)).min(status.replicas);
            }
        }
        (Outcome::Created(_), Some(new)) => {
            let message = format!("Created new replica set \"{}\"", new.metadata.name());
            conditions.touch("Progressing", "True", CREATED, message);
        }
        _ => {}
    }
    if status.available_replicas.unwrap_or(0) >= desired.replicas - desired.max_unavailable {
        let message = "Deployment has minimum availability.";
        conditions.set("Available", "True", "MinimumReplicasAvailable", message.into());
    } else {
        let message = "Deployment does not have minimum availability.";
        conditions.set("Available", "False", "MinimumReplicasUnavailable", message.into());
    }
    if !deployment.metadata.is_terminating() {
        progressing(observed, desired, revisions, outcome, &status, &mut conditions);
    }
    match replica_failure(revisions) {
        Some((reason, message)) => conditions.set("ReplicaFailure", "True", &reason, message),
        None => conditions.remove("ReplicaFailure"),
    }
    status.conditions = Some(conditions.all).filter(|all| !all.is_empty());
    status
}

fn observed_generation(deployment: &Deployment) -> Option<i64> {
    deployment.status.as_ref()?.observed_generation
}

/// Whether the Deployment has just turned to another template. The previous rollout's verdict ends with that.
fn rollout_begins(deployment: &Deployment, revisions: &Revisions, outcome: &Outcome) -> bool {
    match outcome {
        // `kubectl replace` removes the annotation without changing the revision.
        Outcome::Done(Some(_)) => deployment.metadata.annotation(revision::REVISION).is_some(),
        // The old ReplicaSets are scaled before the new one is created.
        Outcome::Done(None) => {
            revisions.new.is_none() && observed_generation(deployment) < deployment.metadata.generation
        }
        Outcome::Created(_) | Outcome::Failed(_) => false,
    }
}

fn progressing(
    observed: &Observed,
    desired: &Desired,
    revisions: &Revisions,
    outcome: &Outcome,
    status: &DeploymentStatus,
    conditions: &mut Conditions,
) {
    let deployment = observed.deployment.as_ref();
    let current = conditions.find("Progressing").cloned();
    if desired.progress_deadline.is_none() {
        conditions.remove("Progressing");
        return;
    }
    let reason = current
        .as_ref()
        .and_then(|condition| condition.reason.as_deref())
        .unwrap_or_default();
    if desired.paused {
        // Pausing doesn't overwrite the condition of a rollout that has exceeded its progress deadline.
        if reason != "DeploymentPaused" && reason != TIMED_OUT {
            let message = "Deployment is paused";
            conditions.set("Progressing", "Unknown", "DeploymentPaused", message.into());
        }
        return;
    }
    if reason == "DeploymentPaused" {
        let message = "Deployment is resumed";
        conditions.set("Progressing", "Unknown", "DeploymentResumed", message.into());
        return;
    }
    if let Outcome::Failed(Some(message)) = outcome {
        conditions.set("Progressing", "False", NOT_CREATED, message.clone());
        return;
    }
    if reason == NEW_AVAILABLE && status.replicas == status.updated_replicas {
        return;
    }
    let subject = match &revisions.new {
        Some(new) => format!("ReplicaSet \"{}\"", new.metadata.name()),
        None => format!("Deployment \"{}\"", deployment.metadata.name()),
    };
    let before = deployment.status.clone().unwrap_or_default();
    let is_new = reason == NEW_AVAILABLE
        || (reason == NOT_CREATED && revisions.new.is_some())
        || rollout_begins(deployment, revisions, outcome);
    // A rollout of zero replicas would look complete before its ReplicaSet exists.
    if revisions.new.is_some() && complete(desired, status) {
        let message = format!("{subject} has successfully progressed.");
        conditions.set("Progressing", "True", NEW_AVAILABLE, message);
    } else if made_progress(&before, status) || is_new {
        // The rollout has made progress. Updating the condition restarts the progress deadline.
        let message = format!("{subject} is progressing.");
        conditions.touch("Progressing", "True", "ReplicaSetUpdated", message);
    } else if let (None, Some(new)) = (&current, &revisions.new) {
        let message = format!("Found new replica set \"{}\"", new.metadata.name());
        conditions.set("Progressing", "True", "FoundNewReplicaSet", message);
    } else if timed_out(desired, current.as_ref(), observed.now) {
        let message = format!("{subject} has timed out progressing.");
        conditions.set("Progressing", "False", TIMED_OUT, message);
    }
}

fn made_progress(before: &DeploymentStatus, after: &DeploymentStatus) -> bool {
    let n = |value: Option<i32>| value.unwrap_or(0);
    let old = |status: &DeploymentStatus| n(status.replicas).saturating_sub(n(status.updated_replicas));
    n(after.updated_replicas) > n(before.updated_replicas)
        || old(after) < old(before)
        || n(after.ready_replicas) > n(before.ready_replicas)
        || n(after.available_replicas) > n(before.available_replicas)
}

fn timed_out(desired: &Desired, current: Option<&DeploymentCondition>, now: Timestamp) -> bool {
    let (Some(deadline), Some(current)) = (desired.progress_deadline, current) else {
        return false;
    };
    match current.reason.as_deref() {
        Some(NEW_AVAILABLE) => false,
        Some(TIMED_OUT) => true,
        _ => {
            let since = current.last_update_time.as_ref().map_or(now, |time| time.0);
            now.duration_since(since) >= SignedDuration::from_secs(deadline.into())
        }
    }
}

/// The time until the progress deadline, or `None` if no rollout is in progress.
fn until_deadline(desired: &Desired, status: &DeploymentStatus, now: Timestamp) -> Option<Duration> {
    let deadline = desired.progress_deadline?;
    let current = status
        .conditions
        .as_ref()?
        .iter()
        .find(|condition| condition.type_ == "Progressing")?;
    let reason = current.reason.as_deref().unwrap_or_default();
    if desired.paused || reason == NEW_AVAILABLE || reason == TIMED_OUT {
        return None;
    }
    let since = current.last_update_time.as_ref()?.0;
    let left = SignedDuration::from_secs(deadline.into()) - now.duration_since(since);
    // Wait an extra second, so that the deadline has passed by the next plan.
    Some(Duration::try_from(left).unwrap_or_default() + Duration::from_secs(1))
}

/// The reason and message of a ReplicaSet's `ReplicaFailure` condition.
/// The current ReplicaSet takes precedence.
fn replica_failure(revisions: &Revisions) -> Option<(String, String)> {
    revisions.new.iter().chain(&revisions.old).find_map(|set| {
        let conditions = set.status.as_ref()?.conditions.as_ref()?;
        let failure = conditions
            .iter()
            .find(|condition| condition.type_ == "ReplicaFailure")?;
        Some((
            failure.reason.clone().unwrap_or_default(),
            failure.message.clone().unwrap_or_default(),
        ))
    })
}

struct Conditions {
    all: Vec<DeploymentCondition>,
    now: Timestamp,
}

impl Conditions {
    fn find(&self, kind: &str) -> Option<&DeploymentCondition> {
        self.all.iter().find(|condition| condition.type_ == kind)
    }

    fn remove(&mut self, kind: &str) {
        self.all.retain(|condition| condition.type_ != kind);
    }

    /// Sets a condition, unless it already has this status and reason.
    fn set(&mut self, kind: &str, status: &str, reason: &str, message: String) {
        let same = self
            .find(kind)
            .is_some_and(|current| current.status == status && current.reason.as_deref() == Some(reason));
        if !same {
            self.touch(kind, status, reason, message);
        }
    }

    /// Writes the condition with a new update time. `lastTransitionTime` changes only if `status` does.
    fn touch(&mut self, kind: &str, status: &str, reason: &str, message: String) {
        let transition = self
            .find(kind)
            .filter(|current| current.status == status)
            .and_then(|current| current.last_transition_time.clone());
        self.remove(kind);
        self.all.push(DeploymentCondition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_update_time: Some(Time(self.now)),
            last_transition_time: transition.or(Some(Time(self.now))),
        });
    }
}

/// Normalizes a status for comparison: an absent count equals zero.
fn normalized(status: &DeploymentStatus) -> DeploymentStatus {
    let zero = |value: Option<i32>| Some(value.unwrap_or(0));
    DeploymentStatus {
        replicas: zero(status.replicas),
        updated_replicas: zero(status.updated_replicas),
        ready_replicas: zero(status.ready_replicas),
        available_replicas: zero(status.available_replicas),
        unavailable_replicas: zero(status.unavailable_replicas),
        terminating_replicas: zero(status.terminating_replicas),
        observed_generation: Some(status.observed_generation.unwrap_or(0)),
        collision_count: zero(status.collision_count),
        conditions: Some(status.conditions.clone().unwrap_or_default()),
    }
}
