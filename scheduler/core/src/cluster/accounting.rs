//! Accounts for the resources that pods use on nodes, and for those reserved for nominated pods.

use super::{Cluster, NodeSlot, PlacedPod, PodSlot};
use crate::balance::balance;
use crate::counts::count_down;
use crate::pod_info::PodInfo;
use crate::resources::Amounts;
use std::sync::Arc;

impl Cluster {
    /// Reserves resources on `node` for a nominated pod. Pods of lower or equal priority can't use them.
    pub fn nominate(&mut self, pod: &Arc<PodInfo>, node: &str) {
        self.clear_nomination(&pod.key);
        let slot = self.occupy(Arc::clone(pod), node, true);
        self.nominations.insert(pod.key.clone(), slot);
        self.nomination_ranks.insert((pod.priority, slot));
    }

    /// Releases the resources reserved for a nominated pod. Does nothing if the pod isn't nominated.
    pub fn clear_nomination(&mut self, key: &str) {
        if let Some(slot) = self.nominations.remove(key)
            && let Some(pod) = self.vacate(slot)
        {
            self.nomination_ranks.remove(&(pod.priority, slot));
        }
    }

    pub(crate) fn nominated_slot(&self, key: &str) -> Option<NodeSlot> {
        let nominate = self.pod(*self.nominations.get(key)?)?;
        Some(nominate.node)
    }

    /// Runs `decide` without the nominations that don't apply to `pod`: its own, and those of
    /// lower-priority pods.
    pub(crate) fn with_other_nominations<T>(
        &mut self,
        pod: &PodInfo,
        decide: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let lesser = self.nomination_ranks.range(..(pod.priority, 0));
        let mut lifted: Vec<PodSlot> = lesser.map(|(_, slot)| *slot).collect();
        lifted.extend(self.nominations.get(&pod.key));
        lifted.retain(|&slot| self.lift(slot));
        let decision = decide(self);
        for slot in lifted {
            self.put_back(slot);
        }
        decision
    }

    /// Runs `look` on the cluster without any nominated pods. Returns `None` if there are none.
    pub(crate) fn without_nominations<T>(&mut self, look: impl FnOnce(&Self) -> T) -> Option<T> {
        let mut lifted: Vec<PodSlot> = self.nominations.values().copied().collect();
        lifted.retain(|&slot| self.lift(slot));
        let seen = (!lifted.is_empty()).then(|| look(self));
        for slot in lifted {
            self.put_back(slot);
        }
        seen
    }

    /// Temporarily removes a pod from its node. The cluster must not change otherwise until the pod is put
    /// back. Returns whether the pod was on a node.
    pub(crate) fn lift(&mut self, slot: PodSlot) -> bool {
        let Some(placed) = &self.pods[slot] else {
            return false;
        };
        let info = &placed.info;
        let node = &mut self.nodes[placed.node];
        if !node.pods.remove(&slot) {
            return false;
        }
        self.classes.subtract(placed.class, placed.node, info.terminating);
        let (total, score_total) = &mut self.totals[placed.node];
        self.requested[placed.node] = total.add(&info.requests, -1);
        self.score_requested[placed.node] = score_total.add(&info.score_requests, -1);
        self.balances[placed.node] = evenness(&self.allocatable[placed.node], &self.requested[placed.node]);
        for (name, amount) in &info.scalars {
            if let Some(sum) = node.scalars_requested.get_mut(name) {
                *sum -= i128::from(*amount);
                if *sum == 0 {
                    node.scalars_requested.remove(name);
                }
            }
        }
        for name in &info.claims {
            let key = format!("{}/{name}", info.namespace);
            count_down(&mut self.claim_users, &key);
        }
        true
    }

    /// Restores a pod that [`Cluster::lift`] removed.
    pub(crate) fn put_back(&mut self, slot: PodSlot) {
        let Some(placed) = &self.pods[slot] else {
            return;
        };
        let info = &placed.info;
        let node = &mut self.nodes[placed.node];
        if !node.pods.insert(slot) {
            return;
        }
        self.classes.add(placed.class, placed.node, info.terminating);
        let (total, score_total) = &mut self.totals[placed.node];
        self.requested[placed.node] = total.add(&info.requests, 1);
        self.score_requested[placed.node] = score_total.add(&info.score_requests, 1);
        self.balances[placed.node] = evenness(&self.allocatable[placed.node], &self.requested[placed.node]);
        for (name, amount) in &info.scalars {
            *node.scalars_requested.entry(name.clone()).or_insert(0) += i128::from(*amount);
        }
        for name in &info.claims {
            let key = format!("{}/{name}", info.namespace);
            *self.claim_users.entry(key).or_insert(0) += 1;
        }
    }

    /// Adds a pod to a node, and returns the pod's slot (its index in `pods`).
    pub(super) fn occupy(&mut self, info: Arc<PodInfo>, node: &str, assumed: bool) -> PodSlot {
        for key in info.affinity.topology_keys() {
            self.index_topology(key);
        }
        let node = self.slot_of(node);
        let class = self.classes.classify(&info);
        let slot = self.free_pods.pop().unwrap_or(self.pods.len());
        if slot == self.pods.len() {
            self.pods.push(None);
        }
        self.pods[slot] = Some(PlacedPod {
            info,
            node,
            class,
            assumed,
        });
        self.put_back(slot);
        slot
    }

    /// Removes the pod in `slot` from its node, and releases the resources that the pod used.
    pub(super) fn vacate(&mut self, slot: PodSlot) -> Option<Arc<PodInfo>> {
        self.lift(slot);
        let placed = self.pods[slot].take()?;
        self.free_pods.push(slot);
        self.classes.clean_up(placed.class, placed.node);
        self.release_if_unused(placed.node);
        Some(placed.info)
    }
}

/// Scores how balanced a node's CPU and memory usage are.
pub(super) fn evenness(has: &Amounts, used: &Amounts) -> i64 {
    balance(has, used.milli_cpu, used.memory)
}
