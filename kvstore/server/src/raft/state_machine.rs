//! openraft's state machine, on top of the store.

use super::convert::{entry_out, log_id_in, log_id_out, stored_membership_in, stored_membership_out};
use super::log_store::{Commands, LogStore};
use super::sync_queue::HANG_POLL_INTERVAL;
use super::types::TypeConfig;
use crate::applied_state;
use crate::received_state::ReceivedState;
use crate::store::{Committed, Store};
use futures::{Stream, StreamExt as _};
use kvstore_core::may_take_long;
use kvstore_storage::{StorageError, SyncStyle};
use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{OptionalSend, StoredMembership};
use proto::raftpb;
use std::io;
use std::sync::Arc;
use support::Bug;

/// The maximum number of entries in a batch: enough to share the cost of a write, few enough to respond soon.
const MAX_BATCH: usize = 512;
/// A batch also ends at this size, because its entries are in memory together.
const MAX_BATCH_BYTES: usize = 4 << 20;

/// Batches of at least this many bytes are applied on a blocking thread.
const SHORT: usize = 1 << 20;

/// Applies committed entries to a [`Store`].
#[derive(Clone)]
pub struct StateMachine {
    store: Arc<Store>,
    log: LogStore,
}

impl StateMachine {
    pub fn new(store: Arc<Store>, log: LogStore) -> Self {
        Self { store, log }
    }

    /// Describes the current state as a snapshot. No copy is made: the log keeps the applied entries until
    /// the state is durable.
    fn snapshot(&self) -> Result<SnapshotOf<TypeConfig, SnapshotData>, StorageError> {
        let applied = applied_state::read(&*self.store.view())?;
        Ok(SnapshotOf::<TypeConfig, SnapshotData> {
            meta: SnapshotMetaOf::<TypeConfig> {
                last_log_id: applied.log_id.map(log_id_in),
                last_membership: stored_membership_in(applied.membership),
            },
            snapshot: SnapshotData::Here(Arc::clone(&self.store)),
        })
    }

    /// Applies `batch`. If that may take long, it runs on a blocking thread, so that Raft and the
    /// connections aren't delayed.
    async fn apply_batch(&self, batch: &mut Batch) -> Result<(), io::Error> {
        let batch = std::mem::take(batch);
        let engine = self.store.engine();
        // A simulated engine can't block the thread that it shares with all hosts.
        while engine.sync_style() != SyncStyle::Thread && engine.is_stalled() {
            tokio::time::sleep(HANG_POLL_INTERVAL).await;
        }
        let is_short = !batch.may_take_long && batch.bytes < SHORT && !engine.is_stalled();
        if is_short || engine.sync_style() != SyncStyle::Thread {
            return self.apply_now(batch.entries);
        }
        let this = self.clone();
        let applied = tokio::task::spawn_blocking(move || this.apply_now(batch.entries));
        applied.await.map_err(io::Error::other)?
    }

    fn apply_now(&self, batch: Vec<Entry>) -> Result<(), io::Error> {
        let mut responders = Vec::with_capacity(batch.len());
        let mut entries = Vec::with_capacity(batch.len());
        for (id, entry, responder) in batch {
            let number = match &entry {
                Committed::Command(command) => command.id,
                _ => 0,
            };
            entries.push((id, entry));
            responders.push((responder, number));
        }
        // Responses follow the write. They need no sync of the state, because a quorum's logs have the
        // entries.
        let mut responders = responders.into_iter();
        Ok(self.store.apply(entries, |reply| match responders.next() {
            Some((Some(responder), _)) => responder.send(reply),
            Some((None, number)) if number != 0 => self.store.awaited.applied(number, reply),
            _ => {}
        })?)
    }
}

type Entry = (raftpb::LogId, Committed, Option<ApplyResponder<TypeConfig>>);

/// Committed entries that are applied together.
#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    bytes: usize,
    may_take_long: bool,
}

/// The data of a snapshot.
pub enum SnapshotData {
    /// This member's own state. It isn't copied in advance, but is read while the snapshot is being sent.
    Here(Arc<Store>),
    /// A state that came from the leader.
    Received(ReceivedState),
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        self.store.retention.grown.notify_one();
        Ok(self.snapshot()?)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>), io::Error> {
        let applied = applied_state::read(&*self.store.view()).map_err(StorageError::from)?;
        Ok((
            applied.log_id.map(log_id_in),
            stored_membership_in(applied.membership),
        ))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Batch::default();
        let mut commands = Commands::new(&self.log);
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let entry = commands.complete(entry, entries.size_hint().0)?;
            let log_id = entry.log_id;
            let committed = match entry_out(&entry).payload {
                Some(raftpb::entry::Payload::Command(bytes)) => {
                    batch.bytes += bytes.len();
                    let committed = Committed::command(log_id_out(&log_id), bytes);
                    match &committed {
                        Committed::Command(command) => batch.may_take_long |= may_take_long(command),
                        _ if self.store.has_bug(Bug::UndecodableCommand) => {
                            return Err(io::Error::other("failed to decode a command"));
                        }
                        _ => {}
                    }
                    committed
                }
                Some(raftpb::entry::Payload::Membership(_)) => {
                    let openraft::EntryPayload::Membership(membership) = entry.payload else {
                        continue;
                    };
                    let stored = StoredMembership::new(Some(log_id), membership);
                    Committed::Membership(stored_membership_out(&stored))
                }
                _ => Committed::Blank,
            };
            batch.entries.push((log_id_out(&log_id), committed, responder));
            if batch.entries.len() == MAX_BATCH || batch.bytes >= MAX_BATCH_BYTES {
                self.apply_batch(&mut batch).await?;
            }
        }
        self.apply_batch(&mut batch).await
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        match snapshot {
            // openraft passes our own state back at a restart. It is already in place.
            SnapshotData::Here(_) => Ok(()),
            // The installation waits for a flush.
            SnapshotData::Received(state) if self.store.engine().sync_style() == SyncStyle::Thread => {
                let store = Arc::clone(&self.store);
                Ok(tokio::task::spawn_blocking(move || store.install(state)).await??)
            }
            SnapshotData::Received(state) => Ok(self.store.install(state)?),
        }
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotData>>, io::Error> {
        let snapshot = self.snapshot()?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}
