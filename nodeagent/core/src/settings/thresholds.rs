//! `--eviction-hard` and `--eviction-soft`: how little of a resource may be left before pods are evicted.
//!
//! Follows `parseThresholdStatement` and `thresholdsMet` in `pkg/kubelet/eviction/helpers.go` (1.36).

use super::{Problem, SettingError, each, pair, quantity};
use std::collections::BTreeMap;
use std::str::FromStr;

/// The default thresholds. Upstream's 10 % for `nodefs` and 15 % for `imagefs` would evict pods from large
/// disks that still have a lot of free space. Upstream has no threshold for PIDs.
const DEFAULTS: [&str; 6] = [
    "memory.available<100Mi",
    "nodefs.available<5%",
    "nodefs.inodesFree<5%",
    "imagefs.available<5%",
    "imagefs.inodesFree<5%",
    "pid.available<10%",
];

/// The eviction signals, in the order in which shortages are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    Memory,
    NodeFsSpace,
    NodeFsInodes,
    ImageFsSpace,
    ImageFsInodes,
    Pids,
}

/// The observed value of an eviction signal. A capacity of 0 means that there is no limit; btrfs, for
/// example, doesn't count inodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Headroom {
    pub available: i64,
    pub capacity: i64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Thresholds(BTreeMap<Signal, Threshold>);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Threshold {
    Amount(i64),
    /// A fraction of the capacity. It is an `f32` as upstream, so that allocatable amounts are identical.
    Share(f32),
}

impl Signal {
    pub const ALL: [Self; 6] = [
        Self::Memory,
        Self::NodeFsSpace,
        Self::NodeFsInodes,
        Self::ImageFsSpace,
        Self::ImageFsInodes,
        Self::Pids,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory.available",
            Self::NodeFsSpace => "nodefs.available",
            Self::NodeFsInodes => "nodefs.inodesFree",
            Self::ImageFsSpace => "imagefs.available",
            Self::ImageFsInodes => "imagefs.inodesFree",
            Self::Pids => "pid.available",
        }
    }

    /// The name of the resource in requests and messages.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::NodeFsSpace | Self::ImageFsSpace => "ephemeral-storage",
            Self::NodeFsInodes | Self::ImageFsInodes => "inodes",
            Self::Pids => "pids",
        }
    }

    pub fn is_of_disk(self) -> bool {
        !matches!(self, Self::Memory | Self::Pids)
    }

    fn named(name: &str) -> Result<Self, Problem> {
        let signal = Self::ALL.into_iter().find(|signal| signal.name() == name);
        signal.ok_or_else(|| Problem::NotOneOf {
            what: "the signal",
            allowed: Self::ALL.map(Self::name).to_vec(),
        })
    }
}

impl FromStr for Signal {
    type Err = SettingError;

    fn from_str(name: &str) -> Result<Self, SettingError> {
        Self::named(name).map_err(|problem| SettingError {
            entry: name.to_owned(),
            problem,
        })
    }
}

impl Default for Thresholds {
    fn default() -> Self {
        Self::parse(&DEFAULTS).expect("the defaults are valid")
    }
}

impl Thresholds {
    pub const NONE: Self = Self(BTreeMap::new());

    /// Reads entries like `memory.available<500Mi` and `nodefs.available<10%`.
    /// Signals that aren't listed get no threshold.
    ///
    /// # Errors
    /// When an entry has an unknown signal, or neither a positive quantity nor a percentage.
    pub fn parse<T: AsRef<str>>(entries: &[T]) -> Result<Self, SettingError> {
        let mut all = BTreeMap::new();
        each(entries, |entry| {
            let (name, value) = pair(entry, '<', "SIGNAL<QUANTITY or SIGNAL<PERCENTAGE")?;
            all.insert(Signal::named(name)?, Threshold::parse(value)?);
            Ok(())
        })?;
        Ok(Self(all))
    }

    /// Reads the entries of `--eviction-minimum-reclaim`, like `imagefs.available=2Gi` and
    /// `nodefs.available=5%`.
    ///
    /// # Errors
    /// When an entry has an unknown signal, or neither a quantity nor a percentage.
    pub fn parse_reclaims<T: AsRef<str>>(entries: &[T]) -> Result<Self, SettingError> {
        let mut all = BTreeMap::new();
        each(entries, |entry| {
            let (name, value) = pair(entry, '=', "SIGNAL=QUANTITY or SIGNAL=PERCENTAGE")?;
            let amount = match value.strip_suffix('%') {
                Some(number) => Threshold::percentage(number)?,
                None => Threshold::Amount(quantity(value)?.value()),
            };
            all.insert(Signal::named(name)?, amount);
            Ok(())
        })?;
        Ok(Self(all))
    }

    /// Returns the signals that have a threshold, without those that are turned off.
    pub fn signals(&self) -> impl Iterator<Item = Signal> {
        let on = self
            .0
            .iter()
            .filter(|(_, threshold)| **threshold != Threshold::Share(0.0));
        on.map(|(signal, _)| *signal)
    }

    /// Returns the amount of `capacity` that must stay available for a signal.
    pub fn minimum(&self, signal: Signal, capacity: i64) -> i64 {
        match self.0.get(&signal) {
            None => 0,
            Some(Threshold::Amount(amount)) => *amount,
            Some(Threshold::Share(share)) => (capacity as f64 * f64::from(*share)) as i64,
        }
    }

    /// Returns each threshold as a quantity or a percentage, by the name of its signal.
    pub fn texts(&self) -> BTreeMap<&'static str, String> {
        let text = |threshold: &Threshold| match threshold {
            Threshold::Amount(amount) => amount.to_string(),
            // Rounding removes the error of the division by 100.
            Threshold::Share(share) => format!("{}%", (f64::from(*share) * 1e6).round() / 1e4),
        };
        self.0
            .iter()
            .map(|(signal, threshold)| (signal.name(), text(threshold)))
            .collect()
    }

    pub fn is_met(&self, signal: Signal, state: Headroom) -> bool {
        state.capacity > 0 && state.available.max(0) < self.minimum(signal, state.capacity)
    }
}

impl Threshold {
    fn parse(text: &str) -> Result<Self, Problem> {
        match text.strip_suffix('%') {
            // Upstream treats 100% like 0%: both disable the signal.
            Some("100") => Ok(Self::Share(0.0)),
            Some(number) => Self::percentage(number),
            None => match quantity(text)?.value() {
                0 => Err(Problem::Rule(
                    "the quantity must be positive; 0% turns a signal off",
                )),
                amount => Ok(Self::Amount(amount)),
            },
        }
    }

    fn percentage(number: &str) -> Result<Self, Problem> {
        match number.parse::<f32>() {
            Ok(percent) if (0.0..=100.0).contains(&percent) => Ok(Self::Share(percent / 100.0)),
            _ => Err(Problem::Form("a percentage from 0% to 100%")),
        }
    }
}
