//! Applies committed entries to the store, many in one write.

use super::Store;
use crate::applied_state;
use crate::lessor::LeaseChange;
use crate::reply::Reply;
use crate::watch::Published;
use bytes::Bytes;
use kvstore_core::{
    Applied, Command, Gate, KeyRange, Meta, Overlay, Rejection, Response, Revision, decode_command,
    may_take_long, write_added,
};
use kvstore_storage::StorageError;
use proto::etcdserverpb::CheckpointRequest;
use proto::raftpb::{self, LogId};
use support::Bug;
use tokio::time::Instant;

/// One committed log entry.
pub enum Committed {
    Command(Box<Command>),
    /// A command that no member can decode. It changes nothing.
    Rejected(Rejection),
    Membership(raftpb::StoredMembership),
    Blank,
}

impl Committed {
    /// Decodes the command of the entry `id`.
    pub fn command(id: LogId, bytes: Bytes) -> Self {
        match decode_command(bytes) {
            Ok(command) => Self::Command(Box::new(command)),
            Err(rejection) => {
                tracing::warn!(
                    index = id.index,
                    "failed to decode a committed command; all members reject it"
                );
                Self::Rejected(rejection)
            }
        }
    }
}

/// What the entries of one write have caused. Nobody may learn of it before the write.
#[derive(Default)]
struct Outcome {
    /// The last of the entries.
    last: Option<LogId>,
    replies: Vec<Reply>,
    published: Vec<Published>,
    /// The last entry's revision and keys, if its events were too large to keep.
    omitted: Option<(Revision, KeyRange)>,
    lease_changes: Vec<(LogId, LeaseChange)>,
    /// The revision of each compaction, and that of the one before it.
    compactions: Vec<(Revision, Revision)>,
    alarmed: bool,
    checkpoint: Option<CheckpointRequest>,
    /// The total that the store has ever added, including these entries.
    bytes_added: u64,
    /// The memory of the replies and the events.
    held_bytes: usize,
}

impl Store {
    /// Applies committed entries, and passes the reply to each to `respond`, in their order. By then, its
    /// changes are readable, and the watchers and the lessor have been notified.
    ///
    /// # Errors
    /// When the disk fails; the member must stop then.
    pub fn apply(
        &self,
        entries: Vec<(LogId, Committed)>,
        mut respond: impl FnMut(Reply),
    ) -> Result<(), StorageError> {
        let mut entries = entries.into_iter();
        while entries.len() > 0 {
            self.write_some(&mut entries)?.into_iter().for_each(&mut respond);
        }
        Ok(())
    }

    /// Applies as many of `entries` as fit into one write, and returns their replies.
    fn write_some(
        &self,
        entries: &mut impl Iterator<Item = (LogId, Committed)>,
    ) -> Result<Vec<Reply>, StorageError> {
        let begun = Instant::now();
        let mut gate = self.auth.gate();
        let mut draft = self.state.draft();
        let mut state = Overlay::on_draft(&mut draft, self.piece_bytes);
        let mut outcome = Outcome {
            bytes_added: self.maintenance.added(),
            ..Outcome::default()
        };
        for (id, entry) in entries {
            let reply = match entry {
                Committed::Command(command) => {
                    self.run(&mut gate, &mut state, (id, *command), &mut outcome)?
                }
                Committed::Rejected(rejection) => Err(rejection),
                Committed::Membership(membership) => {
                    let mut progress = applied_state::read(&state)?;
                    applied_state::record_removals(&mut state, progress.membership.as_ref(), &membership);
                    progress.membership = Some(membership);
                    if !self.injected_bug.is(Bug::AppliedIndexLost) {
                        applied_state::write(&mut state, &progress);
                    }
                    Ok(Response::Done)
                }
                Committed::Blank => {
                    outcome.lease_changes.push((id, LeaseChange::Unrecorded));
                    Ok(Response::Done)
                }
            };
            outcome.last = Some(id);
            outcome.replies.push(reply);
            let is_full = state.pending_bytes() + outcome.held_bytes > self.piece_bytes;
            // A checkpoint needs a view of exactly its state, and so do watchers that must read from disk.
            if is_full || outcome.checkpoint.is_some() || outcome.omitted.is_some() {
                break;
            }
        }
        self.record_progress(&mut state, &mut outcome)?;
        let batch = state.into_batch();
        let written = Instant::now();
        // Authentication is turned on before the write and off after it, so no request passes unchecked.
        self.auth.before(gate.state());
        draft.commit(&batch)?;
        self.auth.after(gate.state());
        self.metrics.state.committed(begun.elapsed(), written.elapsed());
        self.announce(outcome)
    }

