//! What a member says is wrong with itself, in `Status` and in its health checks.
//! Clients that know several members take it as the advice to use another one.

use crate::stall::Stall;
use crate::store::Store;

#[derive(Debug, thiserror::Error)]
pub enum OwnFault {
    #[error("{0}")]
    Stalled(Stall),
    #[error("its disk has no space or no inodes left, and the other members go on without it")]
    Outgrown,
}

impl OwnFault {
    /// A full disk comes first, because it also stalls the writes that wait for space.
    pub fn of(store: &Store) -> Option<Self> {
        if store.budget.is_outgrown() {
            return Some(Self::Outgrown);
        }
        store.stalls.current().map(Self::Stalled)
    }
}
