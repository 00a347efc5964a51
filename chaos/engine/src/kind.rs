//! The kinds of faults, and their names in flags and scenarios.

use std::fmt;
use std::str::FromStr;

/// A kind of fault, or a pattern of faults, that a seeded plan can contain.
/// Seeds depend on the order, so a new kind comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Kill,
    Restart,
    Pause,
    Wipe,
    Cut,
    Partition,
    OneWay,
    Bridge,
    Delay,
    Loss,
    SlowDisk,
    FullDisk,
    /// Kills the whole control plane at once.
    KillAll,
    /// Restarts the machines of the control plane, one after the other.
    Roll,
    PowerCut,
    HungDisk,
    Clock,
    Dns,
    Drain,
    Rollout,
    Cpu,
    Memory,
    /// Runs a command of a scenario.
    Run,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown fault `{name}`; faults: {}", offered_names())]
pub struct UnknownKind {
    name: String,
}

impl Kind {
    pub const ALL: [Self; 23] = [
        Self::Kill,
        Self::Restart,
        Self::Pause,
        Self::Wipe,
        Self::Cut,
        Self::Partition,
        Self::OneWay,
        Self::Bridge,
        Self::Delay,
        Self::Loss,
        Self::SlowDisk,
        Self::FullDisk,
        Self::KillAll,
        Self::Roll,
        Self::PowerCut,
        Self::HungDisk,
        Self::Clock,
        Self::Dns,
        Self::Drain,
        Self::Rollout,
        Self::Cpu,
        Self::Memory,
        Self::Run,
    ];

    /// Whether a seed draws this kind unless it is given others. The rest stop the whole control plane, lose synced
    /// data, depend on the number of machines, invalidate tokens, or would change what released seeds draw.
    pub fn is_usual(self) -> bool {
        self <= Self::Dns && !matches!(self, Self::KillAll | Self::Wipe | Self::Roll | Self::Clock)
    }

    /// Returns this kind if it is a pattern of other faults.
    pub(crate) fn pattern(self) -> Option<Self> {
        matches!(self, Self::KillAll | Self::Roll).then_some(self)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Restart => "restart",
            Self::Pause => "pause",
            Self::Wipe => "wipe",
            Self::Cut => "cut",
            Self::Partition => "partition",
            Self::OneWay => "one-way",
            Self::Bridge => "bridge",
            Self::Delay => "delay",
            Self::Loss => "loss",
            Self::SlowDisk => "slow-disk",
            Self::FullDisk => "full-disk",
            Self::KillAll => "kill-all",
            Self::Roll => "roll",
            Self::PowerCut => "power-cut",
            Self::HungDisk => "hung-disk",
            Self::Clock => "clock",
            Self::Dns => "dns",
            Self::Drain => "drain",
            Self::Rollout => "rollout",
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Run => "run",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Kind {
    type Err = UnknownKind;

    fn from_str(text: &str) -> Result<Self, UnknownKind> {
        let found = Self::ALL.into_iter().find(|kind| kind.name() == text);
        found.ok_or_else(|| UnknownKind {
            name: text.to_owned(),
        })
    }
}

fn offered_names() -> String {
    // Don't suggest `wipe`: only our own tests of the store can wipe a disk.
    let offered = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Wipe);
    offered.map(Kind::name).collect::<Vec<_>>().join(", ")
}
