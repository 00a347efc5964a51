//! The free space of a store's disk, and a file that reserves some of it.
//!
//! On a full disk, half of the reserve is released while the store needs new blocks, and what is left is taken back.
//! The other half goes only to a write that has failed. So a program that keeps filling the disk doesn't get it at once.

use crate::reserve::{self, RESERVE};
use parking_lot::Mutex;
use rustix::fs::statvfs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The reserve is an eighth of the disk, up to this size: a flush of all write buffers and a few files of the log.
const MAX_RESERVE: u64 = 64 << 20;
/// The reserve leaves this much free, for small files.
const SLACK: u64 = 1 << 20;
/// The pause between two attempts to write to a full disk.
const PAUSE: Duration = Duration::from_millis(50);
/// A write gives up after this many pauses in which nobody has kept the reserve: the member is stopping, or none runs.
const UNATTENDED_PAUSES: u32 = 200;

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

/// The disk of a data directory.
pub struct Room {
    dir: PathBuf,
    /// The size of the file system, if it reports one.
    pub total: Option<u64>,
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
    /// The free bytes that only root could use when the reserve was released. If root has filled the disk, the
    /// released blocks are reported as free, but not as available.
    withheld: Option<u64>,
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
        let state = self.state.lock();
        Some(self.free(&state)?.saturating_add(self.held()))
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
        let Some(free) = self.free(&state) else { return };
        let held = self.held();
        let left = free.saturating_add(held);
        let is_short = left < self.reserve() * 2;
        self.was_short.store(is_short, Ordering::SeqCst);
        if is_short && (state.borrowers > 0 || is_needed()) {
            return self.lend_half(&mut state);
        }
        state.is_lent = false;
        let size = self.reserve().min(left.saturating_sub(SLACK));
        if size >= held + SLACK {
            state.withheld = None;
            if let Err(error) = reserve::grow(&self.dir, size) {
                tracing::debug!(%error, "failed to reserve disk space");
            }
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

    /// Repeats `attempt`, with the reserve, while it fails because the disk is full. It must be safe to repeat, which a
    /// sync of earlier writes is not.
    pub fn wait_for_space<T, E>(
        &self,
        is_full: impl Fn(&E) -> bool,
        mut attempt: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let mut outcome = attempt();
        if outcome.as_ref().is_err_and(&is_full) {
            outcome = self.lend(&mut attempt);
        }
        if !outcome.as_ref().is_err_and(&is_full) {
            return outcome;
        }
        tracing::warn!(path = %self.dir.display(), "the disk is full; the store waits for space");
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let outcome = self.lend(|| {
            if self.is_tight() {
                self.release(&mut self.state.lock(), 0);
            }
            let (mut seen, mut unattended) = (0, 0);
            while outcome.as_ref().is_err_and(&is_full) && unattended < UNATTENDED_PAUSES {
                #[allow(
                    clippy::disallowed_methods,
                    reason = "only a real disk gets here, in a blocking call"
                )]
                std::thread::sleep(PAUSE);
                let kept = self.kept.load(Ordering::Relaxed);
                unattended = if kept == seen { unattended + 1 } else { 0 };
                seen = kept;
                outcome = attempt();
            }
            outcome
        });
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        outcome
    }

    fn free(&self, state: &State) -> Option<u64> {
        let disk = statvfs(&self.dir).ok()?;
        let [free, available] =
            [disk.f_bfree, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        let released = state.withheld.map_or(0, |withheld| free.saturating_sub(withheld));
        Some(available.max(released))
    }

    fn held(&self) -> u64 {
        reserve::held(&self.dir)
    }

    fn lend_half(&self, state: &mut State) {
        if !state.is_lent && self.is_tight() {
            state.is_lent = true;
            self.release(state, self.held() / 2);
        }
    }

    /// Shrinks the reserve to `kept` bytes.
    fn release(&self, state: &mut State, kept: u64) {
        if self.held() == 0 {
            return;
        }
        let disk = statvfs(&self.dir).ok();
        let withheld = disk.map(|disk| disk.f_bfree.saturating_sub(disk.f_bavail) * disk.f_frsize);
        state.withheld = state.withheld.or(withheld);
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
