//! The plan for everything that maintains a number of identical pods: ReplicaSets and ReplicationControllers.
//! Source: `pkg/controller/replicaset/replica_set.go`, `replica_set_utils.go` (1.36).
//!
//! Invariants:
//! - Only pods that the owner controls (by uid) are counted or deleted.
//! - The status is written before pods are created or deleted.
//!   So the status describes what was observed, and is written even if creating a pod fails.
//! - A pod that may be lost stays until another one is available in its place, or the owner scales down.

use super::losses::{Loss, Losses};
use super::ranking;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kuberules::well_known::EARLY_REPLACEMENT;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The desired state of a set of replicas.
pub struct Replicas<'a> {
    pub meta: &'a ObjectMeta,
    pub reference: OwnerReference,
    pub count: i32,
    pub min_ready_seconds: i32,
    pub template: &'a PodTemplateSpec,
    pub losses: &'a Losses,
    /// The time until pods may be created.
    pub backoff: Option<Duration>,
}

/// The status fields that ReplicaSets and ReplicationControllers share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub replicas: i32,
    pub fully_labeled_replicas: i32,
    pub ready_replicas: i32,
    pub available_replicas: i32,
    pub terminating_replicas: Option<i32>,
    pub observed_generation: i64,
    /// Reason and message of the `ReplicaFailure` condition, if it's set.
    pub failure: Option<(String, String)>,
    /// Whether the plan writes pods.
    pub writes_pods: bool,
}

/// The pod writes and the new status. The caller writes the status to its ReplicaSet or
/// ReplicationController.
pub struct Decision {
    pub status: Status,
    pub pods: Plan,
}

/// Decides which pods to create or delete, and computes the status.
///
/// `owned` are the pods that the owner controls. `siblings` are the pods of related owners, which affect the
/// order of deletion. `failed` is the error of the last attempt to create or delete pods.
pub fn decide(
    replicas: &Replicas<'_>,
    owned: &[Arc<Pod>],
    siblings: &[Arc<Pod>],
    failed: Option<&str>,
    now: Timestamp,
) -> Decision {
    let active: Vec<&Arc<Pod>> = owned.iter().filter(|pod| pod_state::is_active(pod)).collect();
    let wanted = usize::try_from(replicas.count).unwrap_or(0);
    let counted = active
        .iter()
        .filter(|pod| replicas.losses.get(pod) != Some(Loss::Likely));
    let missing = wanted.saturating_sub(counted.count());
    let victims = surplus(replicas, &active, siblings, wanted, now);
    let failure = failed
        .filter(|_| missing > 0 || !victims.is_empty())
        .map(|message| {
            let reason = if victims.is_empty() {
                "FailedCreate"
            } else {
                "FailedDelete"
            };
            (reason.to_owned(), message.to_owned())
        });
    let mut pods = Plan::nothing();
    if !replicas.meta.is_terminating() {
        // Deletions come first, because they free the quota for further replacements.
        if !victims.is_empty() {
            pods.actions
                .sweep(victims.into_iter().map(|pod| Action::delete(pod.as_ref())));
        } else if let Some(delay) = replicas.backoff.filter(|_| missing > 0) {
            pods.schedule_requeue(delay);
        } else if missing > 0 {
            let mut pod = controllers_runtime::pod_template::pod_from_template(
                replicas.template,
                replicas.meta,
                replicas.reference.clone(),
            );
            let regular = wanted.saturating_sub(active.len());
            if regular == 0 {
                let annotations = pod.metadata.annotations.get_or_insert_default();
                annotations.insert(EARLY_REPLACEMENT.to_owned(), String::new());
            }
            let count = if regular == 0 { missing } else { regular };
            pods.actions
                .batch(std::iter::repeat_n(Action::create(&pod), count));
        } else {
            pods.actions.extend(promotions(replicas.losses, &active));
        }
    }
    let available = next_availability(&active, replicas.min_ready_seconds, now);
    for delay in available.into_iter().chain(replicas.losses.next) {
        pods.schedule_requeue(delay);
    }
    let status = Status {
        failure,
        writes_pods: !pods.actions.is_empty(),
        ..observe(replicas, &active, owned, now)
    };
    Decision { status, pods }
}

/// Lets the early replacements that found no node preempt other pods, once their predecessors are gone.
fn promotions(losses: &Losses, active: &[&Arc<Pod>]) -> Vec<Action> {
    let lost = active.iter().filter(|pod| losses.get(pod).is_some()).count();
    active
        .iter()
        .filter(|pod| pod_state::node(pod).is_empty() && pod.metadata.annotation(EARLY_REPLACEMENT).is_some())
        .skip(lost)
        .map(|pod| {
            Action::patch_seen(
                pod.as_ref(),
                json!({"metadata": {"annotations": {EARLY_REPLACEMENT: null}}}),
            )
        })
        .collect()
}

/// The pods to delete. Those that may be lost fill the places that no available pod has taken.
fn surplus<'a>(
    replicas: &Replicas<'_>,
    active: &[&'a Arc<Pod>],
    siblings: &[Arc<Pod>],
    wanted: usize,
    now: Timestamp,
) -> Vec<&'a Arc<Pod>> {
    let (lost, present): (Vec<_>, Vec<_>) = active
        .iter()
        .copied()
        .partition(|pod| replicas.losses.get(pod).is_some());
    let taken = present.iter().filter(|pod| {
        pod_state::is_available(pod, replicas.min_ready_seconds, now)
            || replicas.losses.injected_bug.is(support::Bug::LostPodDeletedEarly)
    });
    let vacant = wanted.saturating_sub(taken.count());
    [(present, wanted), (lost, vacant)]
        .into_iter()
        .filter(|(pods, places)| pods.len() > *places)
        .flat_map(|(pods, places)| ranking::victims(&pods, siblings, pods.len() - places, now))
        .collect()
}

fn observe(replicas: &Replicas<'_>, active: &[&Arc<Pod>], owned: &[Arc<Pod>], now: Timestamp) -> Status {
    let template_labels = replicas
        .template
        .metadata
        .as_ref()
        .and_then(|meta| meta.labels.clone());
    let template_labels = template_labels.unwrap_or_default();
    let terminating = owned
        .iter()
        .filter(|pod| pod.metadata.is_terminating() && !pod_state::is_finished(pod))
        .count();
    Status {
        replicas: size(active.len()),
        fully_labeled_replicas: count(active, |pod| {
            kuberules::selector::includes(pod.metadata.labels.as_ref(), &template_labels)
        }),
        ready_replicas: count(active, pod_state::is_ready),
        available_replicas: count(active, |pod| {
            pod_state::is_available(pod, replicas.min_ready_seconds, now)
        }),
        terminating_replicas: Some(size(terminating)),
        observed_generation: replicas.meta.generation.unwrap_or(0),
        ..Status::default()
    }
}

fn next_availability(active: &[&Arc<Pod>], min_ready_seconds: i32, now: Timestamp) -> Option<Duration> {
    if min_ready_seconds <= 0 {
        return None;
    }
    active
        .iter()
        .filter_map(|pod| pod_state::available_in(pod, min_ready_seconds, now))
        .min()
}

fn count(pods: &[&Arc<Pod>], holds: impl Fn(&Pod) -> bool) -> i32 {
    size(pods.iter().filter(|pod| holds(pod)).count())
}

fn size(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
