//! Decides when a key enters the work queue of a controller.
//!
//! Invariants:
//! - Keys from a list, and keys that changed while this process didn't lead, wait in a backlog.
//!   Most of them need no write, so changes that the leader sees go first. The backlog is worked
//!   off from its newest key to its oldest.
//! - The backlog doesn't starve: while it has keys, the queue isn't empty and regularly gets one of them,
//!   from each namespace in turn. A namespace that has used up its workers is passed over.
//! - A delayed key is never postponed by further changes.

use super::Urgency;
use super::backlog::{Backlog, Rank};
use super::write_rate::WriteRate;
use crate::object::Key;
use futures::FutureExt as _;
use kubeclient::{Processing, Queue};
use parking_lot::Mutex;
use std::sync::Arc;

/// A busy queue gets a key of the backlog each time that this many keys have been taken.
const BACKLOG_INTERVAL: u64 = 4;
/// How many of its latest keys a backlog keeps when it is rebuilt. The leader may not have got to them.
pub(super) const RECENT_KEYS: usize = 512;

/// Where a change comes from.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    /// A list showed the object at this resourceVersion.
    List(u64),
    Watch,
}

pub(super) struct Intake {
    pub(super) queue: Queue<Key>,
    writes: Arc<WriteRate>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_leading: bool,
    backlog: Backlog,
    watched: u64,
    taken: u64,
}

/// Keys enter the queue until this guard is dropped.
pub(super) struct Leading<'a>(&'a Intake);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.0.state.lock().is_leading = false;
    }
}

impl Intake {
    pub(super) fn new(queue: Queue<Key>, writes: Arc<WriteRate>) -> Self {
        Self {
            queue,
            writes,
            state: Mutex::default(),
        }
    }

