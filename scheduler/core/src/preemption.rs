//! Preemption: chooses lower-priority pods to evict so that a pod fits.
//!
//! Follows upstream's `preemption/preemption.go` and `defaultpreemption/default_preemption.go`: the same
//! victims, the same order of preference between nodes.

use crate::cluster::{Cluster, NodeSlot, PodSlot};
use crate::diagnosis::{Diagnosis, Reason};
use crate::effort::allowed_passes;
use crate::filters::{PreFiltered, check_room};
use crate::pod_info::PodInfo;
use crate::volumes::Volumes;
use kuberules::selector::Selector;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A PodDisruptionBudget: how many of its pods may still be evicted.
#[derive(Debug, Clone)]
pub struct Budget {
    pub namespace: String,
    pub selector: Selector,
    pub allowed: i64,
    /// The names in `status.disruptedPods`. Their eviction is already deducted from `allowed`.
    pub disrupted: BTreeSet<String>,
}

impl Budget {
    fn covers(&self, pod: &PodInfo) -> bool {
        self.namespace == pod.namespace
            && !pod.labels.is_empty()
            && !self.selector.is_empty()
            && self.selector.matches(&pod.labels)
            && !self.disrupted.contains(&pod.name)
    }
}

/// The node, and the pods to remove from it.
#[derive(Debug, Clone)]
pub struct Preemption {
    pub node: String,
    /// Some of them may be terminating already.
    pub victims: Vec<Arc<PodInfo>>,
    violations: usize,
}

