//! Checks the history after a world has ended. Each promise has a file that names its source.

mod leases;
mod linearizability;
mod watches;

use crate::chronicle::Chronicle;
use crate::history::{Operation, WatchSession};
use crate::outcome::Violation;

/// Checks a whole history. Returns its last revision.
///
/// # Errors
/// The first violation found.
pub fn judge(operations: &[Operation], sessions: &[WatchSession]) -> Result<i64, Violation> {
    let chronicle = Chronicle::of(sessions)?;
    let causes = linearizability::check(operations, &chronicle)?;
    leases::check(operations, &chronicle, &causes)?;
    watches::check(operations, sessions, &chronicle)?;
    Ok(chronicle.last())
}
