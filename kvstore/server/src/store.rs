//! The state machine of a member. Applying entries updates the engine, the lease deadlines and
//! the watchers together.

mod reads;

pub use reads::read;

use crate::active_alarms::ActiveAlarms;
use crate::applied_index::AppliedIndex;
use crate::applied_state;
use crate::auth::AuthStore;
use crate::awaited_commands::AwaitedCommands;
use crate::budget::Budget;
use crate::checkpoints::Checkpoints;
use crate::commit_notice::AwaitedCommit;
use crate::lessor::{LeaseChange, Lessor};
use crate::maintenance::MaintenanceState;
use crate::metrics::Metrics;
use crate::received_state::ReceivedState;
use crate::reply::Reply;
use crate::retention::Retention;
use crate::stall::Stalls;
use crate::watch::{Published, WatchHub};
use kvstore_core::{
    Applied, Command, CompactionStep, Meta, Overlay, Response, Revision, event_bytes, write_added,
};
use kvstore_storage::{Engine, StateCache, StateView, StorageError};
use proto::raftpb;
use reads::LongReads;
use std::sync::Arc;
use std::time::Duration;
use support::{Bug, InjectedBug};
use tokio::time::Instant;

/// One committed log entry.
pub enum Committed {
    Command(Box<Command>),
    Membership(raftpb::StoredMembership),
    Blank,
}

/// The replicated state of a member, and its watchers. Only the state machine's task applies entries to it.
pub struct Store {
    state: StateCache,
    pub hub: WatchHub,
    pub lessor: Lessor,
    pub auth: AuthStore,
    /// The index of the last entry applied.
    pub applied: AppliedIndex,
    /// The requests that wait for a command that was forwarded to the leader.
    pub awaited: AwaitedCommands,
    pub awaited_commit: AwaitedCommit,
    pub alarms: ActiveAlarms,
    pub maintenance: MaintenanceState,
    pub budget: Budget,
    pub stalls: Stalls,
    pub retention: Arc<Retention>,
    pub checkpoints: Checkpoints,
    pub metrics: Arc<Metrics>,
    /// Held while a watcher reads missed events from disk.
    pub catching_up: tokio::sync::Mutex<()>,
    long_reads: LongReads,
    injected_bug: InjectedBug,
}

impl Store {
    /// Loads the state from `engine`. A simple token lives for `token_ttl` after its last use.
    pub fn open(
        engine: Arc<dyn Engine>,
        token_ttl: Duration,
        injected_bug: InjectedBug,
    ) -> Result<Self, StorageError> {
        let state = StateCache::open(engine)?;
        let view = state.view();
        let meta = Meta::read(&*view)?;
        let applied = applied_state::read(&*view)?;
        Ok(Self {
            auth: AuthStore::open(&*view, token_ttl)?,
            hub: WatchHub::new(meta.revision).with_injected_bug(injected_bug),
            lessor: Lessor::open(&*view, injected_bug)?,
            applied: AppliedIndex::new(applied.log_id.unwrap_or_default().index),
            awaited: AwaitedCommands::default(),
            awaited_commit: AwaitedCommit::default(),
            alarms: ActiveAlarms::read(&*view)?,
            maintenance: MaintenanceState::read(&*view, &**state.engine())?,
            budget: Budget::default(),
            stalls: Stalls::default(),
            retention: Arc::default(),
            checkpoints: Checkpoints::default(),
            metrics: Arc::default(),
            catching_up: tokio::sync::Mutex::default(),
            long_reads: LongReads::default(),
            state,
            injected_bug,
        })
    }

    pub fn state(&self) -> &StateCache {
        &self.state
    }

    pub fn engine(&self) -> &Arc<dyn Engine> {
        self.state.engine()
    }

    /// A view of the current state. Later writes don't affect it.
    pub fn view(&self) -> Arc<StateView> {
        self.state.view()
    }

    /// How many readers hold a view of the state, whether it is the newest or not.
    pub fn open_views(&self) -> u64 {
        self.state.open_views() as u64
    }

    /// Writes a compaction step, unless a snapshot has replaced the state since it was planned.
    /// `planned` is the number of times that the state had been replaced at that point.
    ///
    /// # Errors
    /// When the disk fails; the member must stop then.
    pub fn write_step(&self, step: &CompactionStep, planned: u64) -> Result<(), StorageError> {
        self.maintenance
            .write_step(step, planned, || self.state.write(&step.batch))
    }

