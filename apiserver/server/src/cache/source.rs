//! Decides when a watch cache becomes stale and when it recovers.
//!
//! A cache becomes stale when the store's quorum hasn't responded for some time, or when the cache's own
//! store watch has made no progress for equally long. A stale cache keeps its contents and history, so
//! clients can resume their watches afterwards without listing again.

use super::WatchCache;
use crate::store::Connectivity;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The time since which the reflector has made no progress. `None` while its watch works.
pub(super) struct Source(watch::Sender<Option<Instant>>);

impl Source {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    pub(super) fn progressed(&self) {
        self.0.send_if_modified(|since| since.take().is_some());
    }

    pub(super) fn failed(&self) {
        self.0
            .send_modify(|since| *since = since.or_else(|| Some(Instant::now())));
    }

    /// Restarts the timer after which the cache becomes stale, because a page of a new list has arrived.
    pub(super) fn page_listed(&self) {
        self.0.send_replace(Some(Instant::now()));
    }

    /// Marks `cache` as stale or as recovered, and calls `changed` each time. Runs until dropped.
    pub(super) async fn track_staleness(
        &self,
        cache: &WatchCache,
        connectivity: &Connectivity,
        changed: impl Fn(bool),
    ) {
        let mut progress = self.0.subscribe();
        let mut losses = connectivity.losses();
        loop {
            let deadline = progress
                .borrow_and_update()
                .map(|since| since + connectivity.time_to_loss());
            let is_overdue = deadline.is_some_and(|at| cache.is_stale() || at <= Instant::now());
            // A cache that was never filled can't be stale.
            let is_stale = (*losses.borrow_and_update() || is_overdue) && cache.revision() > 0;
            if is_stale != cache.is_stale() {
                if is_stale && !connectivity.is_lost() {
                    tracing::warn!(prefix = %cache.prefix, "failed to watch the store; ending the watches of clients");
                }
                cache.set_stale(is_stale);
                changed(is_stale);
            }
            // `changed` can't fail, because the senders outlive this function.
            tokio::select! {
                biased;
                _ = progress.changed() => {}
                _ = losses.changed() => {}
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() && !is_overdue => {}
            }
        }
    }
}