    pub(super) fn lead(&self) -> Leading<'_> {
        let mut state = self.state.lock();
        state.is_leading = true;
        self.refill(&mut state);
        Leading(self)
    }

    pub(super) fn add(&self, key: Key, urgency: Urgency, origin: Origin) {
        let mut state = self.state.lock();
        let rank = match origin {
            Origin::List(version) => Rank::Listed { version },
            Origin::Watch if state.is_leading => {
                state.backlog.remove(&key);
                drop(state);
                return match urgency {
                    Urgency::Later => self.queue.add_after(key, self.writes.long_delay()),
                    Urgency::Soon => self.queue.add_after(key, self.writes.delay()),
                    _ => self.queue.add(key),
                };
            }
            Origin::Watch => {
                state.watched += 1;
                Rank::Watched {
                    number: state.watched,
                }
            }
        };
        state.backlog.insert(key, rank);
        self.refill(&mut state);
    }

    /// Waits for the next key; see [`Queue::next`].
    pub(super) async fn next(&self) -> Option<Processing<Key>> {
        let work = self.queue.next().await?;
        let mut state = self.state.lock();
        state.taken += 1;
        if state.taken.is_multiple_of(BACKLOG_INTERVAL)
            && let Some(key) = state.backlog.pop_in_turn()
        {
            self.queue.add(key);
        }
        self.refill(&mut state);
        Some(work)
    }

    /// The number of keys that wait for this process to lead.
    pub(super) fn standby_keys(&self) -> usize {
        let state = self.state.lock();
        if state.is_leading {
            return 0;
        }
        state.backlog.len() + self.queue.len()
    }

    /// Drops the older keys of the backlog and the obsolete ones of the queue.
    /// The caches must be replayed afterwards.
    pub(super) fn shed_keys(&self, is_obsolete: impl Fn(&Key) -> bool) {
        self.state.lock().backlog.keep_highest(RECENT_KEYS);
        // `is_obsolete` runs without the queue's lock, because controllers add keys while they
        // hold their own.
        let mut keys = Vec::new();
        let ready = std::iter::from_fn(|| self.queue.next().now_or_never().flatten());
        for work in ready.take(self.queue.len()) {
            keys.push(work.key().clone());
            work.succeeded();
        }
        for key in keys.into_iter().filter(|key| !is_obsolete(key)) {
            self.queue.add(key);
        }
        // The process may have begun to lead.
        self.refill(&mut self.state.lock());
    }

    fn refill(&self, state: &mut State) {
        // A key that is being processed doesn't become ready, so one may not be enough.
        while state.is_leading
            && self.queue.is_starved()
            && let Some(key) = state
                .backlog
                .pop_highest(|namespace| !self.queue.has_ready_in(namespace))
        {
            self.queue.add(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Intake, Key, Origin, Queue, Urgency, WriteRate};
    use std::sync::Arc;
    use std::time::Duration;
    use support::Random;
    use tokio::time::{Instant, sleep};

    const SECOND: Duration = Duration::from_secs(1);

    fn intake(listed: u64) -> Intake {
        let intake = Intake::new(
            Queue::new(2, |key: &Key| &key.namespace, SECOND, SECOND, Random::seeded(1)),
            Arc::new(WriteRate::new()),
        );
        for version in 0..listed {
            intake.add(
                Key::cluster(&version.to_string()),
                Urgency::Now,
                Origin::List(version),
            );
        }
        intake
    }

    async fn take(intake: &Intake) -> String {
        let work = intake.next().await.unwrap();
        let name = work.key().name.clone();
        work.succeeded();
        name
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_begins_with_the_latest_changes() {
        let intake = intake(5000);
        intake.add(Key::cluster("leaderless"), Urgency::Now, Origin::Watch);
        let _leading = intake.lead();
        intake.add(Key::cluster("new"), Urgency::Now, Origin::Watch);
        for expected in ["leaderless", "new", "4999", "4998"] {
            assert_eq!(take(&intake).await, expected);
        }
        for _ in 0..4998 {
            take(&intake).await;
        }
        assert!(intake.queue.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn only_obsolete_keys_are_shed_from_the_queue() {
        let intake = intake(0);
        for name in ["first", "gone", "last"] {
            intake.queue.add(Key::cluster(name));
        }
        intake.shed_keys(|key| key.name == "gone");
        assert_eq!(intake.standby_keys(), 2);
        let _leading = intake.lead();
        assert_eq!(intake.standby_keys(), 0);
        assert_eq!([take(&intake).await, take(&intake).await], ["first", "last"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_that_is_never_empty_works_off_its_backlog() {
        let intake = intake(10);
        let _leading = intake.lead();
        let mut listed = 0;
        for number in 0..100 {
            intake.add(
                Key::cluster(&format!("new-{number}")),
                Urgency::Now,
                Origin::Watch,
            );
            listed += usize::from(!take(&intake).await.starts_with("new"));
        }
        assert_eq!(listed, 10);
    }

    #[tokio::test(start_paused = true)]
    async fn progress_waits_only_under_load_and_for_a_bounded_time() {
        let intake = intake(0);
        let _leading = intake.lead();
        let add = |urgency| intake.add(Key::cluster("web"), urgency, Origin::Watch);
        for (writes, urgency, wait) in [
            (0, Urgency::Soon, Duration::ZERO),
            (1000, Urgency::Soon, SECOND),
            (0, Urgency::Later, Duration::ZERO),
            (1000, Urgency::Later, 3 * SECOND),
            (1000, Urgency::Now, Duration::ZERO),
            (0, Urgency::Soon, Duration::ZERO),
        ] {
            sleep(3 * SECOND).await;
            (0..writes).for_each(|_| intake.writes.count());
            let began = Instant::now();
            for _ in 0..30 {
                add(urgency);
                sleep(wait / 50).await;
            }
            take(&intake).await;
            assert_eq!((began.elapsed(), intake.queue.len()), (wait, 0));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_key_waits_neither_for_the_backlog_nor_for_the_workers_of_another_namespace() {
        for is_stuck in [false, true] {
            let intake = intake(5000);
            intake.add(Key::new("other", "old"), Urgency::Now, Origin::List(0));
            let _leading = intake.lead();
            let mut held = Vec::new();
            for taken in 0.. {
                let work = tokio::time::timeout(SECOND, intake.next())
                    .await
                    .unwrap()
                    .unwrap();
                assert!(taken < 10);
                match work.key().name.as_str() {
                    "old" => break,
                    _ if is_stuck => held.push(work),
                    _ => work.succeeded(),
                }
            }
        }
    }
}
