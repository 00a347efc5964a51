//! The free space of a store's disk, and a file that reserves some of it.
//!
//! On a full disk, half of the reserve is released while the store needs new blocks, and what is left is
//! taken back. The other half goes only to a write that has failed. So a program that keeps filling the disk
//! doesn't get it at once.
//!
//! A write to the log also waits if it exceeds a disk quota, but RocksDB can't resume after that error.

use crate::descriptors::is_out_of_descriptors;
use crate::reserve::{self, RESERVE};
use parking_lot::Mutex;
use rustix::fs::{FsWord, statfs, statvfs};
use rustix::process::geteuid;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The reserve is an eighth of the disk, up to this size: a flush of all write buffers and a few
/// files of the log.
pub const MAX_RESERVE: u64 = 64 << 20;
/// The reserve leaves this much free, for small files.
const SLACK: u64 = 1 << 20;
/// The pause between two attempts to write to a full disk.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// A write gives up after this many pauses in which nobody has kept the reserve: the member is
/// stopping, or none runs.
const UNATTENDED_PAUSES: u32 = 200;
const EXT4: FsWord = 0xef53;

/// A measurement of a store's disk, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// What the store can still write, including its reserve.
    pub room: u64,
    /// The size of a full reserve.
    pub reserve: u64,
    /// The size of the state's files.
    pub files: u64,
    /// The free space in the directory of the log.
    pub free_for_log: u64,
}

/// Why a write has found no space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    Disk,
    /// The owner of the files has used up a quota. The file system may still report free space.
    Quota,
}

impl Shortage {
    /// Returns `None` if `error` has another cause.
    pub fn of(error: &io::Error) -> Option<Self> {
        match error.kind() {
            io::ErrorKind::StorageFull => Some(Self::Disk),
            io::ErrorKind::QuotaExceeded => Some(Self::Quota),
            _ => None,
        }
    }
}

/// The disk of a data directory.
pub struct Room {
    dir: PathBuf,
    /// The size of the file system, if it reports one.
    pub total: Option<u64>,
    is_root_on_ext4: bool,
    state: Mutex<State>,
    /// The number of calls of [`Room::keep`].
    kept: AtomicU64,
    /// The number of writes that wait for space.
    waiting: AtomicU64,
    was_short: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The number of running operations that may need the reserve.
    borrowers: usize,
    /// Whether half of the reserve has been released for the work that is running.
    is_lent: bool,
}

/// What a file system reports.
struct Blocks {
    size: u64,
    total: u64,
    free: u64,
    available: u64,
}

impl Blocks {
    /// Returns the writable bytes and the `held` ones together. The blocks that ext4 keeps for root raise the
    /// sum only to `with_roots`: if root has filled the disk, a released reserve is among them, but the store
    /// must not grow into them.
    fn left(&self, held: u64, with_roots: u64) -> u64 {
        // Not even root gets these. Source: `ext4_set_resv_clusters` in Linux's `fs/ext4/super.c`.
        let internal = (self.total / 50).min(4096);
        let left = |blocks: u64| blocks.saturating_mul(self.size).saturating_add(held);
        left(self.available).max(left(self.free.saturating_sub(internal)).min(with_roots))
    }
}

