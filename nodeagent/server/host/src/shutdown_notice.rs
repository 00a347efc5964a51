//! Tells an agent without systemd that its machine is shutting down, and will go on as it was.
//!
//! The notice is a lock on a file in the agent's run directory. It ends with the process that holds it, so an
//! interrupted shutdown can't make a later restart of the agent stop the pods. The file may hold a limit for
//! the grace periods, in seconds.

use nodeagent_core::Shutdown;
use std::fs::{File, TryLockError};
use std::io::{self, Write as _};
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
    pub fn give(run_dir: &Path, most_seconds: Option<u32>) -> io::Result<Self> {
        // Whoever can read the file can lock it.
        let mut lock = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(run_dir.join(FILE))?;
        lock.lock()?;
        lock.set_len(0)?;
        if let Some(seconds) = most_seconds {
            write!(lock, "{seconds}")?;
        }
        Ok(Self { _lock: lock })
    }

    pub(crate) fn read(run_dir: &Path) -> Option<Shutdown> {
        Self::is_given(run_dir).then(|| {
            let text = std::fs::read_to_string(run_dir.join(FILE)).unwrap_or_default();
            Shutdown::Suspension {
                most_seconds: text.parse().ok(),
            }
        })
    }

    pub fn is_given(run_dir: &Path) -> bool {
        File::open(run_dir.join(FILE))
            .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Shutdown, ShutdownNotice};

    #[test]
    fn the_limit_of_one_notice_does_not_apply_to_the_next() {
        let run = tempfile::tempdir().unwrap();
        for most_seconds in [Some(10), Some(2), None] {
            let _notice = ShutdownNotice::give(run.path(), most_seconds).unwrap();
            assert_eq!(
                ShutdownNotice::read(run.path()),
                Some(Shutdown::Suspension { most_seconds })
            );
        }
    }

    #[test]
    fn a_notice_lasts_only_as_long_as_it_is_held() {
        let run = tempfile::tempdir().unwrap();
        assert!(!ShutdownNotice::is_given(run.path()));
        let notice = ShutdownNotice::give(run.path(), None).unwrap();
        assert!(ShutdownNotice::is_given(run.path()));
        drop(notice);
        assert!(!ShutdownNotice::is_given(run.path()));
    }
}
