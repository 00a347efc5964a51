//! Decides which writes fit the disk.
//!
//! Unlike the quota, the budget raises no alarm and isn't replicated. The member that receives a
//! write decides, so the state ends as soon as there is space. As the room on the disk shrinks, a
//! member refuses, in this order:
//!
//! | room | refused |
//! |---|---|
//! | less than the margin | writes that add data |
//! | less than 1/2 of the reserve | updates of large values, which were rationed before |
//! | less than 3/8 of the reserve | all puts and new leases; a leader hands over |
//! | less than 1/4 of the reserve | the leader's entries |
//!
//! Reads, deletions and compactions are never refused.
//!
//! Below the margin, leases and updates of values up to 4 KiB go on. Updates of larger values that add at
//! most 4 KiB are rationed, and so are new keys up to 4 KiB with a lease. `Status` reports the budget as
//! `dbSizeQuota`. One full member of three falls behind when its reserve runs out, and the others go on.
//!
//! The reserve holds an eighth of the disk, at most 64 MiB. Once it is used up, the member needs a few free
//! MiB to start. It doesn't help on a file system that can't preallocate, or if root has used up the blocks
//! that ext4 keeps for it and the member runs as another user.

use kvstore_core::{Demand, MemberId};
use kvstore_storage::DiskSpace;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::Instant;

/// The gRPC metadata in which a member tells the others its headroom.
pub const HEADROOM_HEADER: &str = "trireme-headroom";

/// How many times a new value may be on disk: in the log, in the history, as the newest version, and in the
/// output of one of RocksDB's compactions.
const COPIES: u64 = 4;
/// The margin includes a quarter of the state's size for RocksDB's compactions, up to this many bytes.
const MAX_COMPACTION_SPACE: u64 = 512 << 20;
/// The bytes of [`Demand::Passing`] that a full store accepts each second, and at once.
const RATION: u64 = 512 << 10;
const BURST: u64 = 4 << 20;

/// A member's budget. Sizes count stored versions, as the quota does, unless they are called room.
pub struct Budget {
    limit: AtomicU64,
    /// The cost of the writes that were admitted and have no response yet.
    pending: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    disk: Option<DiskSpace>,
    /// The limits that follow from the disks of the other members that respond.
    peers: BTreeMap<MemberId, u64>,
    /// How much of the burst was spent, and when.
    spent: Option<(u64, Instant)>,
}

/// Counts a write against the budget until it is dropped.
pub struct Claim<'a>(&'a Budget, u64);

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.pending.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            limit: AtomicU64::new(u64::MAX),
            pending: AtomicU64::new(0),
            state: Mutex::default(),
        }
    }
}

impl Budget {
    /// The size up to which the store may grow.
    pub fn limit(&self) -> Option<u64> {
        Some(self.limit.load(Ordering::Relaxed)).filter(|limit| *limit != u64::MAX)
    }

    /// Renews the limit of a store that holds `in_use` bytes.
    /// Growth must fit this member's disk, and those of enough `other_voters` for a quorum.
    pub fn renew(&self, disk: Option<DiskSpace>, in_use: u64, cap: Option<u64>, other_voters: &[MemberId]) {
        let mut state = self.state.lock();
        state.disk = disk;
        let mut others: Vec<u64> = other_voters
            .iter()
            .filter_map(|id| state.peers.get(id).copied())
            .collect();
        others.sort_unstable();
        let quorum = others.into_iter().rev().take(other_voters.len().div_ceil(2));
        let own = disk.map(|disk| in_use.saturating_add(headroom(disk)));
        let limit = quorum.chain(own).chain(cap).min().unwrap_or(u64::MAX);
        // Clients take a quota of 0 for none.
        self.limit.store(limit.max(1), Ordering::Relaxed);
    }

    /// Records the limit that follows from another member's disk; `None` if that member doesn't respond.
    pub fn set_peer_limit(&self, peer: MemberId, limit: Option<u64>) {
        let peers = &mut self.state.lock().peers;
        match limit {
            Some(limit) => peers.insert(peer, limit),
            None => peers.remove(&peer),
        };
    }

    /// The last measurement of the disk.
    pub fn disk(&self) -> Option<DiskSpace> {
        self.state.lock().disk
    }

