//! Tracks whether an informer keeps up with the API server.

use super::error::Error;
use crate::degraded::Degraded;
use parking_lot::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// An outage counts as persistent after this time, which is longer than a restart of an API server.
const PERSISTENT_THRESHOLD: Duration = Duration::from_secs(15);
/// A resumed watch produces no event, so a watch is considered recovered after this long without a failure.
/// This is several times the maximum backoff.
const RECOVERY_PERIOD: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Progress {
    /// The plural name of the resource.
    pub(super) resource: String,
    /// The number of refreshes that have been requested.
    pub(super) wanted: watch::Sender<u64>,
    /// The number of the last refresh that has completed.
    pub(super) done: watch::Sender<u64>,
    /// Whether nothing acts on the cache until the next refresh.
    pub(super) is_standby: AtomicBool,
    outage: Mutex<Option<Outage>>,
}

#[derive(Clone, Copy)]
struct Outage {
    first: Instant,
    last: Instant,
}

impl Outage {
    fn is_persistent(self) -> bool {
        self.last - self.first >= PERSISTENT_THRESHOLD
    }
}

impl Progress {
    pub(super) fn new(resource: &str) -> Self {
        Self {
            resource: resource.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn degraded(&self) -> Option<Degraded> {
        if *self.done.borrow() < *self.wanted.borrow() {
            return Some(Degraded::NotListed(self.resource.clone()));
        }
        let is_failing = self.outage().is_some_and(Outage::is_persistent);
        is_failing.then(|| Degraded::NotWatching(self.resource.clone()))
    }

    pub(super) fn succeeded(&self) {
        if self.outage().is_some_and(Outage::is_persistent) {
            tracing::info!(resource = self.resource, "resumed the watch of a resource");
        }
        *self.outage.lock() = None;
    }

    /// Records a failed list or watch, and warns once for each persistent outage.
    pub(super) fn failed(&self, error: &Error) {
        let before = self.outage();
        let last = Instant::now();
        let first = before.map_or(last, |outage| outage.first);
        let outage = Outage { first, last };
        *self.outage.lock() = Some(outage);
        let resource = &self.resource;
        let error = error.to_string();
        if outage.is_persistent() && !before.is_some_and(Outage::is_persistent) {
            tracing::warn!(
                resource,
                error,
                "failed to list or watch a resource; its cache is stale"
            );
        } else {
            tracing::debug!(resource, error, "a list or watch was interrupted; retrying");
        }
    }

    fn outage(&self) -> Option<Outage> {
        let outage = *self.outage.lock();
        outage.filter(|outage| outage.last.elapsed() < RECOVERY_PERIOD)
    }
}
