//! Tracks the time that a request waits for others. The service level indicator leaves that time out
//! (`apiserver/pkg/endpoints/request/webhook_duration.go`, 1.36).

use std::cell::Cell;
use std::time::Duration;

tokio::task_local! {
    static CURRENT: Cell<Delays>;
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Delays {
    /// The time in queues and in mutating webhooks, which follow each other.
    sequential: Duration,
    /// The time of the slowest validating webhook, because these run concurrently.
    concurrent: Duration,
    /// Whether the server rejected or ended the request to protect itself.
    pub was_terminated: bool,
}

impl Delays {
    pub(super) fn total(self) -> Duration {
        self.sequential + self.concurrent
    }
}

/// Runs a request, and also returns what it has reported to the functions of this module.
pub(crate) async fn track<T>(request: impl Future<Output = T>) -> (T, Delays) {
    let tracked = async { (request.await, CURRENT.with(Cell::get)) };
    CURRENT.scope(Cell::default(), tracked).await
}

pub(crate) fn queued(time: Duration) {
    change(|delays| delays.sequential += time);
}

pub(crate) fn mutating_webhook(time: Duration) {
    change(|delays| delays.sequential += time);
}

pub(crate) fn validating_webhook(time: Duration) {
    change(|delays| delays.concurrent = delays.concurrent.max(time));
}

pub(crate) fn terminated() {
    change(|delays| delays.was_terminated = true);
}

fn change(change: impl FnOnce(&mut Delays)) {
    // The server's own writes belong to no request.
    let _untracked = CURRENT.try_with(|current| {
        let mut delays = current.get();
        change(&mut delays);
        current.set(delays);
    });
}
