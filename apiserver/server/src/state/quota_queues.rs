//! The writes that wait for their namespace's ResourceQuotas to be charged.

use apiserver_core::ApiError;
use apiserver_core::admission::QuotaCharge;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The queues of writes that wait for quota evaluation, by namespace.
#[derive(Default)]
pub(crate) struct QuotaQueues(Mutex<BTreeMap<String, Arc<NamespaceQueue>>>);

#[derive(Default)]
pub(crate) struct NamespaceQueue {
    waiting: Mutex<Vec<Waiting>>,
    /// The request that holds this lock updates the ResourceQuotas on behalf of all writes in the queue.
    pub serving: tokio::sync::Mutex<()>,
}

pub(crate) struct Waiting {
    pub charge: QuotaCharge,
    pub dry_run: bool,
    pub outcome: oneshot::Sender<Result<(), ApiError>>,
}

impl QuotaQueues {
    pub(crate) fn for_namespace(&self, namespace: &str) -> Arc<NamespaceQueue> {
        let mut queues = self.0.lock();
        // Unused queues are removed, so that deleted namespaces don't leak them.
        queues.retain(|name, queue| name == namespace || Arc::strong_count(queue) > 1);
        Arc::clone(queues.entry(namespace.to_owned()).or_default())
    }
}

impl NamespaceQueue {
    pub(crate) fn enter(&self, waiting: Waiting) {
        let mut queue = self.waiting.lock();
        queue.push(waiting);
    }

    pub(crate) fn take(&self) -> Vec<Waiting> {
        std::mem::take(&mut self.waiting.lock())
    }
}
