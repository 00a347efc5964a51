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
    /// For a while, nothing reaches or leaves a member; then everything does, as after a long pause of its process.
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
    /// A member's disk fails. The member stops, and comes back when the disk works again.
    BadDisk,
    /// A machine loses power and comes back only after its node was declared lost. Only for simulations of whole
    /// clusters.
    Loss,
    /// A machine is partitioned until its node is declared lost; its pods keep running. Only for simulations of whole
    /// clusters.
    LongPartition,
    /// A member is asked to stop, as by SIGTERM, and started again.
    Restart,
    /// Like `Restart`, for the leader.
    RestartLeader,
    /// A member loses power and everything on its disk, and joins again with the same command. Happens once in a
    /// world: until its successor has caught up, another loss could destroy data.
    Wipe,
    /// A machine's wall clock is wrong by up to ten minutes for a while. For whole clusters only, because the store
    /// doesn't use the wall clock.
    ClockJump,
    /// All members are asked to stop and started again one after the other, as in an upgrade.
    Roll,
    /// The leader and another member don't reach each other, but everybody else reaches both. No seed draws this
    /// kind; it must be requested.
    Unlink,
    /// A random set of links between machines is cut for longer than a majority may stall.
    CutLinks,
    /// A long partition in which the leader reaches only one follower, and the only connected majority needs that
    /// follower.
    Bridge,
    /// A long partition in which a member or an API server reaches no other member of the store. Its clients still
    /// reach it.
    Strand,
    /// A machine's connections are reset at random, so requests and responses get lost one by one.
    Resets,
    /// A member's disk goes back to an older copy. For the store's own worlds only.
    Revert,
    /// A member's disk loses the log and keeps the state. For the store's own worlds only.
    LoseLog,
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

    /// Kinds that are drawn after the other options, so that adding them didn't change the worlds of existing seeds.
    pub const LATER: [Self; 3] = [Self::Restart, Self::RestartLeader, Self::Wipe];

    /// The kinds that worlds of whole clusters draw.
    pub fn of_clusters() -> impl Iterator<Item = Self> {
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

    /// Kinds that the store's worlds draw at the very end.
    pub const DISK_LOSSES: [Self; 2] = [Self::Revert, Self::LoseLog];

    /// Whether the fault lasts longer than a majority may stall.
    pub(crate) fn is_lasting(self) -> bool {
        matches!(self, Self::CutLinks | Self::Bridge | Self::Strand)
    }

    /// The kind with this name.
    pub fn of_name(name: &str) -> Option<Self> {
        Self::of_clusters()
            .chain(Self::later_of_clusters())
            .chain(Self::latest_of_clusters())
            .chain([Self::Unlink])
            .chain(Self::PARTIAL)
            .chain(Self::DISK_LOSSES)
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
        })
    }
}