    /// Applies committed entries in one batch, and returns a reply for each. When it returns, the
    /// changes are readable, and the watchers and the lessor have been notified. A checkpoint
    /// must be the last entry of its batch.
    ///
    /// # Errors
    /// When the disk fails: then nothing was applied and the member must stop.
    pub fn apply(&self, entries: Vec<(raftpb::LogId, Committed)>) -> Result<Vec<Reply>, StorageError> {
        let Some(last) = entries.last().map(|(id, _)| *id) else {
            return Ok(Vec::new());
        };
        let begun = Instant::now();
        let view = self.view();
        let mut state = Overlay::new(&*view);
        let records_progress = !self.injected_bug.is(Bug::AppliedIndexLost);
        let mut replies = Vec::with_capacity(entries.len());
        let mut published = Vec::new();
        let mut lease_changes = Vec::new();
        let mut compactions = Vec::new();
        let mut alarmed = false;
        let mut checkpoint = None;
        let mut bytes_added = self.maintenance.added();
        let mut gate = self.auth.gate();
        for (id, entry) in entries {
            let command = match entry {
                Committed::Command(mut command) => {
                    if let Some(txn) = command.txn.as_mut()
                        && self.injected_bug.is(Bug::ConditionsIgnored)
                    {
                        txn.compare.clear();
                    }
                    command
                }
                Committed::Membership(membership) => {
                    let mut progress = applied_state::read(&state)?;
                    applied_state::record_removals(&mut state, progress.membership.as_ref(), &membership);
                    progress.membership = Some(membership);
                    if records_progress {
                        applied_state::write(&mut state, &progress);
                    }
                    replies.push(Ok(Response::Done));
                    continue;
                }
                Committed::Blank => {
                    lease_changes.push((id, LeaseChange::Unrecorded));
                    replies.push(Ok(Response::Done));
                    continue;
                }
            };
            let compacted = match command.compaction {
                Some(_) => Meta::read(&state)?.compacted,
                None => Revision::NONE,
            };
            let started = Instant::now();
            let Applied {
                mut reply,
                revision,
                events,
            } = gate.apply(&mut state, &command)?;
            self.auth.update_tokens(&command, &mut reply, id);
            self.metrics
                .state
                .applied(&command, &reply, &events, started.elapsed());
            lease_changes.extend(LeaseChange::of(&command, &reply).map(|change| (id, change)));
            match &reply {
                Ok(Response::Compaction(_)) => {
                    let at = command.compaction.map(|compaction| Revision(compaction.revision));
                    compactions.extend(at.map(|at| (at, compacted)));
                }
                Ok(Response::Alarm(_)) => alarmed = true,
                Ok(Response::Done) => checkpoint = command.checkpoint,
                _ => {}
            }
            bytes_added += events.iter().map(event_bytes).sum::<u64>();
            if !events.is_empty() {
                published.push(Published::new(revision, events));
            }
            replies.push(reply);
        }
        // The applied index is in the same batch as the changes, so a crash neither skips nor repeats an
        // entry.
        if records_progress {
            applied_state::advance(&mut state, last)?;
        }
        self.lessor.apply(lease_changes, last.index, &mut state);
        write_added(&mut state, bytes_added);
        let batch = state.into_batch();
        drop(view);
        let written = Instant::now();
        // Authentication is turned on before the write and off after it, so no request passes unchecked.
        self.auth.before(gate.state());
        self.state.write(&batch)?;
        self.auth.after(gate.state());
        self.metrics.state.committed(begun.elapsed(), written.elapsed());
        self.maintenance.set_added(bytes_added);
        if let Some(checkpoint) = checkpoint {
            // Only this task applies entries, so the current view is exactly the state at the checkpoint.
            self.checkpoints
                .take(&self.state, last.index, checkpoint.definition);
        }
        // The order matters: a client that is notified of a write must be able to read it, and events must be
        // sent before the command is reported as applied.
        self.hub.publish(published);
        if !compactions.is_empty() {
            self.maintenance.wanted.notify_one();
        }
        for (at, before) in compactions {
            self.maintenance.compaction(at, before);
        }
        if alarmed {
            self.alarms.update(&*self.view())?;
        }
        self.applied.advance(last.index);
        Ok(replies)
    }

    /// Replaces the state by a snapshot from the leader.
    ///
    /// # Errors
    /// When the disk fails; the member must stop.
    pub fn install(&self, state: ReceivedState) -> Result<(), StorageError> {
        self.metrics.state.snapshot_applying.set(1);
        self.auth.before_install();
        self.checkpoints.clear();
        let mut used = None;
        self.maintenance.replace(|| {
            self.state.replace(|_| {
                used = Some(state.promote()?);
                Ok(())
            })?;
            Ok((self.view(), self.engine()))
        })?;
        self.metrics.state.snapshot_applying.set(0);
        let view = self.view();
        self.auth.installed(&*view)?;
        self.alarms.update(&*view)?;
        self.lessor.reload(&*view)?;
        let meta = Meta::read(&*view)?;
        let applied = applied_state::read(&*view)?;
        if let Some(used) = used {
            // Remove the previous state only now, because the old view kept its files in use.
            used.clean();
        }
        self.hub.jump(meta.revision);
        // This releases waiting reads, so it follows the new state, permissions and alarms.
        self.applied.advance(applied.log_id.unwrap_or_default().index);
        self.maintenance.wanted.notify_one();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
