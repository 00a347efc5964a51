//! The contents and faults of a simulated disk.

use super::files::Files;
use bytes::Bytes;
use kvstore_core::{Batch, Space};
use rpds::RedBlackTreeMapSync;
use std::ops::Bound;
use std::time::Duration;

/// When more writes than this are pending, all become durable, as when RocksDB flushes its memtables.
const MAX_PENDING: usize = 1_000;

/// A persistent map. Clones share their structure, so a view is cheap.
pub type Records = RedBlackTreeMapSync<Bytes, Bytes>;
pub type Spaces = [Records; Space::ALL.len()];

/// A write that isn't durable yet.
pub enum Pending {
    Batch(Batch),
    /// The staging area replaces the state.
    Promotion(Box<Spaces>),
}

impl Pending {
    /// Applies this write to `spaces`. Returns the change in size, in bytes.
    fn apply(&self, spaces: &mut Spaces) -> i64 {
        match self {
            Self::Batch(batch) => apply(spaces, batch),
            Self::Promotion(stage) => promote(spaces, stage),
        }
    }
}

/// Faults of the disk. They are independent, so a simulation can combine them.
#[derive(Default)]
pub struct Faults {
    pub failing: bool,
    /// The number of operations after which the disk is `failing`.
    pub fails_after: Option<usize>,
    pub unreadable: bool,
    pub syncs_fail: bool,
    pub ignores_syncs: bool,
    pub capacity: Option<u64>,
    pub extra_latency: Duration,
}

impl Faults {
    /// Counts an operation, and returns whether it fails.
    pub fn fails_next(&mut self) -> bool {
        self.failing |= self.fails_after == Some(0);
        self.fails_after = self.fails_after.and_then(|left| left.checked_sub(1));
        self.failing
    }
}

#[derive(Default)]
pub struct DiskState {
    pub durable: Spaces,
    pub pending: Vec<Pending>,
    /// Durable and pending data together, as readers see it.
    pub current: Spaces,
    /// The staging area for snapshots, which is lost in a crash.
    pub stage: Spaces,
    /// The Raft log.
    pub files: Files,
    /// Bytes of keys and values in `current`.
    pub bytes: u64,
    /// The number of simulated boots. An engine that was opened in an earlier boot may not write.
    pub boot: u64,
    pub faults: Faults,
    /// The most bytes that the state and the staging area can take together.
    pub room_for_states: Option<u64>,
    pub syncs_hang: bool,
    pub applies_hang: bool,
    /// What measurements report as room, if anything.
    pub room: Option<u64>,
    /// The number of snapshots that have replaced the state.
    pub promotions: u64,
}

impl DiskState {
    /// Simulates a power failure: unsynced writes are lost.
    pub fn lose_unsynced(&mut self) {
        self.files.lose_unsynced();
        self.lose_memory();
    }

    /// Simulates the end of the process. The log's writes stay in the page cache, but the state's are lost.
    pub fn lose_memory(&mut self) {
        self.pending.clear();
        self.stage = Spaces::default();
        self.current = self.durable.clone();
        self.bytes = self.current.iter().map(bytes_of).sum();
    }

    /// Deletes all data. Engines that were opened earlier can no longer write.
    pub fn wipe(&mut self) {
        self.durable = Spaces::default();
        self.files = Files::default();
        self.lose_unsynced();
        self.boot += 1;
    }

    /// Makes the first `writes` pending writes durable.
    pub fn persist(&mut self, writes: usize) {
        let kept = writes.min(self.pending.len());
        for write in self.pending.drain(..kept) {
            write.apply(&mut self.durable);
        }
    }

    /// Applies a write; `false` if there is no space for it.
    pub fn take(&mut self, batch: &Batch) -> bool {
        if !self.has_room(batch) {
            return false;
        }
        self.take_pending(Pending::Batch(batch.clone()));
        true
    }

    /// The current keys from `from` (inclusive) to `to` (exclusive).
    pub fn keys_between(&self, space: Space, from: &[u8], to: &[u8]) -> Vec<Bytes> {
        let range = (Bound::Included(from), Bound::Excluded(to));
        let records = self.current[space.number()].range::<[u8], _>(range);
        records.map(|(key, _)| key.clone()).collect()
    }

    /// Applies a write to the staging area; `false` if there is no space for it.
    pub fn take_staged(&mut self, batch: &Batch) -> bool {
        if !self.has_room(batch) {
            return false;
        }
        apply(&mut self.stage, batch);
        true
    }

    /// Replaces the state by the staging area.
    pub fn promote(&mut self) {
        self.promotions += 1;
        let stage = std::mem::take(&mut self.stage);
        self.take_pending(Pending::Promotion(Box::new(stage)));
    }

    fn take_pending(&mut self, write: Pending) {
        let change = write.apply(&mut self.current);
        self.bytes = self.bytes.saturating_add_signed(change);
        self.pending.push(write);
        if self.pending.len() > MAX_PENDING && !self.faults.ignores_syncs {
            self.persist(usize::MAX);
        }
    }

    pub fn staged_bytes(&self) -> u64 {
        self.stage.iter().map(bytes_of).sum()
    }

    fn has_room(&self, batch: &Batch) -> bool {
        let grown: u64 = batch.0.iter().map(write_bytes).sum();
        // A write needs space before older records are removed, as on a disk with an append-only log.
        self.faults
            .capacity
            .is_none_or(|capacity| self.bytes + self.files.bytes() + grown <= capacity)
    }
}

fn write_bytes(write: &kvstore_core::Write) -> u64 {
    write
        .value
        .as_ref()
        .map_or(0, |value| (write.key.len() + value.len()) as u64)
}

fn bytes_of(space: &Records) -> u64 {
    space
        .iter()
        .map(|(key, value)| (key.len() + value.len()) as u64)
        .sum()
}

/// Replaces the state's spaces by those of `stage`. Returns the change in size, in bytes.
fn promote(spaces: &mut Spaces, stage: &Spaces) -> i64 {
    let mut change = 0;
    for space in Space::STATE {
        let old = &mut spaces[space.number()];
        let new = &stage[space.number()];
        change += bytes_of(new).cast_signed() - bytes_of(old).cast_signed();
        *old = new.clone();
    }
    change
}

/// Applies `batch` to `spaces`. Returns the change in size, in bytes.
fn apply(spaces: &mut Spaces, batch: &Batch) -> i64 {
    let mut change = 0;
    for write in &batch.0 {
        let space = &mut spaces[write.space.number()];
        if let Some(before) = space.get(&write.key) {
            change -= ((write.key.len() + before.len()) as u64).cast_signed();
        }
        change += write_bytes(write).cast_signed();
        match &write.value {
            Some(value) => space.insert_mut(write.key.clone(), value.clone()),
            None => {
                space.remove_mut(&write.key);
            }
        }
    }
    change
}
