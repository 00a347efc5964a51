//! The final state of the objects on which a roll-out depends, for the report of a violation.

use crate::invariants::{
    Change, NODES, Objects, PODS, REPLICA_SETS, conditions, is_terminating, number, text,
};
use serde_json::Value;

/// Describes an object in a few words.
type Describe = fn(&Value) -> String;

/// One line for each ReplicaSet, node and pod.
pub(crate) fn lines(changes: &[Change]) -> Vec<String> {
    let prefixes: [(&str, Describe); 3] = [(REPLICA_SETS, sizes), (NODES, state), (PODS, state)];
    let describe_all = |(prefix, describe): (&str, Describe)| {
        let line = move |(key, object): (&String, &Value)| {
            let key = key.trim_start_matches("/registry/");
            let going = if is_terminating(object) {
                format!(
                    ", being deleted since {}",
                    text(object, "/metadata/deletionTimestamp")
                )
            } else {
                String::new()
            };
            format!("{key}: {}{going}", describe(object))
        };
        let objects = Objects::after(changes, prefix);
        objects.0.iter().map(line).collect::<Vec<_>>()
    };
    prefixes.into_iter().flat_map(describe_all).collect()
}

fn sizes(set: &Value) -> String {
    format!(
        "{} wanted, {} there, {} available, generation {} of {} seen",
        number(set, "/spec/replicas"),
        number(set, "/status/replicas"),
        number(set, "/status/availableReplicas"),
        number(set, "/status/observedGeneration"),
        number(set, "/metadata/generation"),
    )
}

/// The node and phase of a pod, and all conditions of a pod or node.
fn state(object: &Value) -> String {
    let said = conditions(object).map(|condition| {
        let [kind, status, reason] = ["/type", "/status", "/reason"].map(|pointer| text(condition, pointer));
        format!("{kind} {status} {reason}")
    });
    let said: Vec<String> = said.collect();
    let [node, phase] = ["/spec/nodeName", "/status/phase"].map(|pointer| text(object, pointer));
    format!("{node} {phase} [{}]", said.join(", "))
}
