//! openraft's log storage, on top of our Raft log.

use super::convert::{entry_in, entry_out, log_id_in, log_id_out, vote_in, vote_out};
use super::log_cache::LogCache;
use super::sync_queue::SyncQueue;
use super::types::{CommandBytes, TypeConfig};
use crate::lessor;
use bytes::Bytes;
use futures::stream::{self, Stream};
use kvstore_core::MemberId;
use kvstore_storage::RaftLog;
use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::{Mutex, MutexGuard};
use prometheus::IntGauge;
use prost::Message as _;
use proto::raftpb::LeaderId;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use support::{Bug, InjectedBug};

/// The maximum size of the entries in a replication message; a single entry may exceed it.
/// Messages are small, so that a slow link still shows progress regularly.
const MAX_READ_BYTES: usize = 256 << 10;
/// The same for the entries that are read at once to be applied.
const APPLY_READ_BYTES: usize = 4 << 20;

/// The log as openraft uses it.
#[derive(Clone)]
pub struct LogStore {
    member: MemberId,
    log: RaftLog,
    recent: Arc<Mutex<LogCache>>,
    syncs: SyncQueue,
    /// Bytes of entries written so far.
    written: IntGauge,
    injected_bug: InjectedBug,
}

impl LogStore {
    pub fn new(member: MemberId, log: RaftLog, syncs: SyncQueue, written: IntGauge) -> Self {
        Self {
            member,
            log,
            recent: Arc::default(),
            syncs,
            written,
            injected_bug: InjectedBug::NONE,
        }
    }

    /// Enables a deliberate bug, with which a simulation test proves that it can detect such a bug.
    pub fn with_injected_bug(mut self, injected_bug: InjectedBug) -> Self {
        self.injected_bug = injected_bug;
        self
    }

    /// Replaces the blank entry with which this member begins its own term; see [`lessor::opening`].
    fn open_own_term(&self, mut entry: EntryOf<TypeConfig>) -> EntryOf<TypeConfig> {
        if matches!(entry.payload, EntryPayload::Blank) {
            let term = log_id_out(&entry.log_id).term;
            let node = self.member.0;
            if self.log.vote().and_then(|vote| vote.leader) == Some(LeaderId { term, node }) {
                entry.payload = EntryPayload::Normal(CommandBytes(lessor::opening(term)));
            }
        }
        entry
    }

    fn recent(&self) -> MutexGuard<'_, LogCache> {
        self.recent.lock()
    }

    fn remember(&self, entries: Vec<EntryOf<TypeConfig>>) {
        let mut recent = self.recent();
        for entry in entries {
            recent.push(entry);
        }
    }

    fn read(&self, start: u64, end: u64, max_bytes: usize) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        if let Some(found) = self.recent().read(start, end, max_bytes) {
            return Ok(found);
        }
        let entries = self.log.read(start, end, max_bytes)?;
        Ok(entries.into_iter().map(entry_in).collect())
    }
}

fn without_command(mut entry: EntryOf<TypeConfig>) -> EntryOf<TypeConfig> {
    if let EntryPayload::Normal(command) = &mut entry.payload {
        command.0 = Bytes::new();
    }
    entry
}

/// Reads the commands of consecutive committed entries, page by page.
pub struct Commands<'a> {
    log: &'a LogStore,
    page: std::vec::IntoIter<EntryOf<TypeConfig>>,
}

impl<'a> Commands<'a> {
    pub fn new(log: &'a LogStore) -> Self {
        Self {
            log,
            page: Vec::new().into_iter(),
        }
    }

    /// Returns `entry` with its command. At least `following` committed entries come after it.
    pub fn complete(
        &mut self,
        entry: EntryOf<TypeConfig>,
        following: usize,
    ) -> Result<EntryOf<TypeConfig>, io::Error> {
        if !matches!(&entry.payload, EntryPayload::Normal(command) if command.0.is_empty()) {
            return Ok(entry);
        }
        let is_wanted = |stored: &EntryOf<TypeConfig>| stored.log_id == entry.log_id;
        if let Some(stored) = self.page.find(is_wanted) {
            return Ok(stored);
        }
        let index = entry.log_id.index;
        let end = index + 1 + following as u64;
        self.page = self.log.read(index, end, APPLY_READ_BYTES)?.into_iter();
        let lost = || io::Error::other(format!("the log lacks the committed entry {index}"));
        self.page.find(is_wanted).ok_or_else(lost)
    }
}

/// The first index of `range`, and the one after its last.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX)
    }

    /// Lists the entries to apply, without their commands. openraft keeps all of them in memory until they are
    /// applied, and a member that is far behind may have gigabytes. [`Commands`] reads each when its turn comes.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<EntryOf<TypeConfig>, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (mut next, end) = bounds(&range);
        let mut listed = Vec::new();
        while next < end {
            if !listed.is_empty() {
                tokio::task::yield_now().await;
            }
            let page = self.read(next, end, APPLY_READ_BYTES);
            let last = page.as_ref().ok().and_then(|page| page.last());
            next = last.map_or(end, |last| last.log_id.index + 1);
            match page {
                Ok(page) => listed.extend(page.into_iter().map(without_command).map(Ok)),
                Err(error) => listed.push(Err(error)),
            }
        }
        stream::iter(listed)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        if self.injected_bug.is(Bug::FixedTransferDeadline) {
            return self.read(start, end, MAX_READ_BYTES * 16);
        }
        self.read(start, end, MAX_READ_BYTES)
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<TypeConfig>>, io::Error> {
        Ok(self.log.vote().map(|vote| vote_in(Some(vote))))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let purged = self.log.purged();
        let last = self.log.last().or(purged);
        Ok(LogState {
            last_purged_log_id: purged.map(log_id_in),
            last_log_id: last.map(log_id_in),
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<TypeConfig>) -> Result<(), io::Error> {
        if self.injected_bug.is(Bug::VoteNotPersisted) {
            return Ok(());
        }
        let vote = vote_out(vote);
        // If the vote is for the same leader, only its `committed` flag changes.
        // That needs no sync, and is stored with the next entry.
        let has_won = self.log.vote().is_some_and(|before| before.leader == vote.leader);
        self.log.set_vote(vote)?;
        if has_won {
            return Ok(());
        }
        // Raft responds once this returns. A member that forgot its vote could vote twice in one term.
        self.syncs.wait().await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<TypeConfig>>) -> Result<(), io::Error> {
        self.log.set_committed(committed.as_ref().map(log_id_out));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogIdOf<TypeConfig>>, io::Error> {
        Ok(self.log.committed().map(log_id_in))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = EntryOf<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries
            .into_iter()
            .map(|entry| self.open_own_term(entry))
            .collect();
        let encoded = entries.iter().map(entry_out).inspect(|entry| {
            let bytes = i64::try_from(entry.encoded_len()).unwrap_or(i64::MAX);
            self.written.add(bytes);
        });
        self.log.append(encoded)?;
        self.remember(entries);
        if self.injected_bug.is(Bug::AckBeforeSync) {
            callback.io_completed(Ok(()));
            return Ok(());
        }
        // The callback lets the entries count towards a quorum, so it has to wait for the sync.
        self.syncs.push(callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> Result<(), io::Error> {
        self.recent().truncate_after(last.as_ref().map(|id| id.index));
        Ok(self.log.truncate_after(last.as_ref().map(log_id_out))?)
    }

    async fn purge(&mut self, id: LogIdOf<TypeConfig>) -> Result<(), io::Error> {
        self.recent().purge(id.index);
        Ok(self.log.purge(log_id_out(&id))?)
    }
}