    /// Admits a write of any kind, unless the store is full.
    pub fn claim(&self, in_use: u64, cost: u64) -> Option<Claim<'_>> {
        let pending = self.pending.fetch_add(cost, Ordering::Relaxed);
        let claim = Claim(self, cost);
        (cost == 0 || in_use + pending + cost <= self.limit.load(Ordering::Relaxed)).then_some(claim)
    }

    /// Admits a write although the store is full, or refuses it.
    pub fn tolerates(&self, demand: Demand, now: Instant) -> bool {
        match demand {
            Demand::Growth => false,
            Demand::Small => self.can_lead(),
            Demand::Passing(bytes) => self.has_eighths_of_reserve(4) && self.spend(bytes, now),
        }
    }

    /// Whether there is room for the writes that other members forward.
    pub fn can_lead(&self) -> bool {
        self.has_eighths_of_reserve(3)
    }

    /// Whether there is room for the leader's entries.
    pub fn can_follow(&self) -> bool {
        self.has_eighths_of_reserve(2)
    }

    fn has_eighths_of_reserve(&self, eighths: u64) -> bool {
        self.disk()
            .is_none_or(|disk| disk.room >= disk.reserve / 8 * eighths)
    }

    fn spend(&self, bytes: u64, now: Instant) -> bool {
        let mut state = self.state.lock();
        let (spent, at) = state.spent.unwrap_or((0, now));
        let repaid = (now.duration_since(at).as_secs_f64() * RATION as f64) as u64;
        let spent = spent.saturating_sub(repaid) + bytes;
        if spent <= BURST {
            state.spent = Some((spent, now));
        }
        spent <= BURST
    }
}

/// By how much the stored versions may grow on `disk`.
pub fn headroom(disk: DiskSpace) -> u64 {
    let margin = disk.reserve * 2 + MAX_COMPACTION_SPACE.min(disk.files / 4);
    disk.room.saturating_sub(margin) / COPIES
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const MIB: u64 = 1 << 20;

    fn disk(room: u64, files: u64) -> Option<DiskSpace> {
        Some(DiskSpace {
            room: room * MIB,
            reserve: 64 * MIB,
            files: files * MIB,
            free_for_log: 0,
        })
    }

    #[test]
    fn a_store_that_takes_most_of_its_disk_grows_while_there_is_room() {
        let budget = Budget::default();
        let in_use = 30_000 * MIB;
        budget.renew(disk(1_040, 9_000), in_use, None, &[]);
        assert_eq!(budget.limit(), Some(in_use + 100 * MIB));
        let first = budget.claim(in_use, 60 * MIB);
        assert!(first.is_some() && budget.claim(in_use, 60 * MIB).is_none());
        drop(first);
        assert!(budget.claim(in_use, 60 * MIB).is_some());
        budget.renew(disk(1_040, 9_000), in_use, Some(MIB), &[]);
        assert_eq!(budget.limit(), Some(MIB));
    }

    #[test]
    fn growth_must_fit_a_quorum() {
        let budget = Budget::default();
        let others = [MemberId(2), MemberId(3)];
        budget.set_peer_limit(others[0], Some(5));
        for (third, limit) in [(Some(900), 900), (Some(7), 7), (None, 5)] {
            budget.set_peer_limit(others[1], third);
            budget.renew(disk(1_000, 0), 0, None, &others);
            assert_eq!(budget.limit(), Some(limit));
        }
    }

    #[test]
    fn large_updates_are_rationed_and_end_before_small_ones() {
        let budget = Budget::default();
        let now = Instant::now();
        budget.renew(disk(64, 0), 0, None, &[]);
        let passes = |seconds| budget.tolerates(Demand::Passing(3 * MIB), now + Duration::from_secs(seconds));
        assert_eq!([0, 1, 4].map(passes), [true, false, true]);
        for (room, expected) in [
            (30, [false, true, true]),
            (20, [false, false, true]),
            (10, [false; 3]),
        ] {
            budget.renew(disk(room, 0), 0, None, &[]);
            assert_eq!(
                [
                    passes(100),
                    budget.tolerates(Demand::Small, now),
                    budget.can_follow()
                ],
                expected
            );
        }
    }
}
