//! A lease doesn't age while the store has no quorum, because nobody can renew it then.
//!
//! Source: etcd's leader steps down without a quorum, and no lease ends until there is another one
//! (`Demote` and `Promote` in `server/lease/lessor.go`).

use crate::fault_kind::FaultKind;
use crate::history::{Answer, Operation, Outcome, Request};
use crate::incident::Incident;
use crate::outcome::Violation;
use crate::patience::patience;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a leader may take to notice that it has no quorum.
fn notice() -> Duration {
    patience(Duration::from_secs(3), 1)
}

/// A time to live that leaves a holder enough time to reconnect after an outage.
pub(crate) fn lock_ttl() -> Duration {
    notice() + Duration::from_secs(5)
}

/// # Errors
/// The first lease that its holder found missing before it had had its time with a quorum.
pub(crate) fn check_outages(operations: &[Operation], incidents: &[Incident]) -> Result<(), Violation> {
    // The call and the time to live of each lease's last grant or renewal.
    // No holder renews after a revocation.
    let mut promises: BTreeMap<i64, (Duration, Duration)> = BTreeMap::new();
    for operation in operations {
        let Outcome::Answered { answer, .. } = &operation.outcome else {
            continue;
        };
        let (id, ttl) = match (&operation.request, answer) {
            (Request::Grant(grant), Answer::Granted(ttl)) => (grant.id, *ttl),
            (Request::KeepAlive(id), Answer::Renewed(ttl)) => (*id, *ttl),
            _ => continue,
        };
        if ttl > 0 {
            promises.insert(id, (operation.called, Duration::from_secs(ttl.cast_unsigned())));
        } else if let Some(&(renewed, ttl)) = promises.get(&id)
            && let Some(missed) = operation.returned
        {
            let outage = time_without_quorum(incidents, renewed, missed);
            if missed < renewed + ttl + outage {
                return Err(Violation::safety(
                    "a lease doesn't age without a quorum",
                    format!(
                        "lease {id} was renewed for {ttl:?} at {renewed:?} and gone at {missed:?}, although there \
                         was no quorum for more than {outage:?}"
                    ),
                ));
            }
        }
    }
    Ok(())
}

/// For how long between `from` and `to` every member must have known that there was no quorum.
fn time_without_quorum(incidents: &[Incident], from: Duration, to: Duration) -> Duration {
    let outages = incidents
        .iter()
        .filter(|incident| incident.kind == FaultKind::LoseQuorum);
    let overlaps = outages.map(|outage| {
        let ended = outage.ended.unwrap_or(to).min(to);
        ended.saturating_sub(from.max(outage.began + notice()))
    });
    overlaps.sum()
}
