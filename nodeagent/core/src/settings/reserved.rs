//! Parses `--system-reserved` and `--kube-reserved`, and computes the node's allocatable resources.
//!
//! Follows `parseResourceList` in `cmd/kubelet/app` and
//! `pkg/kubelet/cm/node_container_manager_linux.go` (1.36).

use super::{Problem, SettingError, Signal, Thresholds, each, pair, quantity};

/// A node's capacity, or the part of it that is reserved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeResources {
    pub cpu_milli: i64,
    pub memory_bytes: i64,
    pub storage_bytes: i64,
    pub pids: i64,
}

impl NodeResources {
    /// Reads entries like `cpu=500m` and `memory=1Gi`.
    ///
    /// # Errors
    /// When an entry has an unknown resource or an invalid quantity.
    pub fn parse<T: AsRef<str>>(entries: &[T]) -> Result<Self, SettingError> {
        let mut all = Self::default();
        each(entries, |entry| {
            let (name, amount) = pair(entry, '=', "RESOURCE=QUANTITY")?;
            match name {
                "cpu" => all.cpu_milli = quantity(amount)?.milli_value(),
                "memory" => all.memory_bytes = quantity(amount)?.value(),
                "ephemeral-storage" => all.storage_bytes = quantity(amount)?.value(),
                "pid" => all.pids = quantity(amount)?.value(),
                _ => {
                    return Err(Problem::Rule(
                        "only cpu, memory, ephemeral-storage and pid can be reserved",
                    ));
                }
            }
            Ok(())
        })?;
        Ok(all)
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        self.combined(other, i64::saturating_add)
    }

    /// Subtracts each resource, saturating at zero.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        self.combined(other, |a, b| a.saturating_sub(b).max(0))
    }

    /// Returns this capacity minus the reservations and the eviction thresholds.
    #[must_use]
    pub fn allocatable(self, reserved: Self, eviction: &Thresholds) -> Self {
        self.minus(reserved).minus(Self {
            memory_bytes: eviction.minimum(Signal::Memory, self.memory_bytes),
            storage_bytes: eviction.minimum(Signal::NodeFsSpace, self.storage_bytes),
            ..Self::default()
        })
    }

    /// Returns the first resource that the reservations and thresholds use up completely.
    /// A capacity of 0 means unknown, and is skipped.
    pub fn exhausted_by(self, reserved: Self, eviction: &Thresholds) -> Option<&'static str> {
        let left = self.allocatable(reserved, eviction);
        let amounts = [
            ("cpu", self.cpu_milli, left.cpu_milli),
            ("memory", self.memory_bytes, left.memory_bytes),
            ("ephemeral-storage", self.storage_bytes, left.storage_bytes),
            ("pid", self.pids, left.pids),
        ];
        let mut gone = amounts
            .into_iter()
            .filter(|(_, all, left)| *all > 0 && *left == 0);
        gone.next().map(|(name, ..)| name)
    }

    fn combined(self, other: Self, with: fn(i64, i64) -> i64) -> Self {
        Self {
            cpu_milli: with(self.cpu_milli, other.cpu_milli),
            memory_bytes: with(self.memory_bytes, other.memory_bytes),
            storage_bytes: with(self.storage_bytes, other.storage_bytes),
            pids: with(self.pids, other.pids),
        }
    }
}
