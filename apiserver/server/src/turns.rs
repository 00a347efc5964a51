//! Limits how many diagnoses or searches of the history run at once, so that nobody keeps the others waiting.
//!
//! Every user may ask for those. A party has one turn at a time, and operators never wait for tenants.

use crate::access::may_get;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::ApiError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Whoever may get this path is an operator.
pub(crate) const STORE_PATH: &str = "/console/api/store";
const IN_LANE: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    Tenants,
    Operators,
    /// For operators' questions about the cluster alone, which are short.
    Cluster,
}

pub(crate) struct Turns {
    max_per_party: usize,
    lanes: [Arc<Semaphore>; 3],
    parties: Mutex<BTreeMap<(Lane, String), Arc<Semaphore>>>,
}

impl Lane {
    pub(crate) async fn for_user(state: &State, user: &UserInfo) -> Result<Self, ApiError> {
        Ok(if may_get(state, user, STORE_PATH).await? {
            Self::Operators
        } else {
            Self::Tenants
        })
    }
}

impl Turns {
    /// `max_per_party` is how many requests of one party may run or wait.
    pub(crate) fn new(max_per_party: usize) -> Self {
        Self {
            max_per_party,
            lanes: [IN_LANE; 3].map(Semaphore::new).map(Arc::new),
            parties: Mutex::default(),
        }
    }

    /// Waits for a turn. Returns `None` if the party has too many requests.
    pub(crate) async fn take(&self, lane: Lane, user: &UserInfo) -> Option<[OwnedSemaphorePermit; 2]> {
        let own = {
            let mut parties = self.parties.lock();
            parties.retain(|_, own| Arc::strong_count(own) > 1);
            let own = parties
                .entry((lane, user.party().to_owned()))
                .or_insert_with(|| Arc::new(Semaphore::new(1)));
            (Arc::strong_count(own) <= self.max_per_party).then(|| Arc::clone(own))?
        };
        let lane = Arc::clone(&self.lanes[lane as usize]);
        Some([own.acquire_owned().await.ok()?, lane.acquire_owned().await.ok()?])
    }
}

#[cfg(test)]
mod tests {
    use super::{Lane, Turns, UserInfo};
    use futures::FutureExt as _;

    #[tokio::test(start_paused = true)]
    async fn a_namespace_gets_one_turn_and_tenants_never_block_operators() {
        let turns = Turns::new(8);
        let mut held = Vec::new();
        for (lane, user, runs) in [
            (Lane::Tenants, "system:serviceaccount:a:one", true),
            (Lane::Tenants, "system:serviceaccount:a:two", false),
            (Lane::Tenants, "system:serviceaccount:b:one", true),
            (Lane::Tenants, "carol", false),
            (Lane::Operators, "admin", true),
        ] {
            let asking = UserInfo {
                username: user.to_owned(),
                ..UserInfo::default()
            };
            let turn = turns.take(lane, &asking).now_or_never().flatten();
            assert_eq!(turn.is_some(), runs, "{user}");
            held.push(turn);
        }
    }
}
