//! Tracks the store's latency, and whether its quorum is reachable.
//!
//! Timeouts are defined for a fast store and grow with the measured latency, so distant members and slow
//! disks need no configuration.

use super::StoreClient;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The length of a window in which the highest latency is recorded.
/// The current and the previous window are used.
const WINDOW: Duration = Duration::from_secs(15);
/// At this latency, timeouts are doubled.
const DOUBLING_LATENCY: Duration = Duration::from_secs(1);
/// Latency samples are capped at this value, so that timeouts stay short enough to detect a failure.
const MAX_LATENCY: Duration = Duration::from_secs(2);
/// How often an idle server checks that the store is reachable.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The store counts as lost after this time without a response.
/// That is longer than a failover and an election together.
const LOSS_TIMEOUT: Duration = Duration::from_secs(8);
/// The delay after a failed check.
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(crate) struct Connectivity {
    measured: Mutex<Measured>,
    is_lost: watch::Sender<bool>,
}

struct Measured {
    window_began: Instant,
    /// The highest latencies of this window and of the previous one.
    slowest: [Duration; 2],
    confirmed_at: Instant,
}

impl Connectivity {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            measured: Mutex::new(Measured {
                window_began: now,
                slowest: [Duration::ZERO; 2],
                confirmed_at: now,
            }),
            is_lost: watch::Sender::new(false),
        }
    }

    /// Scales a timeout by the store's recent latency, to at most three times `base`.
    pub(crate) fn scaled_timeout(&self, base: Duration) -> Duration {
        let [now, before] = self.measured.lock().slowest;
        base + base.mul_f64(now.max(before).div_duration_f64(DOUBLING_LATENCY))
    }

    /// How long cached data is still served while the store doesn't respond.
    pub(crate) fn time_to_loss(&self) -> Duration {
        self.scaled_timeout(LOSS_TIMEOUT)
    }

    pub(crate) fn is_lost(&self) -> bool {
        *self.is_lost.borrow()
    }

    /// Subscribes to changes of [`Connectivity::is_lost`].
    pub(crate) fn losses(&self) -> watch::Receiver<bool> {
        self.is_lost.subscribe()
    }

    /// Records the latency of a successful call.
    pub(super) fn record_latency(&self, took: Duration) {
        let mut measured = self.measured.lock();
        if measured.window_began.elapsed() >= WINDOW {
            measured.window_began = Instant::now();
            measured.slowest = [Duration::ZERO, measured.slowest[0]];
        }
        measured.slowest[0] = measured.slowest[0].max(took.min(MAX_LATENCY));
    }

    /// Records that the quorum has confirmed a read or a write.
    pub(super) fn confirmed(&self) {
        self.measured.lock().confirmed_at = Instant::now();
        if self.is_lost() && self.is_lost.send_replace(false) {
            tracing::info!("the store is reachable again");
        }
    }
}

/// Probes the store while the server is idle, to detect its loss without client requests. Runs until dropped.
pub(crate) async fn monitor_connectivity(store: &StoreClient) {
    let connectivity = store.connectivity();
    loop {
        let confirmed_at = connectivity.measured.lock().confirmed_at;
        if confirmed_at.elapsed() < CHECK_INTERVAL {
            sleep_until(confirmed_at + CHECK_INTERVAL).await;
            continue;
        }
        let mut probe = std::pin::pin!(async {
            while store.current_revision().await.is_err() {
                sleep(RETRY_DELAY).await;
            }
        });
        let time_limit = connectivity.time_to_loss();
        if timeout(time_limit, &mut probe).await.is_ok() {
            continue;
        }
        if connectivity.measured.lock().confirmed_at == confirmed_at {
            tracing::warn!(waited = ?time_limit, "failed to reach a quorum of the store; ending all watches");
            connectivity.is_lost.send_replace(true);
            probe.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Connectivity, Duration, WINDOW};

    #[tokio::test(start_paused = true)]
    async fn time_limits_grow_with_slow_answers_up_to_a_bound_and_shrink_again() {
        let connectivity = Connectivity::new();
        let base = Duration::from_secs(4);
        assert_eq!(connectivity.scaled_timeout(base), base);
        connectivity.record_latency(Duration::from_millis(500));
        connectivity.record_latency(Duration::ZERO);
        assert_eq!(connectivity.scaled_timeout(base), Duration::from_secs(6));
        connectivity.record_latency(Duration::from_secs(60));
        for expected in [base * 3, base] {
            tokio::time::advance(WINDOW).await;
            connectivity.record_latency(Duration::ZERO);
            assert_eq!(connectivity.scaled_timeout(base), expected);
        }
    }
}
