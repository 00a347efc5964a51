//! The reasons why a leader that holds its lease can't work. The leader writes them into the Lease, where API servers
//! read them.

use std::sync::Arc;
use std::time::Duration;

/// A loop counts as stuck after this time. It exceeds the request timeout, so that one slow webhook doesn't count.
const STUCK_AFTER: Duration = Duration::from_secs(90);

/// A health check that runs before each write of the lease. It gets the time since the election.
pub(crate) type Check = Arc<dyn Fn(Duration) -> Option<Degraded> + Send + Sync>;

/// The reason why a leader can't work. It names a resource or a loop, never an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Degraded {
    #[error("the list of {0} is not complete")]
    NotListed(String),
    #[error("the watch of {0} keeps failing")]
    NotWatching(String),
    #[error("the {0} loop is stuck")]
    Stuck(&'static str),
}

impl Degraded {
    /// Returns `Stuck` if a loop with pending work has made no progress for too long.
    pub fn for_stalled_loop(name: &'static str, stalled_for: Duration) -> Option<Self> {
        (stalled_for >= STUCK_AFTER).then_some(Self::Stuck(name))
    }
}
