//! No node is overcommitted: the requests of its pods never exceed its allocatable resources.
//!
//! Source: promise 4 of `ARCHITECTURE.md`; upstream plugin `NodeResourcesFit`.

use crate::fields::text;
use crate::{Breach, Change, NODES, Objects, PODS};
use quantity::milli;
use serde_json::Value;
use std::collections::BTreeMap;

pub fn check(changes: &[Change]) -> Result<(), Breach> {
    let mut nodes = Objects::default();
    let mut pods = Objects::default();
    for change in changes {
        if change.is_of(NODES) {
            nodes.apply(change);
        }
        if !change.is_of(PODS) {
            continue;
        }
        pods.apply(change);
        let Some(bound) = change.binding() else { continue };
        let mut asked: BTreeMap<&str, i64> = BTreeMap::new();
        for pod in pods.0.values() {
            let phase = text(pod, "/status/phase");
            if text(pod, "/spec/nodeName") != bound || matches!(phase, "Succeeded" | "Failed") {
                continue;
            }
            let containers = pod.pointer("/spec/containers").and_then(Value::as_array);
            for container in containers.into_iter().flatten() {
                for resource in ["cpu", "memory"] {
                    let pointer = format!("/resources/requests/{resource}");
                    // In thousandths, so that quantities in different units can be compared.
                    *asked.entry(resource).or_default() += milli(text(container, &pointer));
                }
            }
        }
        let node = nodes
            .0
            .iter()
            .find(|(key, _)| key.rsplit('/').next() == Some(bound));
        let Some((_, node)) = node else { continue };
        for (resource, asked) in asked {
            let allocatable = milli(text(node, &format!("/status/allocatable/{resource}")));
            if allocatable > 0 && asked > allocatable {
                return Err(Breach::new(
                    "no node is over-committed",
                    format!(
                        "{bound} at revision {} ({}): requests {asked} of {allocatable} {resource}",
                        change.revision, change.key
                    ),
                ));
            }
        }
    }
    Ok(())
}
