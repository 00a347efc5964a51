//! Tells an agent without systemd that its machine is shutting down, and will go on as it was.
//!
//! The notice is a lock on a file in the agent's run directory. It ends with the process that holds it, so an
//! interrupted shutdown can't make a later restart of the agent stop the pods.

use nodeagent_core::Shutdown;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

const FILE: &str = "shutdown.lock";

/// While this exists, an agent that is told to stop ends its pods first.
#[must_use]
pub struct ShutdownNotice {
    _lock: File,
}

impl ShutdownNotice {
    /// # Errors
    /// When the file can't be created or locked.
    pub fn give(run_dir: &Path) -> io::Result<Self> {
        // Whoever can read the file can lock it.
        let lock = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(run_dir.join(FILE))?;
        lock.lock()?;
        Ok(Self { _lock: lock })
    }

    pub(crate) fn read(run_dir: &Path) -> Option<Shutdown> {
        Self::is_given(run_dir).then_some(Shutdown::Suspension)
    }

    pub fn is_given(run_dir: &Path) -> bool {
        File::open(run_dir.join(FILE))
            .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }
}

#[cfg(test)]
mod tests {
    use super::ShutdownNotice;

    #[test]
    fn a_notice_lasts_only_as_long_as_it_is_held() {
        let run = tempfile::tempdir().unwrap();
        assert!(!ShutdownNotice::is_given(run.path()));
        let notice = ShutdownNotice::give(run.path()).unwrap();
        assert!(ShutdownNotice::is_given(run.path()));
        drop(notice);
        assert!(!ShutdownNotice::is_given(run.path()));
    }
}
