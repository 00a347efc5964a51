//! Decides when a key enters the work queue of a controller.
//!
//! Invariants:
//! - Keys from a list, and keys that changed while this process didn't lead, wait in a backlog. Most of them need no
//!   write, so changes that the leader sees go first. The backlog is worked off from its newest key to its oldest.
//! - The backlog doesn't starve: while it has keys, the queue isn't empty and regularly gets one of them.
//! - A delayed key is never postponed by further changes.

use super::Urgency;
use super::write_rate::WriteRate;
use crate::object::Key;
use kubeclient::{Processing, Queue};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A busy queue gets a key of the backlog each time that this many keys have been taken.
const BACKLOG_INTERVAL: u64 = 4;

/// Where a change comes from.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    /// A list showed the object at this resourceVersion.
    List(u64),
    Watch,
}

/// The place of a key in the backlog. The highest goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Listed { version: u64 },
    Watched { number: u64 },
}

pub(super) struct Intake {
    pub(super) queue: Queue<Key>,
    writes: Arc<WriteRate>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_leading: bool,
    ranks: BTreeMap<Key, Rank>,
    backlog: BTreeSet<(Rank, Key)>,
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
                state.remove(&key);
                drop(state);
                return match urgency {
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
        if state.ranks.get(&key).is_none_or(|earlier| *earlier < rank) {
            state.remove(&key);
            state.ranks.insert(key.clone(), rank);
            state.backlog.insert((rank, key));
        }
        self.refill(&mut state);
    }

    /// Waits for the next key; see [`Queue::next`].
    pub(super) async fn next(&self) -> Option<Processing<Key>> {
        let work = self.queue.next().await?;
        let mut state = self.state.lock();
        state.taken += 1;
        if state.taken.is_multiple_of(BACKLOG_INTERVAL)
            && let Some(key) = state.pop()
        {
            self.queue.add(key);
        }
        self.refill(&mut state);
        Some(work)
    }

    fn refill(&self, state: &mut State) {
        // A key that is being processed doesn't become ready, so one may not be enough.
        while state.is_leading
            && self.queue.is_empty()
            && let Some(key) = state.pop()
        {
            self.queue.add(key);
        }
    }
}

impl State {
    fn remove(&mut self, key: &Key) {
        if let Some((key, rank)) = self.ranks.remove_entry(key) {
            self.backlog.remove(&(rank, key));
        }
    }

    fn pop(&mut self) -> Option<Key> {
        let (_, key) = self.backlog.pop_last()?;
        self.ranks.remove(&key);
        Some(key)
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
            Queue::new(SECOND, SECOND, Random::seeded(1)),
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
    async fn progress_waits_only_under_load_and_at_most_a_second() {
        let intake = intake(0);
        let _leading = intake.lead();
        let add = |urgency| intake.add(Key::cluster("web"), urgency, Origin::Watch);
        for (writes, urgency, wait) in [
            (0, Urgency::Soon, Duration::ZERO),
            (1000, Urgency::Soon, SECOND),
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
}
