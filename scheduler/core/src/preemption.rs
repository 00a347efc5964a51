//! Preemption: chooses lower-priority pods to evict so that a pod fits.
//!
//! Follows upstream's `preemption/preemption.go` and `defaultpreemption/default_preemption.go`: the same
//! victims, the same order of preference between nodes.

use crate::cluster::{Cluster, NodeSlot, PodSlot};
use crate::effort::allowed_passes;
use crate::filters::{PreFiltered, has_room};
use crate::pod_info::PodInfo;
use crate::volumes::Volumes;
use kuberules::selector::{Labels, Selector};
use std::cmp::Reverse;
use std::sync::Arc;

/// A PodDisruptionBudget: how many of its pods may still be evicted.
#[derive(Debug, Clone)]
pub struct Budget {
    pub namespace: String,
    pub selector: Selector,
    pub allowed: i64,
}

impl Budget {
    fn covers(&self, namespace: &str, labels: &Labels) -> bool {
        self.namespace == namespace && !self.selector.is_empty() && self.selector.matches(labels)
    }
}

/// The node, and the pods to remove from it.
#[derive(Debug, Clone)]
pub struct Preemption {
    pub node: String,
    pub victims: Vec<Arc<PodInfo>>,
    violations: usize,
}

/// The search stops once preemption is possible on this many nodes, or on a tenth of all nodes if
/// that is more.
const MIN_CANDIDATES: usize = 100;

/// Finds the least disruptive preemption among `candidates`, the nodes where evicting pods could help.
/// Returns `None` if there is none, or if an earlier preemption is still in progress. Resources reserved for
/// other nominated pods aren't available, so each preemptor finds its own victims.
pub fn preempt(
    cluster: &mut Cluster,
    volumes: &Volumes,
    pod: &PodInfo,
    budgets: &[Budget],
    candidates: &[NodeSlot],
) -> Option<Preemption> {
    if pod.never_preempts || waits_for_victims(cluster, pod) {
        return None;
    }
    cluster.with_other_nominations(pod, |cluster| {
        least_harmful(cluster, volumes, pod, budgets, candidates)
    })
}

fn least_harmful(
    cluster: &mut Cluster,
    volumes: &Volumes,
    pod: &PodInfo,
    budgets: &[Budget],
    candidates: &[NodeSlot],
) -> Option<Preemption> {
    let limit = MIN_CANDIDATES.max(cluster.node_count() / 10);
    let mut best: Option<Preemption> = None;
    let mut found = 0;
    let mut passes = allowed_passes(cluster, volumes, pod);
    for node in with_devices(cluster, pod, candidates) {
        if found == limit {
            break;
        }
        if let Some(preemption) = on_node(cluster, volumes, pod, budgets, node, &mut passes) {
            found += 1;
            if best.as_ref().is_none_or(|best| preemption.rank() < best.rank()) {
                best = Some(preemption);
            }
        }
    }
    best
}

/// Returns the candidate nodes that have devices for the pod's claims.
/// Preemption frees no devices, so each node is searched only once.
fn with_devices(cluster: &Cluster, pod: &PodInfo, candidates: &[NodeSlot]) -> Vec<NodeSlot> {
    if pod.device_claims.is_empty() {
        return candidates.to_vec();
    }
    let Ok(needs) = cluster.devices.needs(pod) else {
        return Vec::new();
    };
    let has_victims = |&slot: &NodeSlot| {
        cluster
            .pods_on(slot)
            .any(|placed| placed.info.priority < pod.priority)
    };
    let has_devices = |&slot: &NodeSlot| {
        let node = &cluster.nodes[slot];
        node.info
            .as_ref()
            .is_some_and(|info| needs.check(&node.name, info).is_ok())
    };
    candidates
        .iter()
        .copied()
        .filter(has_victims)
        .filter(has_devices)
        .collect()
}

/// Whether pods that were evicted for this one are still terminating.
pub fn waits_for_victims(cluster: &Cluster, pod: &PodInfo) -> bool {
    // Prefer the scheduler's own nomination, because the pod's status may not show it yet.
    let node = cluster
        .nominated_slot(&pod.key)
        .or_else(|| cluster.slot(&pod.nominated_node));
    node.is_some_and(|node| {
        cluster
            .pods_on(node)
            .any(|placed| placed.info.terminating && placed.info.priority < pod.priority)
    })
}

