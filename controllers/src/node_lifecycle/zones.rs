//! Computes each zone's disruption state. If all nodes seem down, the cause is probably a network failure.
//! Source: `ComputeZoneState`, `handleDisruption` (1.36).

use super::plan::is_ready;
use crate::config::NodeConfig;
use crate::object::MetaView;
use k8s_openapi::api::core::v1::Node;
use std::collections::BTreeMap;
use std::sync::Arc;

const REGION: &str = "topology.kubernetes.io/region";
const ZONE: &str = "topology.kubernetes.io/zone";
/// Nodes with this label are ignored when a zone's state is computed.
const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";
/// The taint that keeps ordinary pods off control plane nodes.
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZoneState {
    Normal,
    /// Many nodes aren't ready. Evictions slow down in a `large` zone and stop in a small one.
    PartialDisruption {
        large: bool,
    },
    /// No node is ready.
    FullDisruption,
}

pub fn zone_of(node: &Node) -> String {
    let label = |key| node.metadata.label(key).unwrap_or_default();
    format!("{}:{}", label(REGION), label(ZONE))
}

/// Computes the state of each zone. A node counts as lost if it isn't ready or is `overdue`.
///
/// Unlike upstream, only nodes that accept ordinary pods are counted, if there are any. Control plane nodes stay ready
/// when all workers are partitioned from them, which would otherwise hide a full disruption.
pub fn zones(
    nodes: &[Arc<Node>],
    config: &NodeConfig,
    overdue: impl Fn(&Node) -> bool,
) -> BTreeMap<String, ZoneState> {
    let mut counts: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    let included = || {
        nodes
            .iter()
            .filter(|node| node.metadata.label(EXCLUDED).is_none())
    };
    let has_workers = included().any(|node| takes_pods(node));
    for node in included().filter(|node| !has_workers || takes_pods(node)) {
        let (all, lost) = counts.entry(zone_of(node)).or_default();
        *all += 1;
        *lost += usize::from(!is_ready(node) || overdue(node));
    }
    counts
        .into_iter()
        .map(|(zone, (all, lost))| (zone, state(all, lost, config)))
        .collect()
}

/// Whether the node accepts ordinary pods: it is neither cordoned nor has the control plane taint.
pub fn takes_pods(node: &Node) -> bool {
    node.spec.as_ref().is_none_or(|spec| {
        let mut taints = spec.taints.iter().flatten();
        spec.unschedulable != Some(true)
            && !taints.any(|taint| taint.key == CONTROL_PLANE && taint.effect != "PreferNoSchedule")
    })
}

fn state(all: usize, lost: usize, config: &NodeConfig) -> ZoneState {
    #[expect(
        clippy::cast_precision_loss,
        reason = "a share of node counts needs no exactness"
    )]
    let share = lost as f64 / all.max(1) as f64;
    if lost > 0 && lost == all {
        ZoneState::FullDisruption
    } else if lost > 2 && share >= config.unhealthy_zone_threshold {
        let large = all > config.large_cluster_size_threshold;
        ZoneState::PartialDisruption { large }
    } else {
        ZoneState::Normal
    }
}
