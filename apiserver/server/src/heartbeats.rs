//! Gathers the heartbeats of a large cluster into batches.
//!
//! A write that is alone pays for a sync of the disk and for waking several threads, which costs more than
//! the write itself. Thousands of nodes renew their Leases at scattered times, and none of them needs its
//! response within milliseconds. So frequent renewals wait for the end of a short window, and then pass
//! through the store together.

use apiserver_core::RequestInfo;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

const MIN_WINDOW: Duration = Duration::from_millis(50);
/// A renewal of the shortest Lease times out after 250 ms.
const MAX_WINDOW: Duration = Duration::from_millis(200);
/// A window lasts as long as this many renewals took in the previous one. Larger batches save little more.
const BATCH: u32 = 25;
/// Renewals wait only if the previous window had at least this many.
const BUSY: u32 = 4;

#[derive(Default)]
pub(crate) struct Heartbeats(Mutex<Option<Window>>);

struct Window {
    length: Duration,
    end: Instant,
    renewals: u32,
    gathers: bool,
}

impl Heartbeats {
    /// Waits for at most [`MAX_WINDOW`] if the request renews a node's Lease.
    pub(crate) async fn gather(&self, info: &RequestInfo) {
        let is_renewal = info.resource == "leases"
            && info.namespace == "kube-node-lease"
            && matches!(info.verb.as_str(), "update" | "patch");
        if is_renewal && let Some(end) = self.arrive(Instant::now()) {
            tokio::time::sleep_until(end).await;
        }
    }

    /// Counts a renewal, and returns until when it waits.
    fn arrive(&self, now: Instant) -> Option<Instant> {
        let mut current = self.0.lock();
        let ended = current.take_if(|window| window.end <= now);
        let window = current.get_or_insert_with(|| {
            let busy = ended.filter(|ended| ended.renewals >= BUSY && now < ended.end + ended.length);
            let length = busy.as_ref().map(|busy| busy.length * BATCH / busy.renewals);
            let length = length.unwrap_or(MAX_WINDOW).clamp(MIN_WINDOW, MAX_WINDOW);
            Window {
                length,
                end: now + length,
                renewals: 0,
                gathers: busy.is_some(),
            }
        });
        window.renewals = window.renewals.saturating_add(1);
        window.gathers.then_some(window.end)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Heartbeats, Instant, MAX_WINDOW, MIN_WINDOW};
    use std::collections::BTreeSet;

    /// The times at which the renewals of one second go on, each with how long it has waited.
    fn one_second(heartbeats: &Heartbeats, start: Instant, rate: u32) -> Vec<(Instant, Duration)> {
        let arrivals = (0..rate).map(|number| start + Duration::from_secs(1) * number / rate);
        let goes_on = |now| {
            let end = heartbeats.arrive(now).unwrap_or(now);
            (end, end - now)
        };
        arrivals.map(goes_on).collect()
    }

    #[tokio::test]
    async fn only_frequent_renewals_wait_for_each_other() {
        let heartbeats = Heartbeats::default();
        let start = Instant::now();
        let busy = one_second(&heartbeats, start, 500);
        assert!(busy.iter().all(|(_, waited)| *waited <= MIN_WINDOW));
        let batches: BTreeSet<Instant> = busy[100..].iter().map(|(end, _)| *end).collect();
        assert_eq!(batches.len(), 16);

        let moderate = one_second(&heartbeats, start + Duration::from_secs(2), 40);
        let waits = moderate.iter().map(|(_, waited)| *waited);
        assert_eq!(waits.max(), Some(MAX_WINDOW));

        let quiet = one_second(&heartbeats, start + Duration::from_secs(4), 10);
        assert!(quiet.iter().all(|(_, waited)| waited.is_zero()));
    }
}
