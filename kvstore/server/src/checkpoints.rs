//! Hashes of this member's state at the last checkpoints: positions in the log at which all
//! members hash their state.
//!
//! A member takes a view immediately when it applies a checkpoint, before anything after it is applied.
//! Members with equal data get the same hash, even if they reach the checkpoint at different times.

use crate::background_read::{self, BackgroundRead};
use kvstore_core::{ReadError, STATE_HASH_DEFINITION, state_hash};
use kvstore_storage::StateCache;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// How many recent hashes are kept for the leader to ask for.
const KEPT: usize = 4;

type Hash = Result<Option<u32>, ReadError>;

/// The state of a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checkpoint {
    /// The hash is being computed.
    Pending,
    Hash(u32),
    /// This member has no hash for the checkpoint, and won't compute one.
    Unknown,
}

enum Stage {
    Hashing(BackgroundRead<Hash>),
    Done(Option<u32>),
}

impl Stage {
    /// Collects the hash from the background read if it is ready.
    /// Returns whether the hash is still being computed.
    fn is_hashing(&mut self) -> bool {
        let Self::Hashing(work) = self else { return false };
        match work.poll() {
            None => return true,
            Some(Ok(hash)) => *self = Self::Done(hash),
            Some(Err(error)) => {
                // Logging is enough: the read error has poisoned the storage engine, so the
                // member is about to stop.
                tracing::error!(%error, "failed to hash the state for a consistency check");
                *self = Self::Done(None);
            }
        }
        false
    }
}

/// The checkpoints of a member by log index.
#[derive(Default)]
pub struct Checkpoints {
    stages: Mutex<BTreeMap<u64, Stage>>,
}

impl Checkpoints {
    /// Takes a view of `state`, which has just applied the entry at `index`, and starts hashing it. Does
    /// nothing while another hash is being computed: this member is then left out of this consistency check.
    pub fn take(&self, state: &StateCache, index: u64, definition: u32) {
        let mut stages = self.stages.lock();
        let busy = stages.values_mut().any(Stage::is_hashing);
        if busy || definition != STATE_HASH_DEFINITION {
            tracing::info!(
                index,
                busy,
                definition,
                "skipping a consistency check: an earlier hash is still being computed, or the hash version is unknown"
            );
            return;
        }
        let work = background_read::start(state, |view, on_slice| state_hash(view, on_slice));
        stages.insert(index, Stage::Hashing(work));
        while stages.len() > KEPT {
            stages.pop_first();
        }
    }

    /// The state of the checkpoint at `index`, where `applied` is the index of the last applied entry.
    pub fn status(&self, index: u64, applied: u64) -> Checkpoint {
        let mut stages = self.stages.lock();
        let Some(stage) = stages.get_mut(&index) else {
            return if applied < index {
                Checkpoint::Pending
            } else {
                Checkpoint::Unknown
            };
        };
        if stage.is_hashing() {
            return Checkpoint::Pending;
        }
        match stage {
            Stage::Done(Some(hash)) => Checkpoint::Hash(*hash),
            _ => Checkpoint::Unknown,
        }
    }

    /// Drops all hashes. Called when a snapshot replaces the state.
    pub fn clear(&self) {
        self.stages.lock().clear();
    }
}
