//! Compares this server's clock with the time on which most members of the store agree.
//!
//! A server with a wrong clock refuses good tokens and certificates, and its controllers start CronJobs and delete
//! objects at the wrong time. That is worse than a dead server, so it leaves the work to the others:
//!
//! - The scheduler and the controllers in its process hand over, if another candidate's clock is right.
//! - If its machine has a member of the store, it also stops being ready. That can only hit a minority of such
//!   servers. Others stay ready, because the clocks of an external store may be wrong together.

use jiff::{SignedDuration, Timestamp};
use std::sync::atomic::{AtomicU32, Ordering};
use support::Env;
use tokio::sync::watch;

/// Certificates that others issue are commonly backdated by this much.
const MAX_OFFSET: SignedDuration = SignedDuration::from_mins(5);
/// After a leap of its own clock, a member reports a wrong time until it has probed the others again.
const CONFIRMATIONS: u32 = 3;

pub(crate) struct ClockCheck {
    env: Env,
    /// How many comparisons in a row have failed.
    failures: AtomicU32,
    is_outvoted: watch::Sender<bool>,
}

/// What a member of the store has said about the time.
pub(crate) struct Reading {
    pub agreed: Timestamp,
    /// This server's time when it asked.
    pub asked: Timestamp,
    /// Whether this machine's clock is among those that the store has compared.
    pub has_own_member: bool,
}

impl ClockCheck {
    pub(crate) fn new(env: Env) -> Self {
        Self {
            env,
            failures: AtomicU32::new(0),
            is_outvoted: watch::Sender::new(false),
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.env.clock.now()
    }

    /// Takes a new reading. It is `None` if the members don't agree, or don't tell, as etcd doesn't.
    pub(crate) fn compare(&self, reading: Option<Reading>) {
        let differing = reading.filter(|reading| {
            support::clock_offset(reading.agreed, reading.asked, self.now()).abs() > MAX_OFFSET
        });
        let before = self.failures.load(Ordering::Relaxed);
        let failures = differing.as_ref().map_or(0, |_| CONFIRMATIONS.min(before + 1));
        self.failures.store(failures, Ordering::Relaxed);
        let confirmed = differing.filter(|_| failures == CONFIRMATIONS);
        match (&confirmed, before == CONFIRMATIONS) {
            (Some(reading), false) => tracing::warn!(
                own = %self.now(),
                members = %reading.agreed,
                "this machine's clock differs from that of most store members"
            ),
            (None, true) => {
                tracing::info!("this machine's clock no longer differs from that of most store members")
            }
            _ => {}
        }
        if let Some(process) = &self.env.machine_faults {
            process.set_wrong_clock(confirmed.is_some());
        }
        let is_outvoted = confirmed.is_some_and(|reading| reading.has_own_member);
        self.is_outvoted
            .send_if_modified(|known| std::mem::replace(known, is_outvoted) != is_outvoted);
    }

    /// Whether clients are better served by the other servers.
    pub(crate) fn is_outvoted(&self) -> bool {
        *self.is_outvoted.borrow()
    }

    /// Follows [`Self::is_outvoted`].
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.is_outvoted.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns, after each reading, whether the process hands over and whether the server stops being ready.
    fn verdicts<const N: usize>(minutes: [Option<i64>; N], has_own_member: bool) -> [(bool, bool); N] {
        let mut env = Env::production();
        let process = std::sync::Arc::clone(env.machine_faults.get_or_insert_default());
        let check = ClockCheck::new(env);
        minutes.map(|minutes| {
            let asked = check.now();
            check.compare(minutes.map(|minutes| Reading {
                agreed: asked + SignedDuration::from_mins(minutes),
                asked,
                has_own_member,
            }));
            (process.has_wrong_clock(), check.is_outvoted())
        })
    }

    #[test]
    fn a_clock_is_wrong_only_while_a_large_difference_lasts() {
        let readings = [60, 60, 4, -60, -60, -60, -60].map(Some);
        let expected = [false, false, false, false, false, true, true];
        assert_eq!(verdicts(readings, true), expected.map(|wrong| (wrong, wrong)));
        let ended = verdicts([Some(60), Some(60), Some(60), None], true);
        assert_eq!(ended[2..], [(true, true), (false, false)]);
    }

    #[test]
    fn the_clocks_of_an_external_store_never_take_the_api_away() {
        assert_eq!(verdicts([Some(60); 3], false)[2], (true, false));
    }
}
