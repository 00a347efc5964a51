//! Empties the log and the state of a member that needs their room for a snapshot.
//!
//! The member then has the data of a new one, but it keeps what it has promised to Raft. Its vote stays.
//! It may have acknowledged entries, so it must never help a candidate that lacks them. In their place, the
//! log records a later entry that is committed. A candidate that has this one has all that matter.

use super::RaftLog;
use crate::error::StorageError;
use proto::raftpb::LogId;

impl RaftLog {
    /// The committed entry that this member lacked when it last gave up its data.
    /// It must not vote for a candidate without that entry, including itself.
    pub fn awaited(&self) -> Option<LogId> {
        self.lock_index().awaited
    }

    /// Whether the entry `committed` can stand in for everything in this log.
    pub fn is_superseded_by(&self, committed: LogId) -> bool {
        let index = self.lock_index();
        let last = index.last.or(index.purged).unwrap_or_default();
        // With that term in the vote, a cluster that is recovered from this member continues beyond the entry.
        let voted = index.vote.and_then(|vote| vote.leader).unwrap_or_default();
        last.index < committed.index && (last.term..=voted.term).contains(&committed.term)
    }

    /// Removes all entries and the whole state, if they are [superseded](RaftLog::is_superseded_by) by
    /// `committed`. Returns whether they were. Nothing else may use the engine meanwhile.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn give_up_data(self, committed: LogId) -> Result<bool, StorageError> {
        if !self.is_superseded_by(committed) {
            return Ok(false);
        }
        // The log goes first. After a crash, a start continues an empty log after the state's last entry,
        // but it would refuse a log that begins after an empty state.
        self.index()?.restart(committed);
        self.sync()?;
        // The files go from oldest to newest, so that the remaining numbers have no gap.
        let spare = self.disk().spare.take();
        let emptied = self.index()?.remove_files(0, false);
        for number in spare.into_iter().chain(emptied) {
            self.checked("remove a Raft log file", self.shared.files.remove(number))?;
        }
        let engine = &self.shared.engine;
        engine.clear_stage()?;
        engine.promote_stage()?;
        engine.clear_stage()?;
        Ok(true)
    }
}
