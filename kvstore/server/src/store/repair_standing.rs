//! What a member lacks, as its clients learn it.

use super::Store;
use crate::applied_state;
use crate::snapshot_room::Lack;
use parking_lot::Mutex;
use proto::raftpb::LogId;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// A leader repeats its offer much sooner. Without offers, the member may be getting entries instead.
const LACK_LIFETIME: Duration = Duration::from_secs(30);
const WITHOUT_DATA: &str =
    "the member has given up its old data to make room for a snapshot, and is catching up";

#[derive(Default)]
pub struct RepairStanding {
    /// Why the last snapshot was refused, and when.
    lack: Mutex<Option<(Lack, Instant)>>,
    /// See [`kvstore_storage::RaftLog::awaited`].
    awaited: OnceLock<LogId>,
}

impl RepairStanding {
    pub fn set_awaited(&self, awaited: Option<LogId>) {
        if let Some(awaited) = awaited {
            self.awaited.get_or_init(|| awaited);
        }
    }

    /// Returns the previous value.
    pub fn set_lack(&self, lack: Option<Lack>) -> Option<Lack> {
        let before = self.lack();
        *self.lack.lock() = lack.map(|lack| (lack, Instant::now()));
        before
    }

    fn lack(&self) -> Option<Lack> {
        let (lack, at) = (*self.lack.lock())?;
        (at.elapsed() < LACK_LIFETIME).then_some(lack)
    }
}

impl Store {
    /// Whether this member has given up its data, and hasn't got it back. It must not serve clients then:
    /// keys would seem to be deleted, and authentication to be off.
    pub fn awaits_data(&self) -> bool {
        // A cluster that was recovered from this member has a later term, but may have lower indexes.
        self.repair.awaited.get().is_some_and(|awaited| {
            let term = || applied_state::read(&*self.view()).ok()?.log_id.map(|id| id.term);
            self.applied.get() < awaited.index && term() <= Some(awaited.term)
        })
    }

    /// What keeps this member from having the cluster's data, for `Status`.
    pub fn repair_problem(&self) -> Option<String> {
        let lack = self.repair.lack().map(|lack| lack.to_string());
        lack.or_else(|| self.awaits_data().then(|| WITHOUT_DATA.to_owned()))
    }
}