/// Why no pod is preempted.
#[derive(Debug)]
pub enum NoPreemption {
    /// The pod's profile disables preemption.
    Disabled,
    /// The pod may not preempt, for this reason.
    Forbidden(&'static str),
    /// The victims of an earlier preemption are still terminating, so the pod stays nominated.
    VictimsTerminating,
    /// No eviction would let the pod fit.
    NoCandidate(Diagnosis),
}

/// The search stops once preemption is possible on this many nodes, or on a tenth of all nodes if
/// that is more. It goes on while each of them would violate a PDB.
const MIN_CANDIDATES: usize = 100;

/// Finds the least disruptive preemption among `candidates`, the nodes where evicting pods could help.
/// Resources reserved for other nominated pods aren't available, so each preemptor finds its own victims.
///
/// # Errors
/// Returns why there is none.
pub fn preempt(
    cluster: &mut Cluster,
    volumes: &Volumes,
    pod: &PodInfo,
    budgets: &[Budget],
    candidates: &[NodeSlot],
) -> Result<Preemption, NoPreemption> {
    if !cluster.profiles().named(&pod.scheduler_name).preempts {
        return Err(NoPreemption::Disabled);
    }
    if let Some(why) = pod.never_preempts {
        return Err(NoPreemption::Forbidden(why));
    }
    if waits_for_victims(cluster, pod, candidates) {
        return Err(NoPreemption::VictimsTerminating);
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
) -> Result<Preemption, NoPreemption> {
    let limit = MIN_CANDIDATES.max(cluster.node_count() / 10);
    let mut failures = Diagnosis::for_nodes(cluster.node_count());
    let others = cluster.node_count().saturating_sub(candidates.len());
    failures.reject(Reason::PreemptionUseless, others);
    let mut best: Option<Preemption> = None;
    let mut found = 0;
    let mut passes = allowed_passes(cluster, volumes, pod);
    for node in with_devices(cluster, pod, candidates, &mut failures) {
        if found >= limit && best.as_ref().is_some_and(|best| best.violations == 0) {
            break;
        }
        match on_node(cluster, volumes, pod, budgets, node, &mut passes) {
            Ok(preemption) => {
                found += 1;
                if best.as_ref().is_none_or(|best| preemption.rank() < best.rank()) {
                    best = Some(preemption);
                }
            }
            Err(reason) => failures.reject(reason, 1),
        }
    }
    best.ok_or(NoPreemption::NoCandidate(failures))
}

/// Returns the candidate nodes that have devices for the pod's claims, and adds the others to `failures`.
/// Preemption frees no devices, so each node is searched only once.
fn with_devices(
    cluster: &Cluster,
    pod: &PodInfo,
    candidates: &[NodeSlot],
    failures: &mut Diagnosis,
) -> Vec<NodeSlot> {
    if pod.device_claims.is_empty() {
        return candidates.to_vec();
    }
    let Ok(needs) = cluster.devices.needs(pod) else {
        return Vec::new();
    };
    let mut usable = Vec::new();
    for &slot in candidates {
        let node = &cluster.nodes[slot];
        let has_victims = cluster
            .pods_on(slot)
            .any(|placed| placed.info.priority < pod.priority);
        let verdict = match &node.info {
            Some(info) if has_victims => needs.check(&node.name, info),
            _ => Err(Reason::NoVictims),
        };
        match verdict {
            Ok(()) => usable.push(slot),
            Err(reason) => failures.reject(reason, 1),
        }
    }
    usable
}

/// Whether preempted pods are terminating on the pod's nominated node, and their end can still help.
/// Source: `PodEligibleToPreemptOthers` (1.36).
fn waits_for_victims(cluster: &Cluster, pod: &PodInfo, candidates: &[NodeSlot]) -> bool {
    cluster.nominated_slot(&pod.key).is_some_and(|node| {
        candidates.contains(&node)
            && cluster
                .pods_on(node)
                .any(|placed| placed.info.is_preempted && placed.info.priority < pod.priority)
    })
}

impl NoPreemption {
    /// The text that follows [`Diagnosis::message`] in the condition of `pod`, in upstream's words.
    pub fn message(&self, pod: &PodInfo) -> String {
        let why = match self {
            Self::Disabled => return String::new(),
            Self::NoCandidate(failures) if failures.nodes == 0 => return String::new(),
            Self::NoCandidate(failures) => failures.message(),
            Self::Forbidden(why) => format!("not eligible due to {why}."),
            Self::VictimsTerminating => {
                "not eligible due to a terminating pod on the nominated node.".to_owned()
            }
        };
        let devices = if pod.device_claims.is_empty() {
            ""
        } else {
            " still not schedulable,"
        };
        format!("{devices} preemption: {why}")
    }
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
            .map(|victim| victim.started_second)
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
) -> Result<Preemption, Reason> {
    let mut lesser: Vec<PotentialVictim> = cluster.nodes[node]
        .pods
        .iter()
        .filter_map(|&slot| Some((slot, Arc::clone(&cluster.pod(slot)?.info))))
        .filter(|(_, placed)| placed.priority < pod.priority)
        .collect();
    if lesser.is_empty() {
        return Err(Reason::NoVictims);
    }
    // The filters run once with all lower-priority pods removed, and once more for each pod that
    // may be reprieved.
    *passes = passes.checked_sub(lesser.len() + 1).ok_or(Reason::NoVictims)?;
    for (slot, _) in &lesser {
        cluster.lift(*slot);
    }
    if let Err(reason) = check_fit(cluster, volumes, pod, node) {
        for (slot, _) in lesser {
            cluster.put_back(slot);
        }
        return Err(reason);
    }
    // Reprieve higher-priority pods first, then those that started earlier.
    lesser.sort_unstable_by(|(_, one), (_, other)| {
        let rank = |pod: &PodInfo| (Reverse(pod.priority), pod.started_second);
        rank(one).cmp(&rank(other)).then_with(|| one.key.cmp(&other.key))
    });
    let (violating, others) = split_by_budget(lesser, budgets);
    let mut victims = Vec::new();
    let mut violations = 0;
    for (group, violates) in [(violating, true), (others, false)] {
        for (lesser, info) in group {
            cluster.put_back(lesser);
            if check_fit(cluster, volumes, pod, node).is_err() {
                cluster.lift(lesser);
                violations += usize::from(violates);
                victims.push((lesser, info));
            }
        }
    }
    for (victim, _) in &victims {
        cluster.put_back(*victim);
    }
    if victims.is_empty() {
        return Err(Reason::NoVictims);
    }
    Ok(Preemption {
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
            if budget.covers(pod) {
                *left -= 1;
                violates |= *left < 0;
            }
        }
        violates
    })
}

fn check_fit(cluster: &Cluster, volumes: &Volumes, pod: &PodInfo, node: NodeSlot) -> Result<(), Reason> {
    let info = cluster.nodes[node]
        .info
        .as_ref()
        .ok_or(Reason::PreemptionUseless)?;
    // Run the cheap node-local checks first, because the other filters scan the whole cluster.
    check_room(cluster, node, info, pod)?;
    let state = PreFiltered::without_devices(cluster, volumes, pod).map_err(|_| Reason::PreemptionUseless)?;
    state.check(cluster, node, info)
}
