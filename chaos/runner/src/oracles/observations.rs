//! Tells what happens to pods, endpoints and nodes, as evidence for why an application has failed.

use crate::namespaces;
use chaos_oracles::fields::{conditions, has_condition, is_terminating, items, number, text};
use chaos_oracles::{NODES, PODS};
use serde_json::Value;
use std::collections::BTreeMap;
use trireme_host::output::printable;

pub const ENDPOINT_SLICES: &str = "/registry/discovery.k8s.io/endpointslices/";

/// The subject and the last state of each key.
#[derive(Default)]
pub struct Observations(BTreeMap<String, (String, String)>);

impl Observations {
    /// Takes a version of an object, or `None` for its deletion. Returns a sentence if its state has changed.
    pub fn note(&mut self, key: &str, object: Option<&Value>) -> Option<String> {
        let Some(object) = object else {
            return self
                .0
                .remove(key)
                .map(|(subject, _)| format!("{subject} is gone"));
        };
        let namespace = text(object, "/metadata/namespace");
        let name = text(object, "/metadata/name");
        let now = match key {
            _ if namespaces::is_own(namespace) => return None,
            _ if key.starts_with(PODS) => (format!("pod {namespace}/{name}"), describe_pod(object)?),
            _ if key.starts_with(NODES) => (
                format!("node {name}"),
                readiness(has_condition(object, "Ready")).to_owned(),
            ),
            _ if key.starts_with(ENDPOINT_SLICES) => {
                let service = text(object, "/metadata/labels/kubernetes.io~1service-name");
                let ready = items(object, "/endpoints")
                    .iter()
                    .filter(|endpoint| endpoint["conditions"]["ready"] != false);
                (
                    format!("Service {namespace}/{service}"),
                    format!("has {} ready endpoints", ready.count()),
                )
            }
            _ => return None,
        };
        let sentence = printable(&format!("{} {}", now.0, now.1));
        (self.0.insert(key.to_owned(), now.clone()) != Some(now)).then_some(sentence)
    }
}

fn readiness(is_ready: bool) -> &'static str {
    if is_ready { "is ready" } else { "isn't ready" }
}

/// Returns `None` while a new pod is on its usual way.
fn describe_pod(pod: &Value) -> Option<String> {
    let node = text(pod, "/spec/nodeName");
    if is_terminating(pod) {
        return Some(format!("on {node} is being deleted"));
    }
    if let Some(refusal) = conditions(pod).find(|condition| condition["reason"] == "Unschedulable") {
        return Some(format!("can't be scheduled: {}", text(refusal, "/message")));
    }
    let troubles = items(pod, "/status/containerStatuses")
        .iter()
        .filter_map(|container| {
            let name = text(container, "/name");
            let waiting = text(container, "/state/waiting/reason");
            if container["state"]["terminated"].is_object() {
                return Some(format!(
                    "; container {name} has exited with {}",
                    number(container, "/state/terminated/exitCode")
                ));
            }
            let is_stuck = !["", "ContainerCreating", "PodInitializing"].contains(&waiting);
            is_stuck.then(|| format!("; container {name} is in {waiting}"))
        });
    let troubles: String = troubles.into_iter().collect();
    let restarts: i64 = items(pod, "/status/containerStatuses")
        .iter()
        .map(|container| number(container, "/restartCount"))
        .sum();
    let restarts = if restarts > 0 {
        format!(", restart count {restarts}")
    } else {
        String::new()
    };
    let is_starting = text(pod, "/status/phase") == "Pending" && troubles.is_empty();
    (!is_starting).then(|| {
        format!(
            "on {node} {}{restarts}{troubles}",
            readiness(has_condition(pod, "Ready"))
        )
    })
}
