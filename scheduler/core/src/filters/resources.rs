//! The NodeResourcesFit filter: checks that a node's free resources cover the pod's requests.

use crate::cluster::{Cluster, NodeSlot};
use crate::diagnosis::{Reason, Shortage};
use crate::node_info::NodeInfo;
use crate::pod_info::PodInfo;

pub(super) fn check(cluster: &Cluster, slot: NodeSlot, node: &NodeInfo, pod: &PodInfo) -> Result<(), Reason> {
    let has = &cluster.allocatable[slot];
    let used = &cluster.requested[slot];
    let asks = &pod.requests;
    // A pod that doesn't request a resource fits even if that resource is overcommitted.
    let lacks = |asks: i64, used: i64, has: i64| asks > 0 && asks > has - used;
    let cpu = lacks(asks.milli_cpu, used.milli_cpu, has.milli_cpu);
    let memory = lacks(asks.memory, used.memory, has.memory);
    let storage = lacks(
        asks.ephemeral_storage,
        used.ephemeral_storage,
        has.ephemeral_storage,
    );
    let pods = used.pods + 1 > has.pods;
    let fits = !(cpu || memory || storage || pods);
    if fits && pod.scalars.is_empty() {
        return Ok(());
    }
    let mut extended = Vec::new();
    let mut larger_than_node = (cpu && asks.milli_cpu > has.milli_cpu)
        || (memory && asks.memory > has.memory)
        || (storage && asks.ephemeral_storage > has.ephemeral_storage);
    for (name, &asks) in &pod.scalars {
        let has = node.scalars.get(name).copied().unwrap_or(0);
        let used = cluster.nodes[slot]
            .scalars_requested
            .get(name)
            .copied()
            .unwrap_or(0);
        if i128::from(asks) > i128::from(has) - used {
            larger_than_node |= asks > has;
            extended.push(name.clone());
        }
    }
    if fits && extended.is_empty() {
        return Ok(());
    }
    Err(Reason::Insufficient {
        common: Shortage {
            pods,
            cpu,
            memory,
            storage,
        },
        extended,
        larger_than_node,
    })
}
