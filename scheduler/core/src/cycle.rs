//! The scheduling cycle: filters and scores nodes for one pod, and returns the best node or why none fits.

use crate::cluster::{Cluster, NodeSlot};
use crate::diagnosis::{Diagnosis, Plugins, Reason};
use crate::effort::{MAX_COMPARISONS, allowed_passes};
use crate::filters::{Neighbours, PreFiltered};
use crate::node_info::NodeInfo;
use crate::pod_info::{PodInfo, SpreadConstraint};
use crate::volumes::Volumes;
use crate::{sample, scores};
use kuberules::hold;
use kuberules::selector::Selector;
use std::sync::Arc;

/// The pod fits on no node. Holds the reasons and the candidate nodes for preemption, which are valid until
/// the cluster changes.
#[derive(Debug)]
pub struct NoFit {
    pub diagnosis: Diagnosis,
    pub candidates: Vec<NodeSlot>,
}

/// Picks the best node for `pod`. In a large cluster, that is the best of a sample of the nodes
/// on which it fits. A nominated pod gets its nominated node if it fits there.
///
/// `group` selects the pods of the same Service or controller, for the default spread constraints. `pick`
/// returns a random number below its argument, to break ties. Resources reserved for other nominated pods
/// count as used, unless those pods have a lower priority.
///
/// # Errors
/// Fails if the pod fits on no node.
pub fn schedule(
    cluster: &mut Cluster,
    volumes: &Volumes,
    pod: &Arc<PodInfo>,
    group: Option<&Selector>,
    pick: impl FnOnce(u64) -> u64,
) -> Result<String, NoFit> {
    let refusal = |message, plugins| NoFit {
        diagnosis: Diagnosis::for_pod(cluster.node_count(), message, plugins),
        candidates: Vec::new(),
    };
    let namespace = cluster.namespaces.get(&*pod.namespace);
    if namespace.is_some_and(|labels| labels.contains_key(hold::LABEL)) {
        return Err(refusal(hold::reason(&pod.namespace), Plugins::HOLD));
    }
    if allowed_passes(cluster, volumes, pod) == 0 {
        let message = format!("the pod's scheduling rules need more than {MAX_COMPARISONS} comparisons");
        return Err(refusal(message, Plugins::NONE));
    }
    cluster.index_topologies_of(pod);
    cluster.devices.prepare(pod);
    let defaults = defaults(cluster, group);
    // Nominated pods may never be scheduled, so affinity and spread must also hold without them. Source:
    // `RunFilterPluginsWithNominatedPods` (1.36).
    let without_nominated = if Neighbours::matter_to(pod) {
        cluster.without_nominations(|cluster| Neighbours::new(cluster, pod))
    } else {
        None
    };
    cluster.with_other_nominations(pod, |cluster| {
        let mut cursor = cluster.cursor;
        let decision = decide(
            cluster,
            volumes,
            pod,
            &defaults,
            without_nominated.as_ref(),
            &mut cursor,
            pick,
        );
        cluster.cursor = cursor;
        decision
    })
}

fn decide(
    cluster: &Cluster,
    volumes: &Volumes,
    pod: &PodInfo,
    defaults: &[SpreadConstraint],
    without_nominated: Option<&Neighbours>,
    cursor: &mut NodeSlot,
    pick: impl FnOnce(u64) -> u64,
) -> Result<String, NoFit> {
    let rejected = |diagnosis| NoFit {
        diagnosis,
        candidates: Vec::new(),
    };
    let state = PreFiltered::new(cluster, volumes, pod).map_err(rejected)?;
    let mut diagnosis = Diagnosis::for_nodes(cluster.node_count());
    let mut candidates: Vec<NodeSlot> = Vec::new();
    let mut feasible: Vec<NodeSlot> = Vec::new();
    // Consecutive nodes are mostly rejected for the same reason.
    // Counting each such sequence at once saves map lookups.
    let mut run: Option<(Reason, usize)> = None;
    let check = |slot: NodeSlot, info: &NodeInfo| {
        state.check(cluster, slot, info)?;
        without_nominated.map_or(Ok(()), |without_nominated| without_nominated.check(cluster, slot))
    };
    if let Some(slot) = cluster.nominated_slot(&pod.key)
        && let Some(info) = &cluster.nodes[slot].info
        && check(slot, info).is_ok()
    {
        return Ok(cluster.node_name(slot).to_owned());
    }
    // Returns whether the pod fits.
    let mut look = |slot: NodeSlot, info: &NodeInfo| match check(slot, info) {
        Ok(()) => {
            feasible.push(slot);
            true
        }
        Err(reason) => {
            if reason.is_resolvable() {
                candidates.push(slot);
            }
            match &mut run {
                Some((same, count)) if *same == reason => *count += 1,
                _ => {
                    if let Some((reason, count)) = run.replace((reason, 1)) {
                        diagnosis.reject(reason, count);
                    }
                }
            }
            false
        }
    };
    let percentage = cluster.profiles().named(&pod.scheduler_name).percentage_of_nodes;
    let mut missing = sample::size(cluster.node_count(), percentage);
    let mut others = 0;
    match &state.only {
        Some(only) => {
            let mut seen = 0;
            for &slot in only {
                if let Some(info) = &cluster.nodes[slot].info {
                    look(slot, info);
                    seen += 1;
                }
            }
            others = cluster.node_count().saturating_sub(seen);
        }
        None if missing < cluster.node_count() => {
            for slot in sample::walk(cluster.nodes.len(), cursor) {
                if let Some(info) = &cluster.nodes[slot].info {
                    missing -= usize::from(look(slot, info));
                }
                if missing == 0 {
                    break;
                }
            }
        }
        None => {
            for (slot, node) in cluster.nodes.iter().enumerate() {
                if let Some(info) = &node.info {
                    look(slot, info);
                }
            }
        }
    }
    if let Some((reason, count)) = run {
        diagnosis.reject(reason, count);
    }
    diagnosis.reject(Reason::Preselected("NodeAffinity"), others);
    if diagnosis.has_selector_error() {
        return Err(rejected(diagnosis));
    }
    match feasible.as_slice() {
        [] => {
            // Preemption must not depend on where the search began.
            candidates.sort_unstable();
            let unsupported = diagnosis
                .missing_resources()
                .find(|name| cluster.devices.offers(name))
                .cloned();
            diagnosis.unsupported_resource = unsupported;
            Err(NoFit {
                diagnosis,
                candidates,
            })
        }
        [only] => Ok(cluster.node_name(*only).to_owned()),
        several => {
            let scores = scores::score(cluster, pod, defaults, several);
            let best = scores.iter().copied().max().unwrap_or(0);
            let ties = scores.iter().filter(|&&score| score == best).count();
            let chosen = usize::try_from(pick(u64::try_from(ties).unwrap_or(1))).unwrap_or(0);
            let slot = several
                .iter()
                .zip(&scores)
                .filter(|(_, score)| **score == best)
                .nth(chosen)
                .map_or(several[0], |(slot, _)| *slot);
            Ok(cluster.node_name(slot).to_owned())
        }
    }
}

fn defaults(cluster: &mut Cluster, group: Option<&Selector>) -> Vec<SpreadConstraint> {
    let defaults: Vec<SpreadConstraint> = group
        .filter(|selector| !selector.is_empty())
        .map(SpreadConstraint::system_defaults)
        .into_iter()
        .flatten()
        .collect();
    for constraint in &defaults {
        cluster.index_topology(&constraint.topology_key);
    }
    defaults
}