    /// The applied index and the deadlines of leases are in the same write as the changes, so a crash neither
    /// skips nor repeats an entry.
    fn record_progress(&self, state: &mut Overlay<'_>, outcome: &mut Outcome) -> Result<(), StorageError> {
        let Some(last) = outcome.last else {
            return Ok(());
        };
        if !self.injected_bug.is(Bug::AppliedIndexLost) {
            applied_state::advance(state, last)?;
        }
        self.lessor
            .apply(std::mem::take(&mut outcome.lease_changes), last.index, state);
        write_added(state, outcome.bytes_added);
        Ok(())
    }

    fn run(
        &self,
        gate: &mut Gate,
        state: &mut Overlay<'_>,
        (id, mut command): (LogId, Command),
        outcome: &mut Outcome,
    ) -> Result<Reply, StorageError> {
        if let Some(txn) = command.txn.as_mut()
            && self.injected_bug.is(Bug::ConditionsIgnored)
        {
            txn.compare.clear();
        }
        let may_be_large = may_take_long(&command);
        if may_be_large {
            self.record_progress(state, outcome)?;
        }
        state.allow_pieces(may_be_large);
        let compacted = match command.compaction {
            Some(_) => Meta::read(state)?.compacted,
            None => Revision::NONE,
        };
        let started = Instant::now();
        let Applied {
            mut reply,
            revision,
            events,
            changes,
            reply_bytes,
        } = gate.apply(state, &command, self.responses.largest())?;
        self.auth.update_tokens(&command, &mut reply, id);
        self.metrics
            .state
            .applied(&command, &reply, &changes, started.elapsed());
        outcome
            .lease_changes
            .extend(LeaseChange::of(&command, &reply).map(|change| (id, change)));
        match &reply {
            Ok(Response::Compaction(_)) => {
                let at = command.compaction.map(|compaction| Revision(compaction.revision));
                outcome.compactions.extend(at.map(|at| (at, compacted)));
            }
            Ok(Response::Alarm(_)) => outcome.alarmed = true,
            Ok(Response::Done) => outcome.checkpoint = command.checkpoint,
            _ => {}
        }
        outcome.bytes_added += changes.stored_bytes;
        outcome.held_bytes += reply_bytes;
        outcome.omitted = changes.omitted.map(|keys| (revision, keys));
        if !events.is_empty() {
            let published = Published::new(revision, events);
            outcome.held_bytes += published.bytes;
            outcome.published.push(published);
        }
        Ok(reply)
    }

    /// Tells the rest of the member what has been written. Returns the replies.
    fn announce(&self, outcome: Outcome) -> Result<Vec<Reply>, StorageError> {
        let index = outcome.last.unwrap_or_default().index;
        self.maintenance.set_added(outcome.bytes_added);
        if let Some(checkpoint) = outcome.checkpoint {
            // Only this task applies entries, so the current view is exactly the state at the checkpoint.
            self.checkpoints.take(&self.state, index, checkpoint.definition);
        }
        // The order matters: a client that is notified of a write must be able to read it, and events must be
        // sent before the command is reported as applied.
        self.hub.publish(outcome.published);
        if let Some((revision, keys)) = outcome.omitted {
            self.hub.jump(revision, &keys);
        }
        if !outcome.compactions.is_empty() {
            self.maintenance.wanted.notify_one();
        }
        for (at, before) in outcome.compactions {
            self.maintenance.compaction(at, before);
        }
        if outcome.alarmed {
            self.alarms.update(&*self.view())?;
        }
        self.applied.advance(index);
        Ok(outcome.replies)
    }
}
