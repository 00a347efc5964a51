//! How soon a change must lead to a plan.
//!
//! Under load, changes that only report progress are collected, so that one write covers several. A changed spec, and a
//! pod that fails or stops being ready, never wait, because availability depends on them.

use crate::object::{MetaView, Object};
use crate::pod_state::{self, Silence};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubeclient::Change;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// The controller doesn't read what has changed.
    Never,
    /// An intermediate step that nothing waits for.
    /// Under load, it usually shares the plan of the next change.
    Later,
    /// The change only reports progress. Under load, its plan may wait for further changes.
    Soon,
    Now,
}

impl Urgency {
    /// For an object with a `generation`: a change of only its status is progress.
    pub fn for_object<K: Object>(change: &Change<K>) -> Self {
        match (
            change.old.as_deref().map(K::meta),
            change.new.as_deref().map(K::meta),
        ) {
            (Some(old), Some(new)) if old.generation == new.generation && has_same_metadata(old, new) => {
                Self::Soon
            }
            _ => Self::Now,
        }
    }

    /// For a set of replicas, whose own status never leads to a further step.
    pub fn for_replica_owner<K: Object>(change: &Change<K>) -> Self {
        match Self::for_object(change) {
            Self::Soon => Self::Later,
            other => other,
        }
    }

    /// For an object that the controller writes itself: only its deletion is urgent.
    pub fn for_output<K>(change: &Change<K>) -> Self {
        if change.new.is_some() {
            Self::Later
        } else {
            Self::Now
        }
    }

    /// For controllers that count pods: the steps of a pod's start are progress, and any loss is urgent.
    pub fn for_pod(change: &Change<Pod>) -> Self {
        let Some(new) = change.new.as_deref().filter(|new| pod_state::is_active(new)) else {
            return Self::Now;
        };
        let Some(old) = change.old.as_deref() else {
            return if new.metadata.controller().is_some() {
                Self::Soon
            } else {
                Self::Now
            };
        };
        let ready_since = (pod_state::ready_since(old), pod_state::ready_since(new));
        if !has_same_metadata(&old.metadata, &new.metadata)
            || matches!(ready_since, (Some(_), None))
            || pod_state::all_restarts(old) != pod_state::all_restarts(new)
        {
            Self::Now
        } else if ready_since.0 != ready_since.1
            || pod_state::phase(old) != pod_state::phase(new)
            || Silence::for_pod(old) != Silence::for_pod(new)
            // A plan may have seen a ready pod between two unready states.
            || (pod_state::phase(new) == "Running" && ready_changed_at(old) != ready_changed_at(new))
        {
            Self::Soon
        } else {
            Self::Never
        }
    }

    /// For controllers that replace a pod as soon as it terminates.
    /// Between that loss and the readiness of the replacement, all steps are intermediate.
    pub fn for_replica(change: &Change<Pod>) -> Self {
        let old = change.old.as_deref();
        let new = change.new.as_deref();
        match Self::for_pod(change) {
            // The removal of a rejected pod ends its owner's backoff.
            _ if pod_state::was_terminating(old, new) && !old.is_some_and(pod_state::is_rejected) => {
                Self::Later
            }
            Self::Soon if pod_state::is_starting(old, new) => Self::Later,
            Self::Now
                if pod_state::is_starting(old, new)
                    && old.zip(new).is_some_and(|(old, new)| is_binding(old, new)) =>
            {
                Self::Later
            }
            other => other,
        }
    }

    /// For a controller whose next step waits for this progress.
    pub fn undelayed(self) -> Self {
        if self == Self::Soon { Self::Now } else { self }
    }
}

/// Whether the pod got a node. That may add the node's topology labels.
fn is_binding(old: &Pod, new: &Pod) -> bool {
    let keeps = |labels| kuberules::selector::includes(new.metadata.labels.as_ref(), labels);
    pod_state::node(old).is_empty()
        && !pod_state::node(new).is_empty()
        && old.metadata.owner_references == new.metadata.owner_references
        && old.metadata.labels.as_ref().is_none_or(keeps)
}

