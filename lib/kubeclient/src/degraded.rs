//! Reasons why an elected leader can't do its work although it holds the lease. The leader writes the reason
//! into the Lease, from which API servers read it, and hands over if the reason lasts.

use std::sync::Arc;
use std::time::Duration;

/// A control loop is considered stuck after this long without progress.
/// This is longer than the request timeout, so one slow webhook call doesn't make a loop look stuck.
pub(crate) const STUCK_THRESHOLD: Duration = Duration::from_secs(90);

/// A health check of a candidate. Its argument is the time since it was elected, which is zero for a standby.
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
    #[error("all its threads are blocked")]
    Blocked,
    #[error("its machine's link loses packets")]
    LossyLink,
    #[error("its machine's clock differs from that of most store members")]
    WrongClock,
    #[error("its machine forwards no Services")]
    NoServiceProxy,
}

impl Degraded {
    /// Whether this is a lasting fault of the machine, from which the candidate can't recover by itself.
    pub(crate) fn is_of_machine(&self) -> bool {
        matches!(self, Self::LossyLink | Self::WrongClock | Self::NoServiceProxy)
    }

    /// Returns `Stuck` if a loop with pending work has made no progress for too long.
    pub fn for_stalled_loop(name: &'static str, stalled_for: Duration) -> Option<Self> {
        (stalled_for >= STUCK_THRESHOLD).then_some(Self::Stuck(name))
    }
}
