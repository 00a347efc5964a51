//! The kinds of faults, by name.

use std::fmt;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A member loses power and comes back.
    Crash,
    /// The leader loses power and comes back.
    CrashLeader,
    /// All members lose power at once and come back.
    PowerCut,
    /// A member is partitioned from all other hosts.
    Isolate,
    /// The leader is partitioned from all other hosts.
    IsolateLeader,
    /// The members are partitioned into two groups; clients reach both.
    Split,
    /// Messages from or to a member pass in one direction only.
    OneWay,
    /// For a while, nothing reaches or leaves a member; then everything does. Its timers continue.
    Pause,
    /// Like `Pause`, for the leader.
    PauseLeader,
    /// Messages take long and overtake each other.
    SlowNetwork,
    /// Connections break from time to time.
    LossyNetwork,
    /// A member's disk is slow.
    SlowDisk,
    /// A member's disk is full. The member stops, and comes back when there is room.
    FullDisk,
    /// Another program fills a member's disk, so that at most its reserve is left. The member keeps running.
    /// No seed draws this kind; it must be requested.
    FilledDisk,
    /// A member's disk fails. The member stops, and comes back when the disk works again.
    BadDisk,
    /// A machine loses power and comes back only after its node was declared lost.
    /// Only for simulations of whole clusters.
    Loss,
    /// A machine is partitioned until its node is declared lost; its pods keep running.
    /// Only for simulations of whole clusters.
    LongPartition,
    /// A member is asked to stop, as by SIGTERM, and started again.
    Restart,
    /// Like `Restart`, for the leader.
    RestartLeader,
    /// A member loses power and everything on its disk, and joins again with the same command.
    /// Happens once in a world: until its successor has caught up, another loss could destroy data.
    Wipe,
    /// A machine's wall clock is wrong by up to ten minutes for a while.
    /// For whole clusters only, because the store doesn't use the wall clock.
    ClockJump,
    /// All members are asked to stop and started again one after the other, as in an upgrade.
    Roll,
    /// The leader and another member don't reach each other, but everybody else reaches both.
    /// No seed draws this kind; it must be requested.
    Unlink,
    /// A random set of links between machines is cut for longer than a majority may stall.
    CutLinks,
    /// A long partition in which the leader reaches only one follower, and the only connected
    /// majority needs that follower.
    Bridge,
    /// A long partition in which a member or an API server reaches no other member of the store.
    /// Its clients still reach it.
    Strand,
    /// A machine's connections are reset at random, so requests and responses get lost one by one.
    Resets,
    /// A member's disk goes back to an older copy. For the store's own worlds only.
    Revert,
    /// A member's disk loses the log and keeps the state. For the store's own worlds only.
    LoseLog,
    /// No sync of a member's log returns.
    HungSyncs,
    /// A member applies no entry, as in a write stall.
    HungApplies,
    /// A member neither syncs nor applies, as on a detached volume.
    HungDisk,
    /// A member's large packets to the others are dropped, as with a wrong MTU, and sometimes
    /// also theirs to it.
    BlackHole,
    /// A machine runs nothing, and its monotonic clock stands still. Requests wait in its sockets.
    Suspend,
    /// Like `Suspend`, for the leader.
    SuspendLeader,
    /// Like `Suspend`, but the clock continues, as after SIGSTOP.
    Freeze,
    /// A machine's monotonic clock runs at 50 to 99% of the others' speed.
    SlowClock,
    /// No member reaches another for longer than any lease lives. Mostly, the followers also lose power.
    LoseQuorum,
    /// The syncs of all members become equally slow.
    SlowDisks,
    /// The syncs of all members hang.
    HungDisks,
    /// A follower returns under load, over a link on which its snapshot takes longer than the log is kept.
    SlowSnapshot,
    /// A node's disk fails.
    NodeDisk,
    /// A node's container runtime fails every call.
    RuntimeDown,
    /// A node's container runtime responds to no call.
    RuntimeHangs,
}

impl FaultKind {
    /// The kinds that the store's own worlds draw.
    pub const ALL: [Self; 14] = [
        Self::Crash,
        Self::CrashLeader,
        Self::PowerCut,
        Self::Isolate,
        Self::IsolateLeader,
        Self::Split,
        Self::OneWay,
        Self::Pause,
        Self::PauseLeader,
        Self::SlowNetwork,
        Self::LossyNetwork,
        Self::SlowDisk,
        Self::FullDisk,
        Self::BadDisk,
    ];

    /// Kinds that are drawn after the other options, so that adding them didn't change the worlds
    /// of existing seeds.
    pub const LATER: [Self; 3] = [Self::Restart, Self::RestartLeader, Self::Wipe];