fn ready_changed_at(pod: &Pod) -> Option<jiff::Timestamp> {
    Some(
        pod_state::condition(pod, "Ready")?
            .last_transition_time
            .as_ref()?
            .0,
    )
}

fn has_same_metadata(old: &ObjectMeta, new: &ObjectMeta) -> bool {
    old.uid == new.uid
        && old.deletion_timestamp == new.deletion_timestamp
        && old.labels == new.labels
        && old.annotations == new.annotations
        && old.owner_references == new.owner_references
        && old.finalizers == new.finalizers
}

#[cfg(test)]
mod tests {
    use super::Urgency::{self, Later, Never, Now, Soon};
    use crate::testing::{ago, merged, owned_by, pod};
    use kubeclient::Change;
    use serde_json::{Value, json};

    #[test]
    fn the_steps_between_the_loss_of_a_replica_and_its_ready_replacement_wait_longest() {
        let state = |over: &Value| pod("p", Some(owned_by("apps/v1", "ReplicaSet", "web")), over.clone());
        let ready = json!({});
        let leaving = json!({"metadata": {"deletionTimestamp": ago(0)}});
        let ended = merged(leaving.clone(), json!({"status": {"phase": "Failed"}}));
        let rejected = merged(ended.clone(), json!({"status": {"message": "Pod was rejected"}}));
        let namesake = json!({"metadata": {"uid": "other"}});
        let pending = json!({"status": {"phase": "Pending", "conditions": []}});
        let unbound = merged(pending.clone(), json!({"spec": {"nodeName": ""}}));
        let bound = merged(pending.clone(), json!({"metadata": {"labels": {"zone": "a"}}}));
        let relabeled = merged(pending, json!({"metadata": {"labels": {"app": "db"}}}));
        for (old, new, expected) in [
            (Some(&ready), Some(&leaving), Now),
            (Some(&ready), None, Now),
            (Some(&leaving), Some(&ended), Later),
            (Some(&ended), None, Later),
            (Some(&ended), Some(&namesake), Now),
            (Some(&rejected), None, Now),
            (None, Some(&unbound), Later),
            (Some(&unbound), Some(&bound), Later),
            (Some(&unbound), Some(&relabeled), Now),
            (Some(&unbound), Some(&ended), Now),
            (Some(&unbound), Some(&ready), Soon),
        ] {
            let change = Change {
                key: String::new(),
                old: old.map(state),
                new: new.map(state),
            };
            assert_eq!(Urgency::for_replica(&change), expected, "{old:?} to {new:?}");
        }
    }

    #[test]
    fn the_start_of_a_pod_may_wait_but_its_loss_may_not() {
        let state = |over: Option<Value>| {
            over.map(|over| pod("p", Some(owned_by("apps/v1", "ReplicaSet", "web")), over))
        };
        let ready = || Some(json!({}));
        let status = |status: Value| Some(json!({"status": status}));
        let pending = || status(json!({"phase": "Pending", "conditions": []}));
        let unbound =
            Some(json!({"spec": {"nodeName": null}, "status": {"phase": "Pending", "conditions": []}}));
        for (at, (old, new, expected)) in [
            (None, pending(), Soon),
            (unbound, pending(), Never),
            (pending(), ready(), Soon),
            (ready(), status(json!({"message": "unrelated"})), Never),
            (ready(), status(json!({"conditions": []})), Now),
            (ready(), status(json!({"phase": "Failed"})), Now),
            (ready(), Some(json!({"metadata": {"labels": {"app": "db"}}})), Now),
            (ready(), None, Now),
        ]
        .into_iter()
        .enumerate()
        {
            let change = Change {
                key: String::new(),
                old: state(old),
                new: state(new),
            };
            assert_eq!(Urgency::for_pod(&change), expected, "case {at}");
        }
    }
}
