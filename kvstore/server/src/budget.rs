//! Decides which writes fit the disk.
//!
//! Unlike the quota, the budget raises no alarm and isn't replicated. The member that receives a
//! write decides, so the state ends as soon as there is space. It judges by the disks of a quorum, because a
//! write needs no more than those. As the room on them shrinks, a member refuses, in this order:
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
//! `dbSizeQuota`.
//!
//! A member whose own disk is full while a quorum has room is [outgrown](Fullness::Outgrown). It refuses no
//! write for that, because the same write would reach it through any other member. It reports an error of its
//! own and leaves the leadership to the others. When its reserve runs out, it falls behind and refuses its clients.
//!
//! The reserve holds an eighth of the disk, at most 64 MiB. Once it is used up, the member needs a few free
//! MiB to start. It doesn't help on a file system that can't preallocate, or if root has used up the blocks
//! that ext4 keeps for it and the member runs as another user.

use kvstore_core::{Demand, MemberId};
use kvstore_storage::DiskSpace;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use support::{Bug, InjectedBug};
use tokio::time::Instant;

/// The gRPC metadata in which a member tells the others, and callers of `Status`, its own headroom.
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
    injected_bug: InjectedBug,
}

/// Whether a member's own disk has room for more data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Fullness {
    #[default]
    HasRoom,
    /// It is full, and no quorum has room without it. So the store is full.
    Full,
    /// It is full, but a quorum of other members has room. So the store grows on.
    Outgrown,
}

#[derive(Default)]
struct State {
    disk: Option<DiskSpace>,
    fullness: Fullness,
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

impl Fullness {
    /// The next state of a member with this `disk`, if a quorum can grow by `quorum_headroom`.
    fn next(self, disk: DiskSpace, quorum_headroom: u64) -> Self {
        if has_room(headroom(disk), disk, self == Self::HasRoom) {
            Self::HasRoom
        } else if has_room(quorum_headroom, disk, self == Self::Outgrown) {
            Self::Outgrown
        } else {
            Self::Full
        }
    }
}

impl Budget {
    pub fn new(injected_bug: InjectedBug) -> Self {
        Self {
            limit: AtomicU64::new(u64::MAX),
            pending: AtomicU64::new(0),
            state: Mutex::default(),
            injected_bug,
        }
    }

    /// The size up to which the store may grow.
    pub fn limit(&self) -> Option<u64> {
        Some(self.limit.load(Ordering::Relaxed)).filter(|limit| *limit != u64::MAX)
    }

    /// Renews the limit of a store that holds `in_use` bytes.
    /// Growth must fit the disks of a quorum of this member and the `other_voters`.
    pub fn renew(&self, disk: Option<DiskSpace>, in_use: u64, cap: Option<u64>, other_voters: &[MemberId]) {
        let mut state = self.state.lock();
        let own = disk.map_or(u64::MAX, |disk| in_use.saturating_add(headroom(disk)));
        let others = other_voters.iter().filter_map(|id| state.peers.get(id).copied());
        let mut limits: Vec<u64> = others.chain([own]).collect();
        limits.sort_unstable();
        let majority = other_voters.len().div_ceil(2) + 1;
        let mut limit = limits[limits.len().saturating_sub(majority)];
        if self.injected_bug.is(Bug::OwnDiskLimitsAll) {
            limit = limit.min(own);
        }
        state.disk = disk;
        if let Some(disk) = disk {
            state.fullness = state.fullness.next(disk, limit.saturating_sub(in_use));
        }
        // Clients take a quota of 0 for none.
        let limit = limit.min(cap.unwrap_or(u64::MAX)).max(1);
        self.limit.store(limit, Ordering::Relaxed);
    }

    pub fn fullness(&self) -> Fullness {
        self.state.lock().fullness
    }

    pub fn is_outgrown(&self) -> bool {
        self.fullness() == Fullness::Outgrown
    }

    /// Records the limit that follows from another member's disk; `None` if that member doesn't respond.
    pub fn set_peer_limit(&self, peer: MemberId, limit: Option<u64>) {
        let peers = &mut self.state.lock().peers;
        match limit {
            Some(limit) => peers.insert(peer, limit),
            None => peers.remove(&peer),
        };
    }

    /// Whether another member has said that its disk is full, or nearly so.
    pub fn is_peer_full(&self, peer: MemberId, in_use: u64) -> bool {
        let state = self.state.lock();
        let known = state.peers.get(&peer).zip(state.disk);
        known.is_some_and(|(limit, disk)| !has_room(limit.saturating_sub(in_use), disk, false))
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
        let is_affordable = |eighths| self.is_outgrown() || self.has_eighths_of_reserve(eighths);
        match demand {
            Demand::Growth => false,
            Demand::Small => is_affordable(3),
            Demand::Passing(bytes) => is_affordable(4) && self.spend(bytes, now),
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

/// The two thresholds keep a store at its limit from changing its state all the time.
fn has_room(headroom: u64, disk: DiskSpace, had_room: bool) -> bool {
    headroom >= disk.reserve / if had_room { 32 } else { 8 }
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
        let budget = Budget::new(InjectedBug::NONE);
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

    /// Renews the budget of an empty store. The figures are headrooms in MiB; `None` is a silent member.
    fn renew(budget: &Budget, own: u64, others: &[Option<u64>]) -> (u64, Fullness) {
        let ids: Vec<MemberId> = (2..).take(others.len()).map(MemberId).collect();
        for (id, headroom) in ids.iter().zip(others) {
            budget.set_peer_limit(*id, headroom.map(|headroom| headroom * MIB));
        }
        budget.renew(disk(128 + own * COPIES, 0), 0, None, &ids);
        (budget.limit().unwrap() / MIB, budget.fullness())
    }

    #[test]
    fn growth_must_fit_a_quorum_and_no_single_member() {
        use Fullness::{Full, HasRoom, Outgrown};
        let cases: [(u64, &[Option<u64>], _); 11] = [
            (0, &[], (0, Full)),
            (0, &[Some(900)], (0, Full)),
            (500, &[Some(0), Some(900)], (500, HasRoom)),
            (500, &[Some(0), Some(7)], (7, HasRoom)),
            (500, &[Some(5), None], (5, HasRoom)),
            (20, &[Some(800), Some(900)], (800, HasRoom)),
            (0, &[Some(800), Some(900)], (800, Outgrown)),
            (0, &[None, Some(900)], (0, Full)),
            (0, &[Some(0), Some(900)], (0, Full)),
            (0, &[Some(0), Some(700), Some(800), Some(900)], (700, Outgrown)),
            (0, &[Some(0), None, Some(800), Some(900)], (0, Full)),
        ];
        for (own, others, expected) in cases {
            let budget = Budget::new(InjectedBug::NONE);
            assert_eq!(renew(&budget, own, others), expected, "{own} {others:?}");
        }
    }

    #[test]
    fn an_outgrown_member_refuses_no_write_and_recovers_only_with_clearly_more_room() {
        let budget = Budget::new(InjectedBug::NONE);
        let outgrown = [3, 1, 3, 8].map(|own| {
            renew(&budget, own, &[Some(900); 2]);
            assert!(budget.claim(0, 100 * MIB).is_some());
            budget.is_outgrown()
        });
        assert_eq!(outgrown, [false, true, true, false]);
        budget.renew(disk(0, 0), 0, None, &[MemberId(2), MemberId(3)]);
        assert!(budget.tolerates(Demand::Small, Instant::now()) && !budget.can_follow());
    }

    #[test]
    fn large_updates_are_rationed_and_end_before_small_ones() {
        let budget = Budget::new(InjectedBug::NONE);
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
