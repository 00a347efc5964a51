//! Leases never expire early, and nothing is attached to an expired lease.
//!
//! Source: etcd's promise that a lease lives at least as long as the time to live reported to its holder
//! (<https://etcd.io/docs/v3.6/learning/api/#lease-api>).
//! A grant or renewal is processed after the call, so the full time counts from the call.

use super::linearizability::{Cause, Causes};
use crate::history::{Answer, Operation, Outcome, Request};
use crate::outcome::Violation;
use crate::revision_history::RevisionHistory;
use std::collections::BTreeMap;
use std::time::Duration;

/// What is known about a lease.
#[derive(Default)]
struct Promise {
    /// The lease may not expire before this time.
    until: Duration,
    /// The operation that promised this.
    by: String,
    /// The first call that revoked the lease.
    revoke_called: Option<Duration>,
    /// The revision at which it ended, if that was seen.
    ended: Option<i64>,
}

/// # Errors
/// The first lease that ended early, or that was used after its end.
pub fn check(
    operations: &[Operation],
    revision_history: &RevisionHistory,
    causes: &Causes,
) -> Result<(), Violation> {
    let mut leases: BTreeMap<i64, Promise> = BTreeMap::new();
    for operation in operations {
        if let Request::Revoke(id) = &operation.request
            && !matches!(operation.outcome, Outcome::Refused(_))
        {
            let lease = leases.entry(*id).or_default();
            let first = lease
                .revoke_called
                .map_or(operation.called, |at| at.min(operation.called));
            lease.revoke_called = Some(first);
        }
    }
    // In the order in which the promises became known, so that each end is compared with the
    // promises before it.
    for (revision, cause) in causes {
        let Cause::LeaseEnd(id) = cause else { continue };
        let seen = revision_history.pages[revision].seen;
        let lease = leases.entry(*id).or_default();
        lease.ended = Some(*revision);
        if lease.revoke_called.is_some_and(|called| called <= seen) {
            continue;
        }
        for operation in operations {
            let ttl = match (&operation.request, &operation.outcome) {
                (
                    Request::Grant(grant),
                    Outcome::Answered {
                        answer: Answer::Granted(ttl),
                        ..
                    },
                ) if grant.id == *id => *ttl,
                (
                    Request::KeepAlive(renewed),
                    Outcome::Answered {
                        answer: Answer::Renewed(ttl),
                        ..
                    },
                ) if renewed == id => *ttl,
                _ => continue,
            };
            let until = operation.called + Duration::from_secs(u64::try_from(ttl).unwrap_or(0));
            if ttl > 0 && until > lease.until {
                lease.until = until;
                lease.by = format!(
                    "{:?} at {} ({:?} to {:?})",
                    operation.request, operation.member, operation.called, operation.returned
                );
            }
        }
        if seen < lease.until {
            return Err(Violation::safety(
                "a lease lives as long as its holder was promised",
                format!(
                    "lease {id} had ended at {seen:?} (revision {revision}), but was promised until {:?} by {}",
                    lease.until, lease.by
                ),
            ));
        }
    }
    attached_after_the_end(operations, &leases)
}

fn attached_after_the_end(
    operations: &[Operation],
    leases: &BTreeMap<i64, Promise>,
) -> Result<(), Violation> {
    for operation in operations {
        if let (Request::Put(put), Outcome::Answered { revision, .. }) =
            (&operation.request, &operation.outcome)
            && let Some(ended) = leases.get(&put.lease).and_then(|lease| lease.ended)
            && *revision > ended
        {
            return Err(Violation::safety(
                "nothing is attached to a lease that has ended",
                format!("lease {} ended at revision {ended}: {operation:?}", put.lease),
            ));
        }
    }
    Ok(())
}
