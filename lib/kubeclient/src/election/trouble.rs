//! Why a leader that holds its lease isn't working. It writes this into the Lease, where every API server finds it.

use std::sync::Arc;
use std::time::Duration;

/// Longer than the timeout of a request, so that one slow webhook doesn't count.
const STUCK_AFTER: Duration = Duration::from_secs(90);

/// Asked before each write of the lease, with the time for which the leader has led.
pub(super) type Check = Arc<dyn Fn(Duration) -> Option<Trouble> + Send + Sync>;

/// What keeps a leader from working. It names a resource or a loop, never an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    #[error("the list of {0} is not complete")]
    NotListed(String),
    #[error("the watch of {0} keeps failing")]
    NotWatching(String),
    #[error("the {0} loop is stuck")]
    Stuck(&'static str),
}

impl Trouble {
    /// The trouble of a loop that has had work for this long without making progress.
    pub fn of_loop(name: &'static str, stalled_for: Duration) -> Option<Self> {
        (stalled_for >= STUCK_AFTER).then_some(Self::Stuck(name))
    }
}
