//! Configuration of compaction, quota and consistency checks.

use std::time::Duration;

/// Automatic compaction by the leader (etcd `--auto-compaction-mode`, `-retention`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Disabled. Clients compact the history, as Kubernetes does.
    Off,
    /// Compacts revisions older than this.
    Periodic(Duration),
    /// Keeps this many revisions.
    Revisions(u64),
}

/// The pace at which compacted versions are removed from disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionPace {
    /// Events visited in a step (etcd `--compaction-batch-limit`).
    pub batch: usize,
    /// The minimum pause between two steps (etcd `--compaction-sleep-interval`).
    pub pause: Duration,
}

impl Default for CompactionPace {
    fn default() -> Self {
        Self {
            batch: 1_000,
            pause: Duration::from_millis(10),
        }
    }
}

/// The schedule of the checks in which members compare their data. A check reads the whole state in the
/// background. Long checks are repeated less often, so that they take at most a tenth of the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CorruptCheck {
    /// Whether a member requests a check after it has started (etcd feature gate `InitialCorruptCheck`).
    pub initial: bool,
    /// The minimum time between two checks; zero disables them (etcd `--compact-hash-check-time`).
    pub interval: Duration,
}

impl Default for CorruptCheck {
    fn default() -> Self {
        Self {
            initial: true,
            interval: Duration::from_secs(60),
        }
    }
}
