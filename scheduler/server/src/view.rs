//! The scheduler's view of the cluster. A standby keeps it up to date, so that it can decide as
//! soon as it leads.
//!
//! A leader adds its assumptions to the view. So a view serves one term at most, and is then built again.

mod changes;
mod suspects;

pub(crate) use suspects::Subject;

use crate::watches::Watches;
use changes::Subscriptions;
use scheduler_core::{Budget, Cluster, Plugins, PodInfo, Profiles, SchedulingQueue, Volumes};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::panics;
use suspects::Suspects;
use tokio::time::Instant;

/// The name of the scheduling loop in panic reports.
pub(crate) const UNIT: &str = "scheduling cycle";
/// The delay after a panic, so that repeated panics don't keep a core busy.
pub(crate) const PANIC_DELAY: Duration = Duration::from_millis(250);

pub(crate) struct View {
    watches: Watches,
    changes: Subscriptions,
    /// The origin of the queue's times.
    pub(crate) started: Instant,
    pub(crate) cluster: Cluster,
    pub(crate) volumes: Volumes,
    pub(crate) queue: SchedulingQueue,
    /// The nominated pods and their nodes, by pod key.
    pub(crate) nominated: BTreeMap<String, (Arc<PodInfo>, String)>,
    /// The compiled PodDisruptionBudgets. The cache is cleared when one of them changes.
    pub(crate) budgets: Option<Vec<Budget>>,
    pub(crate) suspects: Suspects,
}

impl View {
    /// Creates an empty view, for which all objects are pending changes.
    pub(crate) fn new(watches: &Watches, profiles: Profiles) -> Self {
        Self {
            watches: watches.clone(),
            changes: Subscriptions::new(watches),
            started: Instant::now(),
            cluster: Cluster::with_profiles(profiles),
            volumes: Volumes::default(),
            queue: SchedulingQueue::default(),
            nominated: BTreeMap::new(),
            budgets: None,
            suspects: Suspects::default(),
        }
    }

    /// Empties the view, because a panic may have left it inconsistent.
    /// The object that caused the panic is skipped.
    pub(crate) fn reset_after_panic(&mut self) {
        let mut suspects = std::mem::take(&mut self.suspects);
        suspects.blame();
        *self = Self::new(&self.watches, self.cluster.profiles().clone());
        self.suspects = suspects;
    }

    /// Applies changes until dropped. This is cancel safe.
    pub(crate) async fn follow(&mut self) -> ! {
        loop {
            let step = async {
                self.changed().await;
                self.catch_up().await;
            };
            if panics::contained(UNIT, step).await.is_err() {
                self.reset_after_panic();
                tokio::time::sleep(PANIC_DELAY).await;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Waits until there is a change to apply.
    pub(crate) async fn changed(&mut self) {
        self.changes.ready().await;
    }

    /// Applies all pending changes, and lets other tasks run if there are many.
    pub(crate) async fn catch_up(&mut self) {
        while !self.apply_changes() {
            tokio::task::yield_now().await;
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn wake(&mut self, plugins: Plugins) {
        let now = self.now();
        self.queue.wake(plugins, now);
    }

    /// Reserves resources on `node` for a pod, or releases them if `node` is empty.
    /// Other pods may get the resources that it had elsewhere.
    pub(crate) fn nominate(&mut self, pod: &Arc<PodInfo>, node: &str) {
        if self.nominated_node(&pod.key) != node {
            self.withdraw(&pod.key);
        }
        if !node.is_empty() {
            self.cluster.nominate(pod, node);
            self.nominated
                .insert(pod.key.clone(), (Arc::clone(pod), node.to_owned()));
        }
    }

    /// The node on which resources are reserved for the pod; empty if there is none.
    pub(crate) fn nominated_node(&self, key: &str) -> &str {
        self.nominated.get(key).map_or("", |(_, node)| node.as_str())
    }

    /// Ends the nomination of a pod that was bound to `node`. That frees resources only on another node.
    pub(crate) fn arrived(&mut self, key: &str, node: &str) {
        if self.nominated_node(key) == node {
            self.nominated.remove(key);
            self.cluster.clear_nomination(key);
        } else {
            self.withdraw(key);
        }
    }

    /// Clears the pod's nomination, and requeues the pods that may need its resources.
    pub(crate) fn withdraw(&mut self, key: &str) {
        if self.nominated.remove(key).is_some() {
            self.cluster.clear_nomination(key);
            self.wake(freed_by_pod());
        }
    }
}

/// The plugins whose result may change when a pod leaves its node.
pub(crate) const fn freed_by_pod() -> Plugins {
    Plugins::NODE_RESOURCES_FIT
        .with(Plugins::VOLUME_RESTRICTIONS)
        .with(Plugins::NODE_VOLUME_LIMITS)
        .with(Plugins::NODE_PORTS)
        .with(Plugins::POD_TOPOLOGY_SPREAD)
        .with(Plugins::INTER_POD_AFFINITY)
}
