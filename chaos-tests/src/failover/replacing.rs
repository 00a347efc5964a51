//! Measures the time until each ReplicaSet that had pods on a lost node has all its pods on other nodes.
//!
//! Only ReplicaSets count that had all their pods bound, and that users left unchanged until long afterwards.

use super::{Lost, NODE_AWAY};
use crate::invariants::{Change, Objects, PODS, REPLICA_SETS, is_terminating, number, text};
use chaos_store::Failovers;
use serde_json::Value;

pub(super) fn pods(lost: &Lost, found: &mut Failovers) {
    let sets = Objects::after(lost.before, REPLICA_SETS);
    let pods = Objects::after(lost.before, PODS);
    for (key, set) in &sets.0 {
        let wanted = replicas(set);
        let uid = text(set, "/metadata/uid");
        let its_pods = pods.0.values().filter(|pod| is_of(pod, uid) && counts(pod));
        let bound = its_pods.clone().filter(|pod| !node(pod).is_empty()).count();
        let was_hit = its_pods.clone().any(|pod| node(pod) == lost.machine);
        if wanted > 0 && bound == wanted && was_hit && is_left_alone(lost, key, wanted) {
            found.add("node", lost.until(replaced(lost, &pods, uid, wanted)));
        }
    }
}

/// Whether nobody changes the ReplicaSet `key` until the node should have been replaced long ago.
fn is_left_alone(lost: &Lost, key: &str, wanted: usize) -> bool {
    let until = lost.incident.began + NODE_AWAY;
    let soon = lost.after.iter().take_while(|change| change.at <= until);
    let mut its_changes = soon.filter(|change| change.key == key);
    its_changes.all(|change| {
        let after = change.after.as_ref();
        after.is_some_and(|set| replicas(set) == wanted)
    })
}

/// The change after which this many pods are on other nodes.
/// A lost node that has returned counts as another node.
fn replaced<'a>(lost: &Lost<'a>, before: &Objects, uid: &str, wanted: usize) -> Option<&'a Change> {
    let mut pods = Objects(before.0.clone());
    lost.after.iter().find(|change| {
        if change.is_of(PODS) {
            pods.apply(change);
        }
        let back = lost.incident.ended.is_some_and(|ended| ended <= change.at);
        let on_others = pods.0.values().filter(|pod| {
            let living = back || node(pod) != lost.machine;
            is_of(pod, uid) && counts(pod) && living && !node(pod).is_empty()
        });
        on_others.count() >= wanted
    })
}

fn replicas(set: &Value) -> usize {
    usize::try_from(number(set, "/spec/replicas")).unwrap_or(0)
}

fn node(pod: &Value) -> &str {
    text(pod, "/spec/nodeName")
}

/// Whether the pod is neither being deleted nor finished.
fn counts(pod: &Value) -> bool {
    let ended = matches!(text(pod, "/status/phase"), "Succeeded" | "Failed");
    !ended && !is_terminating(pod)
}

fn is_of(pod: &Value, uid: &str) -> bool {
    text(pod, "/metadata/ownerReferences/0/uid") == uid
}