    /// The kinds that worlds of whole clusters draw.
    pub fn for_clusters() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().chain([Self::Loss])
    }

    /// The kinds that worlds of whole clusters draw after everything else.
    pub fn later_of_clusters() -> impl Iterator<Item = Self> {
        Self::LATER.into_iter().chain([Self::ClockJump])
    }

    /// Newer kinds, drawn last in worlds of both sorts.
    pub const LATEST: [Self; 1] = [Self::Roll];

    /// Newer kinds, drawn last in worlds of whole clusters.
    pub fn latest_of_clusters() -> impl Iterator<Item = Self> {
        Self::LATEST.into_iter().chain([Self::LongPartition])
    }

    /// Kinds that both sorts of worlds draw after all of the above.
    pub const PARTIAL: [Self; 4] = [Self::CutLinks, Self::Bridge, Self::Strand, Self::Resets];

    /// Disks that lose what they have acknowledged.
    pub const DISK_LOSSES: [Self; 2] = [Self::Revert, Self::LoseLog];

    /// A member shows signs of life, but gets no work done.
    pub const STALLS: [Self; 4] = [
        Self::HungSyncs,
        Self::HungApplies,
        Self::HungDisk,
        Self::BlackHole,
    ];

    /// A machine stops or runs slowly.
    pub const CLOCKS: [Self; 4] = [Self::Suspend, Self::SuspendLeader, Self::Freeze, Self::SlowClock];

    /// Kinds that happen alone and once in a world, because each has a promise that other faults would void.
    pub const TRIALS: [Self; 3] = [Self::SlowDisks, Self::HungDisks, Self::SlowSnapshot];

    /// Kinds that hit the nodes of a cluster.
    pub const NODE_FAULTS: [Self; 3] = [Self::NodeDisk, Self::RuntimeDown, Self::RuntimeHangs];

    /// Whether the fault waits until every member serves, which only the store's own worlds observe.
    pub fn is_for_stores_only(self) -> bool {
        Self::DISK_LOSSES.contains(&self) || Self::TRIALS.contains(&self)
    }

    /// Whether a clock shows a wrong time or duration.
    pub fn is_about_clocks(self) -> bool {
        matches!(
            self,
            Self::ClockJump | Self::Suspend | Self::SuspendLeader | Self::SlowClock
        )
    }

    /// Whether the fault lasts longer than a majority may stall.
    pub(crate) fn is_lasting(self) -> bool {
        matches!(
            self,
            Self::CutLinks | Self::Bridge | Self::Strand | Self::LoseQuorum | Self::FilledDisk
        ) || Self::STALLS.contains(&self)
    }

    /// The kind with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::for_clusters()
            .chain(Self::later_of_clusters())
            .chain(Self::latest_of_clusters())
            .chain([Self::Unlink, Self::LoseQuorum, Self::FilledDisk])
            .chain(Self::PARTIAL)
            .chain(Self::DISK_LOSSES)
            .chain(Self::STALLS)
            .chain(Self::CLOCKS)
            .chain(Self::TRIALS)
            .chain(Self::NODE_FAULTS)
            .find(|kind| kind.to_string() == name)
    }

    /// Whether this is a disk fault, which makes the member stop.
    pub(crate) fn is_about_disks(self) -> bool {
        matches!(self, Self::FullDisk | Self::BadDisk)
    }

    /// Whether the fault makes sense without other members.
    pub fn concerns_one_member(self) -> bool {
        !matches!(
            self,
            Self::CrashLeader
                | Self::IsolateLeader
                | Self::Split
                | Self::OneWay
                | Self::PauseLeader
                | Self::RestartLeader
                | Self::Wipe
                | Self::LongPartition
                | Self::Roll
                | Self::Unlink
                | Self::CutLinks
                | Self::Bridge
                | Self::Strand
                | Self::Revert
                | Self::BlackHole
                | Self::SuspendLeader
                | Self::LoseQuorum
                | Self::FilledDisk
                | Self::SlowDisks
                | Self::HungDisks
                | Self::SlowSnapshot
        )
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Crash => "crash",
            Self::CrashLeader => "crash-leader",
            Self::PowerCut => "power-cut",
            Self::Isolate => "isolate",
            Self::IsolateLeader => "isolate-leader",
            Self::Split => "split",
            Self::OneWay => "one-way",
            Self::Pause => "pause",
            Self::PauseLeader => "pause-leader",
            Self::SlowNetwork => "slow-network",
            Self::LossyNetwork => "lossy-network",
            Self::SlowDisk => "slow-disk",
            Self::FullDisk => "full-disk",
            Self::FilledDisk => "filled-disk",
            Self::BadDisk => "bad-disk",
            Self::Loss => "loss",
            Self::ClockJump => "clock-jump",
            Self::LongPartition => "exile",
            Self::Roll => "roll",
            Self::Unlink => "unlink",
            Self::Restart => "restart",
            Self::RestartLeader => "restart-leader",
            Self::Wipe => "wipe",
            Self::CutLinks => "cut-links",
            Self::Bridge => "bridge",
            Self::Strand => "strand",
            Self::Resets => "resets",
            Self::Revert => "revert",
            Self::LoseLog => "lose-log",
            Self::HungSyncs => "hung-syncs",
            Self::HungApplies => "hung-applies",
            Self::HungDisk => "hung-disk",
            Self::BlackHole => "black-hole",
            Self::Suspend => "suspend",
            Self::SuspendLeader => "suspend-leader",
            Self::Freeze => "freeze",
            Self::SlowClock => "slow-clock",
            Self::LoseQuorum => "lose-quorum",
            Self::SlowDisks => "slow-disks",
            Self::HungDisks => "hung-disks",
            Self::SlowSnapshot => "slow-snapshot",
            Self::NodeDisk => "node-disk",
            Self::RuntimeDown => "runtime-down",
            Self::RuntimeHangs => "runtime-hangs",
        })
    }
}
