//! How long machines have been well, for the checks that allow time for a recovery.

use crate::topology::Machine;
use std::time::Duration;

/// The controllers' longest backoff. A backoff is about as long as the time for which the step has failed.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The health of a machine at one time.
pub(crate) struct Sample<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) at: Duration,
    pub(crate) well_since: Duration,
    /// How long a step may take.
    pub(crate) limit: Duration,
}