impl Room {
    pub fn new(dir: &Path) -> Self {
        if reserve::is_blocked(dir) {
            tracing::warn!(
                path = %dir.join(RESERVE).display(),
                "failed to reserve disk space: this file is damaged or isn't the store's; move it away"
            );
        }
        let total = statvfs(dir).map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize));
        Self {
            dir: dir.to_owned(),
            total: total.ok().filter(|total| *total > 0),
            is_root_on_ext4: geteuid().is_root() && statfs(dir).is_ok_and(|disk| disk.f_type == EXT4),
            state: Mutex::default(),
            kept: AtomicU64::new(0),
            waiting: AtomicU64::new(0),
            was_short: AtomicBool::new(false),
        }
    }

    /// The size of a full reserve.
    pub fn reserve(&self) -> u64 {
        self.total.map_or(0, |total| MAX_RESERVE.min(total / 8))
    }

    /// The free space and the reserve together.
    pub fn left(&self) -> Option<u64> {
        self.total?;
        if self.waiting.load(Ordering::Relaxed) > 0 {
            return Some(0);
        }
        let _unchanging = self.state.lock();
        let left = self.left_with(self.held())?;
        // Open files can still be written, so small updates go on. But the store must not grow.
        Some(if lacks_inodes(&self.dir) {
            left.min(self.reserve() * 2)
        } else {
            left
        })
    }

    /// Whether writes may need the reserve.
    fn is_tight(&self) -> bool {
        available(&self.dir).is_some_and(|available| available < self.reserve())
    }

    /// Whether [`Room::keep`] has found little space beside the reserve. This costs no system call.
    pub fn was_short(&self) -> bool {
        self.was_short.load(Ordering::SeqCst)
    }

    /// Fills the reserve, unless it `is_needed` on a tight disk.
    pub fn keep(&self, is_needed: impl FnOnce() -> bool) {
        self.kept.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        let held = self.held();
        let Some(left) = self.left_with(held) else { return };
        let is_short = left < self.reserve() * 2;
        self.was_short.store(is_short, Ordering::SeqCst);
        if is_short && (state.borrowers > 0 || is_needed()) {
            return self.lend_half(&mut state);
        }
        state.is_lent = false;
        let size = self.reserve().min(left.saturating_sub(SLACK));
        // Under a quota the disk looks empty, and the reserve would take what a waiting write needs.
        if self.waiting.load(Ordering::Relaxed) == 0
            && size >= held + SLACK
            && let Err(error) = reserve::grow(&self.dir, size)
        {
            tracing::debug!(%error, "failed to reserve disk space");
        }
    }

    /// Runs `work`, which may use the reserve.
    pub fn lend<T>(&self, work: impl FnOnce() -> T) -> T {
        {
            let mut state = self.state.lock();
            state.borrowers += 1;
            self.lend_half(&mut state);
        }
        let outcome = work();
        self.state.lock().borrowers -= 1;
        outcome
    }

    /// Repeats `attempt`, with the reserve, while it fails because the disk or a quota is full.
    /// It must be safe to repeat, which a sync of earlier writes is not.
    pub fn wait_for_space<T, E>(
        &self,
        shortage: impl Fn(&E) -> Option<Shortage>,
        mut attempt: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let shortage_of = |outcome: &Result<T, E>| outcome.as_ref().err().and_then(&shortage);
        let mut outcome = attempt();
        if shortage_of(&outcome).is_some() {
            outcome = self.lend(&mut attempt);
        }
        let Some(cause) = shortage_of(&outcome) else {
            return outcome;
        };
        tracing::warn!(path = %self.dir.display(), ?cause, "the disk is full; the store waits for space");
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let outcome = self.lend(|| {
            if cause == Shortage::Quota || self.is_tight() {
                let _alone = self.state.lock();
                self.release(0);
            }
            self.repeat(outcome, |error| shortage(error).is_some(), attempt)
        });
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        outcome
    }

    /// Repeats `attempt` while it fails for lack of a file descriptor. It must be safe to repeat.
    pub fn wait_for_descriptor<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let outcome = attempt();
        if outcome.as_ref().is_err_and(is_out_of_descriptors) {
            tracing::warn!(path = %self.dir.display(), "failed to open a file; the store waits for a free descriptor");
        }
        self.repeat(outcome, is_out_of_descriptors, attempt)
    }

    /// Repeats `attempt` after pauses, for as long as its error may pass and a member runs.
    fn repeat<T, E>(
        &self,
        mut outcome: Result<T, E>,
        may_pass: impl Fn(&E) -> bool,
        mut attempt: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let mut seen = 0;
        let mut unattended = 0;
        while outcome.as_ref().is_err_and(&may_pass) && unattended < UNATTENDED_PAUSES {
            #[allow(
                clippy::disallowed_methods,
                reason = "only a real disk gets here, in a blocking call"
            )]
            std::thread::sleep(RETRY_DELAY);
            let kept = self.kept.load(Ordering::Relaxed);
            unattended = if kept == seen { unattended + 1 } else { 0 };
            seen = kept;
            outcome = attempt();
        }
        outcome
    }

    fn left_with(&self, held: u64) -> Option<u64> {
        let disk = statvfs(&self.dir).ok()?;
        let blocks = Blocks {
            size: disk.f_frsize,
            total: disk.f_blocks,
            free: disk.f_bfree,
            available: disk.f_bavail,
        };
        Some(blocks.left(
            held,
            if self.is_root_on_ext4 {
                self.reserve() + SLACK
            } else {
                0
            },
        ))
    }

    fn held(&self) -> u64 {
        reserve::held(&self.dir)
    }

    fn lend_half(&self, state: &mut State) {
        if !state.is_lent && self.is_tight() {
            state.is_lent = true;
            self.release(self.held() / 2);
        }
    }

    /// Shrinks the reserve to `kept` bytes.
    fn release(&self, kept: u64) {
        if self.held() == 0 {
            return;
        }
        if let Err(error) = reserve::shrink(&self.dir, kept) {
            tracing::warn!(%error, "failed to release the reserved disk space");
        }
    }
}

