//! Whether a snapshot fits a disk.

use kvstore_storage::DiskSpace;
use proto::raftpb::SnapshotMeta;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// A snapshot that has run out of room is tried again after this time, because its size is only an estimate.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// What the receiver of a snapshot asks about its disk.
#[tonic::async_trait]
pub trait SnapshotRoom: Send + Sync {
    /// Decides about the snapshot that `meta` describes. The staging area must be empty.
    ///
    /// # Errors
    /// `ResourceExhausted` if it doesn't fit, and `Unavailable` if the member stops to make room.
    async fn admit(&self, meta: &SnapshotMeta) -> Result<Admission, Status>;

    /// Checks that the staging area can take another chunk.
    ///
    /// # Errors
    /// `Unavailable` if it can't. The next offer then finds out what can be done.
    fn check_room(&self, admission: &Admission) -> Result<(), Status>;
}

/// Permission to stage a snapshot for as long as there is room. It is `None` if the disk's size is unknown.
pub struct Admission(pub Option<Attempt>);

/// A snapshot, and the disk before any of it is staged.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    /// The size that the sender has stated. A leader of 0.4.0 states none.
    size: Option<u64>,
    disk: DiskSpace,
    at: Instant,
}

/// A snapshot that doesn't fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lack {
    /// The room that the snapshot needs, with the reserve that a working member keeps.
    needed: u64,
    disk: DiskSpace,
}

/// Whether a snapshot must take no more of `disk`. Half of the reserve is left, so that RocksDB can still
/// flush and remove what is staged.
pub fn is_used_up(disk: DiskSpace) -> bool {
    disk.room <= disk.reserve / 2
}

impl Attempt {
    pub fn new(size: u64, disk: DiskSpace, at: Instant) -> Self {
        let size = (size > 0).then_some(size);
        Self { size, disk, at }
    }

    /// Whether `next` would run out of room as this one has.
    pub fn predicts(self, next: Self) -> bool {
        let has_more_room = next.disk.room > self.disk.room + self.disk.room / 8 + self.disk.reserve / 8;
        let is_smaller = self
            .size
            .zip(next.size)
            .is_some_and(|(old, new)| new < old - old / 8);
        !has_more_room && !is_smaller && next.at < self.at + RETRY_INTERVAL
    }

    /// Returns `None` if the snapshot is expected to fit. `is_hopeless` says that one like it didn't.
    pub fn lack(self, is_hopeless: bool) -> Option<Lack> {
        let Self { size, disk, .. } = self;
        let size = match size {
            // It has turned out to be larger than the room. Without a stated size, the old state is the best guess.
            _ if is_hopeless => size
                .unwrap_or(disk.files)
                .max(disk.room.saturating_sub(disk.reserve / 2)),
            Some(size) if size.saturating_add(disk.reserve / 2) > disk.room => size,
            _ => return None,
        };
        let needed = size.saturating_add(disk.reserve);
        Some(Lack { needed, disk })
    }
}

impl Lack {
    /// Whether the snapshot fits once `bytes` more are free.
    pub fn is_covered_by(self, bytes: u64) -> bool {
        self.disk.room + bytes >= self.needed
    }

    pub fn is_covered_by_own_state(self) -> bool {
        self.is_covered_by(self.disk.files)
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missing = self
            .needed
            .saturating_sub(self.disk.room)
            .div_ceil(1 << 20)
            .max(1);
        write!(
            f,
            "the member can't catch up: its disk lacks about {missing} MiB for a snapshot; free that space"
        )?;
        if self.is_covered_by_own_state() {
            write!(
                f,
                ", or start the other members, so that it can give up its old data"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Attempt, DiskSpace, Instant, Lack, RETRY_INTERVAL};

    /// The member's own state takes 300 bytes.
    fn attempt(size: u64, room: u64, at: Instant) -> Attempt {
        let disk = DiskSpace {
            room,
            reserve: 64,
            files: 300,
            free_for_log: 0,
        };
        Attempt::new(size, disk, at)
    }

    #[test]
    fn a_state_is_worth_giving_up_only_if_the_snapshot_fits_without_it_and_not_beside_it() {
        for (size, room, is_hopeless, expected) in [
            (300, 340, false, None),
            (300, 320, false, Some(true)),
            (300, 340, true, Some(true)),
            (300, 40, false, Some(false)),
            (600, 320, false, Some(false)),
            // A snapshot of unknown size is tried first.
            (0, 100, false, None),
            (0, 100, true, Some(true)),
            (0, 40, true, Some(false)),
        ] {
            let lack = attempt(size, room, Instant::now()).lack(is_hopeless);
            assert_eq!(lack.map(Lack::is_covered_by_own_state), expected, "{size} {room}");
        }
    }

    #[test]
    fn a_snapshot_is_tried_again_with_more_room_or_less_data_or_later() {
        let now = Instant::now();
        let failed = attempt(300, 200, now);
        assert!(failed.predicts(attempt(290, 210, now)));
        assert!(!failed.predicts(attempt(300, 260, now)));
        assert!(!failed.predicts(attempt(200, 200, now)));
        assert!(!failed.predicts(attempt(300, 200, now + RETRY_INTERVAL)));
    }
}
