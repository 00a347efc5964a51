//! A lease that nobody renews ends on time. An outage adds only its own length and a grace period.
//!
//! Source: the section on leases in `docs/failures.md`. etcd promises no such bound, as each of its leaders
//! gives every lease its whole time again.
//!
//! Writes under the lease show how long it has lived in a working store, without a guess at what a fault does.

use crate::history::{Answer, Operation, Outcome, Request};
use crate::incident::Incident;
use crate::outcome::Violation;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The store has worked between two writes if both succeeded within this time.
const STEADY: Duration = Duration::from_secs(1);
/// How much of a lease's age a leader may take along when it goes.
const LOST_WITH_A_LEADER: Duration = Duration::from_millis(2_500);
/// The grace period, and a second to begin the lease and to revoke it.
const TOLERANCE: Duration = Duration::from_secs(4);

/// What the writes under a lease have shown so far.
struct Life {
    ttl: Duration,
    /// For how long the lease has existed in a working store.
    age: Duration,
    elections: u32,
    last: Option<Write>,
}

#[derive(Clone, Copy)]
struct Write {
    called: Duration,
    returned: Duration,
    term: u64,
}

/// # Errors
/// The first lease that took a write after it had to be gone.
pub(crate) fn check_lifetimes(operations: &[Operation], incidents: &[Incident]) -> Result<(), Violation> {
    let renewed: BTreeSet<i64> = operations
        .iter()
        .filter_map(|operation| match operation.request {
            Request::KeepAlive(id) => Some(id),
            _ => None,
        })
        .collect();
    let mut lives: BTreeMap<i64, Life> = BTreeMap::new();
    for operation in operations {
        let (Outcome::Answered { answer, .. }, Some(returned)) = (&operation.outcome, operation.returned)
        else {
            continue;
        };
        match (&operation.request, answer) {
            (Request::Grant(grant), Answer::Granted(ttl)) if !renewed.contains(&grant.id) => {
                lives.insert(grant.id, Life::new(Duration::from_secs(ttl.cast_unsigned())));
            }
            (Request::Put(put), Answer::Put(response)) => {
                let Some(life) = lives.get_mut(&put.lease) else {
                    continue;
                };
                let write = Write {
                    called: operation.called,
                    returned,
                    term: response.header.unwrap_or_default().raft_term,
                };
                life.record(write, incidents);
                if life.age > life.ttl + LOST_WITH_A_LEADER * life.elections + TOLERANCE {
                    return Err(Violation::safety(
                        "a lease that nobody renews ends on time",
                        format!(
                            "lease {} of {:?} still existed at {:?}, after {:?} in a working store and {} elections",
                            put.lease, life.ttl, operation.called, life.age, life.elections
                        ),
                    ));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

impl Life {
    fn new(ttl: Duration) -> Self {
        Self {
            ttl,
            age: Duration::ZERO,
            elections: 0,
            last: None,
        }
    }

    fn record(&mut self, write: Write, incidents: &[Incident]) {
        let Some(before) = self.last.replace(write) else {
            return;
        };
        // A leader whose clock is slow or stands still can't know how much time passes.
        let mut clock_faults = incidents
            .iter()
            .filter(|incident| incident.kind.is_about_clocks());
        if write.term != before.term {
            self.elections += 1;
        } else if write.returned - before.called <= STEADY
            && clock_faults.all(|fault| fault.leaves_alone(before.called, write.returned))
        {
            self.age += write.called.saturating_sub(before.called);
        }
    }
}
