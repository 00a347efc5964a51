//! Decides when a watch writes, so that one write to a connection carries much.
//!
//! A write to a connection costs about as much for one small event as for a hundred. With a thousand nodes,
//! writing each change of an EndpointSlice to each node would take all CPU time. So a watch that allows it
//! pauses after it has written. A single change is still sent at once.

use crate::call::Call;
use jiff::Timestamp;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;
use support::Random;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// With the value `true`, this header allows pauses.
const HEADER: &str = "trireme-pace";
/// The pause for each watcher of an event. So all watchers of a resource cause at most about 400 writes a
/// second, until the longest pause is reached.
const PAUSE_PER_WATCHER: Duration = Duration::from_millis(3);
/// Fewer watchers cause no pause.
const MIN_WATCHERS: u32 = 16;
/// The default `minSyncPeriod` of kube-proxy, which delays its changes as long.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A pause ends late if the server is overloaded. The next one grows by its own length for each such delay,
/// so that requests still get CPU time.
const OVERLOAD_THRESHOLD: Duration = Duration::from_millis(20);
const MAX_GROWTH: f64 = 3.0;

const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// A watch gets no bookmark sooner than this.
const MIN_BOOKMARK_DELAY: Duration = Duration::from_secs(15);

/// Returns the time between a watch's bookmarks. A node has many watches of single objects, which rarely need
/// one to resume. Our clients take five minutes of silence for a broken watch.
pub(super) fn bookmark_interval(is_node: bool, is_of_one_object: bool) -> Duration {
    BOOKMARK_INTERVAL * if is_node && is_of_one_object { 3 } else { 1 }
}

/// Returns the time until a watch's first bookmark. A node has a watch for each ConfigMap, Secret and peer of
/// its pods, so all watches of a user get their bookmarks in the same second of a minute.
pub(super) fn until_first_bookmark(user: &str, now: Timestamp) -> Duration {
    let mut hasher = DefaultHasher::new();
    user.hash(&mut hasher);
    let earliest = now.as_nanosecond().unsigned_abs() + MIN_BOOKMARK_DELAY.as_nanos();
    let interval = BOOKMARK_INTERVAL.as_nanos();
    let wait = interval - (earliest + u128::from(hasher.finish())) % interval;
    MIN_BOOKMARK_DELAY + Duration::from_nanos(wait.try_into().unwrap_or_default())
}

#[derive(Default)]
pub(super) struct Pace {
    is_allowed: bool,
    /// A view has routes or the peers of NetworkPolicies, which must not get later under load.
    is_view: bool,
    paused_until: Option<Instant>,
    /// The largest number of watchers of any event since the last pause.
    audience: usize,
    /// How late the last pause has ended.
    delay: Duration,
}

impl Pace {
    pub(super) fn for_call(call: &Call, is_view: bool) -> Self {
        Self {
            is_allowed: call.header(HEADER) == "true",
            is_view,
            ..Self::default()
        }
    }

    pub(super) fn sent(&mut self, audience: usize) {
        self.audience = self.audience.max(audience);
    }

    /// Begins a pause if the sent events call for one. It varies, so that the watches don't write together.
    pub(super) fn begin_pause(&mut self, random: &Random) {
        let watchers = u32::try_from(std::mem::take(&mut self.audience)).unwrap_or(u32::MAX);
        let growth = std::mem::take(&mut self.delay)
            .div_duration_f64(OVERLOAD_THRESHOLD)
            .floor();
        let growth = if self.is_view { 0.0 } else { growth.min(MAX_GROWTH) };
        if self.is_allowed && watchers >= MIN_WATCHERS {
            let longest = (PAUSE_PER_WATCHER * watchers)
                .min(MAX_PAUSE)
                .mul_f64(1.0 + growth);
            self.paused_until = Some(Instant::now() + random.jitter(longest.mul_f64(0.8), 0.25));
        }
    }

    /// Waits for the end of the pause, unless events pile up. A watch whose queue is full would be dropped.
    pub(super) async fn throttle<T>(&mut self, queue: &mpsc::Receiver<T>) {
        while let Some(until) = self.paused_until.filter(|until| *until > Instant::now())
            && queue.len() <= queue.max_capacity() / 4
        {
            tokio::time::sleep_until(until.min(Instant::now() + MAX_PAUSE / 3)).await;
            self.delay = until.elapsed();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Pace, Random, Timestamp, mpsc, until_first_bookmark};

    /// Returns how many milliseconds a watch with `queued` events rests after it has written.
    async fn pause(audience: usize, delay_ms: u64, queued: usize, is_view: bool) -> u128 {
        let mut writer = Pace {
            is_allowed: true,
            is_view,
            ..Pace::default()
        };
        let (sender, queue) = mpsc::channel(8);
        (0..queued).for_each(|event| sender.try_send(event).unwrap());
        writer.delay = Duration::from_millis(delay_ms);
        writer.sent(audience);
        writer.sent(1);
        writer.begin_pause(&Random::seeded(1));
        let began = Instant::now();
        writer.throttle(&queue).await;
        // Without further events, there is no further pause.
        writer.begin_pause(&Random::seeded(1));
        writer.throttle(&queue).await;
        began.elapsed().as_millis()
    }

    #[test]
    fn the_bookmarks_of_one_user_come_together() {
        let due = |user, millisecond: u64| {
            let now = Timestamp::from_millisecond(millisecond.try_into().unwrap()).unwrap();
            let wait = until_first_bookmark(user, now);
            assert!((15..=75).contains(&wait.as_secs()));
            (Duration::from_millis(millisecond) + wait).as_nanos() % 60_000_000_000
        };
        assert_eq!(
            [due("a", 7), due("a", 41_999), due("a", 1 << 40)],
            [due("a", 0); 3]
        );
        assert_ne!(due("a", 0), due("b", 0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_grows_with_the_watchers_and_the_load_unless_events_pile_up() {
        assert_eq!(
            [pause(15, 900, 0, false).await, pause(5000, 0, 3, false).await],
            [0, 0]
        );
        std::assert_matches!(pause(100, 0, 2, false).await, 240..=300);
        std::assert_matches!(pause(5000, 19, 0, false).await, 800..=1000);
        std::assert_matches!(pause(5000, 900, 0, false).await, 3200..=4000);
        std::assert_matches!(pause(5000, 900, 0, true).await, 800..=1000);
    }
}
