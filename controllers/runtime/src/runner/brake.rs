//! Slows down the creation of pods in a namespace that has thousands of unscheduled ones.
//!
//! Invariants:
//! - Below the threshold, only the number of concurrent creations is limited.
//!   So a rollout that outruns the scheduler continues at the scheduler's pace.
//! - Creation never stops, because a gang of pods may be scheduled only once it is complete.
//! - A plan ends at the first pod that it may not create. Its owner waits for a turn without holding a
//!   worker. Any change still leads to a plan at once, so scaling down doesn't wait.

mod line;

use super::Cache;
use crate::object::{Key, MetaView as _};
use crate::pod_state;
use k8s_openapi::api::core::v1::Pod;
use kubeclient::{Index, Queue};
use line::Line;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

/// The most pods that are being created in a namespace at a time.
/// An HTTP/2 connection has room for four times as many.
const MAX_IN_FLIGHT: usize = 64;
/// How often the namespaces with waiting owners are checked.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// The name of a controller, and one of its keys.
type Owner = (&'static str, Key);

/// Shared by all controllers.
#[derive(Default)]
pub struct Brake {
    /// The unscheduled pods by namespace. `None` if no controller deals with pods.
    unscheduled: Option<Index<Pod>>,
    threshold: usize,
    queues: Mutex<BTreeMap<&'static str, Queue<Key>>>,
    lines: Mutex<BTreeMap<String, Line<Owner>>>,
    has_lines: Notify,
    in_flight: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// What one plan may create.
pub(super) struct Pass<'a> {
    brake: &'a Brake,
    owner: Owner,
    /// How many more pods the plan may create above the threshold.
    credit: AtomicUsize,
}

impl Brake {
    pub fn new(pods: &Cache<Pod>, threshold: usize) -> Self {
        let unscheduled = pods.index("unscheduled", |pod| {
            is_unscheduled(pod)
                .then(|| pod.metadata.namespace().to_owned())
                .into_iter()
                .collect::<Vec<_>>()
        });
        Self {
            unscheduled: Some(unscheduled),
            threshold,
            ..Self::default()
        }
    }

    /// Names the queue to which a controller's keys return when it is their turn.
    pub(super) fn register(&self, controller: &'static str, queue: Queue<Key>) {
        self.queues.lock().insert(controller, queue);
    }

    pub(super) fn pass(&self, controller: &'static str, key: &Key) -> Pass<'_> {
        let owner = (controller, key.clone());
        let mut lines = self.lines.lock();
        let credit = lines
            .get_mut(&key.namespace)
            .map_or(0, |line| line.take_credit(&owner));
        Pass {
            brake: self,
            owner,
            credit: credit.into(),
        }
    }

    /// Gives turns to waiting owners until the future is dropped.
    pub async fn run(&self) {
        loop {
            while self.lines.lock().is_empty() {
                self.has_lines.notified().await;
            }
            sleep(TICK_INTERVAL).await;
            self.lines.lock().retain(|namespace, line| {
                for (controller, key) in line.advance(self.unscheduled_in(namespace), Instant::now()) {
                    if let Some(queue) = self.queues.lock().get(controller) {
                        queue.add(key);
                    }
                }
                !line.is_empty()
            });
        }
    }

    fn unscheduled_in(&self, namespace: &str) -> usize {
        self.unscheduled.as_ref().map_or(0, |pods| pods.count(namespace))
    }

    fn has_room_in(&self, namespace: &str) -> bool {
        self.unscheduled
            .as_ref()
            .is_none_or(|pods| pods.count(namespace) < self.threshold)
    }

    fn slots_of(&self, namespace: &str) -> Arc<Semaphore> {
        let mut all = self.in_flight.lock();
        if let Some(slots) = all.get(namespace).and_then(Weak::upgrade) {
            return slots;
        }
        all.retain(|_, slots| slots.strong_count() > 0);
        let slots = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        all.insert(namespace.to_owned(), Arc::downgrade(&slots));
        slots
    }
}

impl Pass<'_> {
    /// Returns a permit to hold while one pod is created, or `None` if the owner must wait for its turn.
    pub(super) async fn admit(&self) -> Option<OwnedSemaphorePermit> {
        let permit = self.brake.slots_of(self.namespace()).acquire_owned().await.ok()?;
        let spend = |credit: usize| credit.checked_sub(1);
        let is_admitted = self.brake.has_room_in(self.namespace())
            || self.credit.try_update(Relaxed, Relaxed, spend).is_ok();
        is_admitted.then_some(permit)
    }

    /// Puts the owner in line for `wanted` pods. Returns the message of an event, if one is due.
    pub(super) fn wait(&self, wanted: usize) -> Option<String> {
        let mut lines = self.brake.lines.lock();
        let namespace = self.namespace();
        let now = Instant::now();
        let threshold = self.brake.threshold;
        let line = lines
            .entry(namespace.to_owned())
            .or_insert_with(|| Line::new(threshold, now));
        self.brake.has_lines.notify_one();
        line.join(self.owner.clone(), wanted, now).then(|| {
            format!(
                "Pods are created slowly, because namespace {namespace} has at least {threshold} unscheduled pods. \
                 Check the number of replicas, and why those pods are pending."
            )
        })
    }

    /// Takes the owner out of the line, after a plan that didn't have to wait.
    pub(super) fn leave(&self) {
        if let Some(line) = self.brake.lines.lock().get_mut(self.namespace()) {
            line.leave(&self.owner);
        }
    }

    fn namespace(&self) -> &str {
        &self.owner.1.namespace
    }
}

/// Whether no node has taken the pod. One whose template names a node passes no scheduler, so it counts until
/// that node reports it, and also if the node rejects it.
fn is_unscheduled(pod: &Pod) -> bool {
    if pod_state::node(pod).is_empty() {
        return pod_state::is_active(pod);
    }
    match pod_state::phase(pod) {
        _ if pod.metadata.is_terminating() => false,
        "Pending" => pod_state::condition(pod, "PodScheduled").is_none(),
        _ => pod_state::is_rejected(pod),
    }
}

#[cfg(test)]
mod tests {
    use super::{Pod, is_unscheduled};
    use crate::testing::object;
    use serde_json::json;

    #[test]
    fn a_pod_that_names_its_node_counts_unless_the_node_has_taken_it() {
        let scheduled = json!([{"type": "PodScheduled", "status": "True"}]);
        let rejected = "Pod was rejected: Node didn't have enough resource: pods";
        for (status, counts) in [
            (json!({"phase": "Pending"}), true),
            (json!({"phase": "Failed", "message": rejected}), true),
            (json!({"phase": "Pending", "conditions": scheduled}), false),
            (json!({"phase": "Running"}), false),
            (json!({"phase": "Failed"}), false),
        ] {
            let pod = object::<Pod>(
                json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n"}, "status": status}),
            );
            assert_eq!(is_unscheduled(&pod), counts, "{status}");
        }
    }
}
