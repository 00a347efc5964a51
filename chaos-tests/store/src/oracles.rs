//! Checks the history after a world has ended. Each promise has a file that names its source.

mod leases;
mod lifetimes;
mod linearizability;
mod outages;
mod watches;

pub(crate) use lifetimes::check_lifetimes;
pub(crate) use outages::{check_outages, lock_ttl};

use crate::history::{Operation, WatchSession};
use crate::outcome::Violation;
use crate::revision_history::RevisionHistory;

/// Checks a whole history. Returns its last revision.
///
/// # Errors
/// The first violation found.
pub fn check_history(operations: &[Operation], sessions: &[WatchSession]) -> Result<i64, Violation> {
    let revision_history = RevisionHistory::from_sessions(sessions)?;
    let causes = linearizability::check(operations, &revision_history)?;
    leases::check(operations, &revision_history, &causes)?;
    watches::check(operations, sessions, &revision_history)?;
    Ok(revision_history.last())
}
