//! The state machine of a member. Applying entries updates the engine, the lease deadlines and
//! the watchers together.

mod applying;
mod reads;
mod repair_standing;

pub use applying::Committed;
pub use reads::read;
pub use repair_standing::RepairStanding;

use crate::active_alarms::ActiveAlarms;
use crate::applied_index::AppliedIndex;
use crate::applied_state;
use crate::auth::AuthStore;
use crate::awaited_commands::AwaitedCommands;
use crate::budget::Budget;
use crate::checkpoints::Checkpoints;
use crate::commit_notice::AwaitedCommit;
use crate::config::MemoryLimits;
use crate::lessor::Lessor;
use crate::maintenance::MaintenanceState;
use crate::metrics::Metrics;
use crate::received_state::ReceivedState;
use crate::retention::Retention;
use crate::stall::Stalls;
use crate::watch::WatchHub;
use kvstore_core::{CompactionStep, KeyRange, Meta, ResponseMemory};
use kvstore_storage::{Engine, StateCache, StateView, StorageError};
use reads::LongReads;
use std::sync::Arc;
use std::time::Duration;
use support::{Bug, InjectedBug};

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
    pub repair: RepairStanding,
    pub retention: Arc<Retention>,
    pub checkpoints: Checkpoints,
    pub metrics: Arc<Metrics>,
    /// Held while a watcher reads missed events from disk.
    pub catching_up: tokio::sync::Mutex<()>,
    pub responses: Arc<ResponseMemory>,
    /// See [`MemoryLimits::piece`].
    pub piece_bytes: usize,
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
        let memory = MemoryLimits::default();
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
            budget: Budget::new(injected_bug),
            stalls: Stalls::default(),
            repair: RepairStanding::default(),
            retention: Arc::default(),
            checkpoints: Checkpoints::default(),
            metrics: Arc::default(),
            catching_up: tokio::sync::Mutex::default(),
            responses: Arc::new(ResponseMemory::new(memory.responses)),
            piece_bytes: memory.piece,
            long_reads: LongReads::default(),
            state,
            injected_bug,
        })
    }

    #[must_use]
    pub fn with_memory(self, memory: MemoryLimits) -> Self {
        Self {
            responses: Arc::new(ResponseMemory::new(memory.responses)),
            piece_bytes: memory.piece,
            ..self
        }
    }

    /// Whether a simulation has added `bug` to this member.
    pub fn has_bug(&self, bug: Bug) -> bool {
        self.injected_bug.is(bug)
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
        self.hub.jump(meta.revision, &KeyRange::everything());
        // This releases waiting reads, so it follows the new state, permissions and alarms.
        self.applied.advance(applied.log_id.unwrap_or_default().index);
        self.maintenance.wanted.notify_one();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