impl Preemption {
    /// The sort key for choosing a node; lower is better. It compares PDB violations, the highest victim
    /// priority, the sum of priorities and the number of victims. Ties go to the node whose highest-priority
    /// victims started last.
    fn rank(&self) -> (usize, i32, i64, usize, Reverse<i64>) {
        let most = self.victims.iter().map(|v| v.priority).max().unwrap_or(i32::MIN);
        let earliest = self
            .victims
            .iter()
            .filter(|victim| victim.priority == most)
            .map(|victim| victim.created_second)
            .min()
            .unwrap_or(0);
        let sum = self
            .victims
            .iter()
            // Make each priority non-negative, so that more victims never lower the sum.
            .map(|victim| i64::from(victim.priority) + i64::from(i32::MAX) + 1)
            .sum();
        (self.violations, most, sum, self.victims.len(), Reverse(earliest))
    }
}

fn on_node(
    cluster: &mut Cluster,
    volumes: &Volumes,
    pod: &PodInfo,
    budgets: &[Budget],
    node: NodeSlot,
    passes: &mut usize,
) -> Option<Preemption> {
    let mut lesser: Vec<PotentialVictim> = cluster.nodes[node]
        .pods
        .iter()
        .filter_map(|&slot| Some((slot, Arc::clone(&cluster.pod(slot)?.info))))
        .filter(|(_, placed)| placed.priority < pod.priority)
        .collect();
    if lesser.is_empty() {
        return None;
    }
    // The filters run once with all lower-priority pods removed, and once more for each pod that
    // may be reprieved.
    *passes = passes.checked_sub(lesser.len() + 1)?;
    for (slot, _) in &lesser {
        cluster.lift(*slot);
    }
    if !fits(cluster, volumes, pod, node) {
        for (slot, _) in lesser {
            cluster.put_back(slot);
        }
        return None;
    }
    // Reprieve higher-priority pods first, then older ones.
    lesser.sort_unstable_by(|(_, one), (_, other)| {
        let rank = |pod: &PodInfo| (Reverse(pod.priority), pod.created_second);
        rank(one).cmp(&rank(other)).then_with(|| one.key.cmp(&other.key))
    });
    let (violating, others) = split_by_budget(lesser, budgets);
    let mut victims = Vec::new();
    let mut violations = 0;
    for (group, violates) in [(violating, true), (others, false)] {
        for (lesser, info) in group {
            cluster.put_back(lesser);
            if !fits(cluster, volumes, pod, node) {
                cluster.lift(lesser);
                violations += usize::from(violates);
                victims.push((lesser, info));
            }
        }
    }
    for (victim, _) in &victims {
        cluster.put_back(*victim);
    }
    (!victims.is_empty()).then(|| Preemption {
        node: cluster.node_name(node).to_owned(),
        victims: victims.into_iter().map(|(_, info)| info).collect(),
        violations,
    })
}

/// A pod that may have to be evicted.
type PotentialVictim = (PodSlot, Arc<PodInfo>);

/// Splits pods into those whose eviction would violate a PDB, and the others.
fn split_by_budget(
    pods: Vec<PotentialVictim>,
    budgets: &[Budget],
) -> (Vec<PotentialVictim>, Vec<PotentialVictim>) {
    let mut left: Vec<i64> = budgets.iter().map(|budget| budget.allowed).collect();
    pods.into_iter().partition(|(_, pod)| {
        let mut violates = false;
        for (budget, left) in budgets.iter().zip(&mut left) {
            if budget.covers(&pod.namespace, &pod.labels) {
                *left -= 1;
                violates |= *left < 0;
            }
        }
        violates
    })
}

fn fits(cluster: &Cluster, volumes: &Volumes, pod: &PodInfo, node: NodeSlot) -> bool {
    let Some(info) = &cluster.nodes[node].info else {
        return false;
    };
    // Run the cheap node-local checks first, because the other filters scan the whole cluster.
    has_room(cluster, node, info, pod)
        && PreFiltered::without_devices(cluster, volumes, pod)
            .is_ok_and(|state| state.check(cluster, node, info).is_ok())
}
