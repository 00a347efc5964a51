//! Decides when a watch writes, so that one write to a connection carries much.
//!
//! A write to a connection costs about as much for one small event as for a hundred. With a thousand nodes, writing each
//! change of an EndpointSlice to each node would take all CPU time. So a watch that allows it pauses after it has
//! written. A single change is still sent at once.

use crate::call::Call;
use jiff::Timestamp;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;
use support::Random;
use tokio::sync::mpsc;

/// With the value `true`, this header allows pauses.
const HEADER: &str = "trireme-pace";
/// The pause for each watcher of an event. So all watchers of a resource cause at most about 400 writes a second, until
/// the longest pause is reached.
const FOR_EACH_WATCHER: Duration = Duration::from_millis(3);
/// Fewer watchers cause no pause.
const MIN_WATCHERS: u32 = 16;
/// The default `minSyncPeriod` of kube-proxy, which delays its changes as long.
const LONGEST: Duration = Duration::from_secs(1);

pub(super) const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// A watch gets no bookmark sooner than this.
const FIRST_BOOKMARK: Duration = Duration::from_secs(15);

/// Returns the time until a watch's first bookmark. A node has a watch for each ConfigMap, Secret and peer of its pods,
/// so all watches of a user get their bookmarks in the same second of each minute.
pub(super) fn until_first_bookmark(user: &str, now: Timestamp) -> Duration {
    let mut hasher = DefaultHasher::new();
    user.hash(&mut hasher);
    let earliest = now.as_nanosecond().unsigned_abs() + FIRST_BOOKMARK.as_nanos();
    let interval = BOOKMARK_INTERVAL.as_nanos();
    let wait = interval - (earliest + u128::from(hasher.finish())) % interval;
    FIRST_BOOKMARK + Duration::from_nanos(wait.try_into().unwrap_or_default())
}

pub(super) struct Pace {
    is_allowed: bool,
    /// The largest number of watchers of any event since the last pause.
    audience: usize,
}

impl Pace {
    pub(super) fn of(call: &Call) -> Self {
        Self {
            is_allowed: call.header(HEADER) == "true",
            audience: 0,
        }
    }

    pub(super) fn sent(&mut self, audience: usize) {
        self.audience = self.audience.max(audience);
    }

    /// Returns the pause after the events that have been sent. It varies, so that the watches don't write together.
    pub(super) fn take_pause(&mut self, random: &Random) -> Option<Duration> {
        let watchers = u32::try_from(std::mem::take(&mut self.audience)).unwrap_or(u32::MAX);
        let longest = (FOR_EACH_WATCHER * watchers).min(LONGEST);
        (self.is_allowed && watchers >= MIN_WATCHERS).then(|| random.jitter(longest.mul_f64(0.8), 0.25))
    }
}

/// Sleeps for `pause`, but ends early if events pile up. A watch whose queue is full would be dropped.
pub(super) async fn rest<T>(pause: Duration, queue: &mpsc::Receiver<T>) {
    const LOOKS: u32 = 3;
    for _ in 0..LOOKS {
        tokio::time::sleep(pause / LOOKS).await;
        if queue.len() > queue.max_capacity() / 4 {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Pace, Random, Timestamp, mpsc, rest, until_first_bookmark};

    fn pause(is_allowed: bool, audience: usize) -> Option<u128> {
        let (mut pace, random) = (
            Pace {
                is_allowed,
                audience: 0,
            },
            Random::seeded(1),
        );
        pace.sent(audience);
        pace.sent(1);
        let pause = pace.take_pause(&random);
        assert_eq!(pace.take_pause(&random), None, "a quiet watch sends at once");
        pause.map(|pause| pause.as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_early_when_the_queue_fills() {
        for (events, seconds) in [(2, 3), (3, 1)] {
            let (sender, queue) = mpsc::channel(8);
            (0..events).for_each(|event| sender.try_send(event).unwrap());
            let began = tokio::time::Instant::now();
            rest(Duration::from_secs(3), &queue).await;
            assert_eq!(began.elapsed().as_secs(), seconds);
        }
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

    #[test]
    fn the_pause_grows_with_the_watchers_up_to_a_second() {
        assert_eq!([pause(true, 15), pause(false, 5000)], [None, None]);
        assert!(matches!(pause(true, 100), Some(240..=300)));
        assert!(matches!(pause(true, 5000), Some(800..=1000)));
    }
}
