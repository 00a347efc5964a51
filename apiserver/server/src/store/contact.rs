//! How fast the store answers, and whether its quorum answers at all.
//!
//! Time limits are given for a fast store and grow with its measured answers, so distance and slow disks need no setting.

use super::StoreClient;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// An answer counts for one to two times this long.
const WINDOW: Duration = Duration::from_secs(15);
/// With answers this slow, time limits are twice as long.
const SLOW: Duration = Duration::from_secs(1);
/// Slower answers count as this, so that a failure is still noticed.
const SLOWEST: Duration = Duration::from_secs(2);
/// An idle server asks the store this often.
const CHECK: Duration = Duration::from_secs(1);
/// The store is lost after this time without an answer. That is longer than a failover and an election together.
const LOSS: Duration = Duration::from_secs(8);
/// Pause after the store has refused a check.
const RETRY: Duration = Duration::from_millis(200);

pub(crate) struct Contact {
    measured: Mutex<Measured>,
    is_lost: watch::Sender<bool>,
}

struct Measured {
    window_began: Instant,
    /// The slowest answers of this window and of the one before.
    slowest: [Duration; 2],
    confirmed_at: Instant,
}

impl Contact {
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

    /// The time limit for something that a fast store does within `base`: up to three times as much.
    pub(crate) fn patience(&self, base: Duration) -> Duration {
        let [now, before] = self.measured().slowest;
        base + base.mul_f64(now.max(before).div_duration_f64(SLOW))
    }

    /// How long a copy of the store's data is served without news from the store.
    pub(crate) fn time_to_loss(&self) -> Duration {
        self.patience(LOSS)
    }

    pub(crate) fn is_lost(&self) -> bool {
        *self.is_lost.borrow()
    }

    /// The value of [`Contact::is_lost`] and its changes.
    pub(crate) fn losses(&self) -> watch::Receiver<bool> {
        self.is_lost.subscribe()
    }

    /// A member has answered a call in this time.
    pub(super) fn answered(&self, took: Duration) {
        let mut measured = self.measured();
        if measured.window_began.elapsed() >= WINDOW {
            measured.window_began = Instant::now();
            measured.slowest = [Duration::ZERO, measured.slowest[0]];
        }
        measured.slowest[0] = measured.slowest[0].max(took.min(SLOWEST));
    }

    /// The quorum has confirmed a read or a write.
    pub(super) fn confirmed(&self) {
        self.measured().confirmed_at = Instant::now();
        if self.is_lost() && self.is_lost.send_replace(false) {
            tracing::info!("the store answers again");
        }
    }

    fn measured(&self) -> MutexGuard<'_, Measured> {
        self.measured.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Notices the loss of the store also while no client asks for anything. Runs until dropped.
pub(crate) async fn keep_contact(store: &StoreClient) {
    let contact = store.contact();
    loop {
        let confirmed_at = contact.measured().confirmed_at;
        if confirmed_at.elapsed() < CHECK {
            sleep_until(confirmed_at + CHECK).await;
            continue;
        }
        let mut answer = std::pin::pin!(async {
            while store.current_revision().await.is_err() {
                sleep(RETRY).await;
            }
        });
        let patience = contact.time_to_loss();
        if timeout(patience, &mut answer).await.is_ok() {
            continue;
        }
        if contact.measured().confirmed_at == confirmed_at {
            tracing::warn!(waited = ?patience, "failed to reach a quorum of the store; ending all watches");
            contact.is_lost.send_replace(true);
            answer.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Contact, Duration, WINDOW};

    #[tokio::test(start_paused = true)]
    async fn time_limits_grow_with_slow_answers_up_to_a_bound_and_shrink_again() {
        let (contact, base) = (Contact::new(), Duration::from_secs(4));
        assert_eq!(contact.patience(base), base);
        contact.answered(Duration::from_millis(500));
        contact.answered(Duration::ZERO);
        assert_eq!(contact.patience(base), Duration::from_secs(6));
        contact.answered(Duration::from_secs(60));
        for expected in [base * 3, base] {
            tokio::time::advance(WINDOW).await;
            contact.answered(Duration::ZERO);
            assert_eq!(contact.patience(base), expected);
        }
    }
}
