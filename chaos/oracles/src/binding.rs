//! A pod is bound once, to a node that exists and takes pods.
//!
//! Source: promise 4 of `ARCHITECTURE.md`; upstream `pkg/registry/core/pod/storage/storage.go`,
//! `assignPod`. The scheduler learns of a cordon through a watch, which a fault can delay.

use crate::fields::{items, text};
use crate::{Breach, Change, NODES, PODS};
use std::collections::BTreeMap;
use std::time::Duration;

/// `heeded_within` is the time in which the scheduler must learn of a cordon, until the first fault.
pub fn check(
    changes: &[Change],
    troubled_at: Option<Duration>,
    heeded_within: Duration,
) -> Result<(), Breach> {
    // Each node, with the time since which it has been cordoned.
    let mut nodes: BTreeMap<&str, Option<Duration>> = BTreeMap::new();
    for change in changes {
        if let Some(name) = change.key.strip_prefix(NODES) {
            let since = nodes.remove(name).flatten().unwrap_or(change.at);
            if let Some(node) = &change.after {
                nodes.insert(name, (node["spec"]["unschedulable"] == true).then_some(since));
            }
        }
        if !change.is_of(PODS) {
            continue;
        }
        let Some(after) = &change.after else { continue };
        let node = text(after, "/spec/nodeName");
        let before = change
            .before
            .as_ref()
            .map_or("", |before| text(before, "/spec/nodeName"));
        if !before.is_empty() && before != node {
            return Err(Breach::new(
                "a pod is bound once",
                format!(
                    "{} at revision {}: from {before} to {node:?}",
                    change.key, change.revision
                ),
            ));
        }
        if let Some(node) = change.binding() {
            let Some(cordoned_at) = nodes.get(node) else {
                return Err(Breach::new(
                    "a pod is bound to a node that exists",
                    format!("{} at revision {}: to {node}", change.key, change.revision),
                ));
            };
            let is_known = cordoned_at.is_some_and(|at| change.at > at + heeded_within);
            let mut tolerations = items(after, "/spec/tolerations").iter();
            let is_tolerated = tolerations.any(|toleration| {
                ["", "node.kubernetes.io/unschedulable"].contains(&text(toleration, "/key"))
            });
            // A pod with a volume is bound long after its node was chosen.
            let has_volumes = !items(after, "/spec/volumes").is_empty();
            if is_known && change.is_before(troubled_at) && !is_tolerated && !has_volumes {
                return Err(Breach::new(
                    "a pod is bound to a node that takes pods",
                    format!("{} at revision {}: to {node}", change.key, change.revision),
                ));
            }
        }
    }
    Ok(())
}