/// The bytes that any user can still write in `dir`, if its file system reports a size.
pub fn available(dir: &Path) -> Option<u64> {
    let disk = statvfs(dir).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Whether only a few more files can be created in `dir`. File systems without a limit report no inodes at all.
fn lacks_inodes(dir: &Path) -> bool {
    const MIN_INODES: u64 = 32;
    statvfs(dir).is_ok_and(|disk| disk.f_files > 0 && disk.f_favail < MIN_INODES)
}

#[cfg(test)]
mod tests {
    use super::{Blocks, Room, Shortage, io, reserve};
    use rustix::io::Errno;

    #[test]
    fn a_write_beyond_a_quota_gets_the_reserve_although_the_disk_has_space() {
        let dir = tempfile::tempdir().unwrap();
        let room = Room::new(dir.path());
        reserve::grow(dir.path(), 2 << 20).unwrap();
        let mut attempts = 0;
        let written = room.wait_for_space(Shortage::of, || {
            attempts += 1;
            if attempts <= 2 {
                return Err(io::Error::from(Errno::DQUOT));
            }
            room.keep(|| false);
            Ok((room.left(), room.held()))
        });
        assert_eq!(written.unwrap(), (Some(0), 0));
    }

    #[test]
    fn an_open_is_repeated_only_for_lack_of_descriptors() {
        let dir = tempfile::tempdir().unwrap();
        let mut errors = [Errno::MFILE, Errno::NFILE, Errno::IO].into_iter();
        let open = || errors.next().map_or(Ok(()), |error| Err(error.into()));
        let error = Room::new(dir.path()).wait_for_descriptor(open).unwrap_err();
        assert_eq!(Errno::from_io_error(&error), Some(Errno::IO));
    }

    #[test]
    fn the_blocks_of_root_pay_for_the_reserve_and_for_nothing_more() {
        // The sizes are in MiB.
        for (free, available, held, with_roots, left) in [
            (16, 0, 64, 65, 64),
            (48, 0, 32, 65, 64),
            (56, 0, 0, 65, 40),
            (56, 0, 0, 0, 0),
            (67, 0, 64, 65, 65),
            (567, 500, 64, 65, 564),
        ] {
            let blocks = Blocks {
                size: 4096,
                total: 1024 << 8,
                free: free << 8,
                available: available << 8,
            };
            assert_eq!(
                blocks.left(held << 20, with_roots << 20),
                left << 20,
                "{free} {held}"
            );
        }
    }
}
