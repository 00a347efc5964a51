//! Keeps transparent huge pages (THP) out of the agent's heap, but not out of its pods.
//!
//! The heap is small and sparse, and the kernel would fill its gaps.
//! Children inherit the setting, also across `exec`.

use parking_lot::Mutex;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use std::io;

/// Whether this process has turned THP off. If it was off from the start, it stays off for everyone.
static IS_CHANGED: Mutex<bool> = Mutex::new(false);

/// While this exists, the process gets no further transparent huge pages.
#[must_use]
pub struct SmallPages(());

impl SmallPages {
    pub fn prefer() -> Self {
        let mut is_changed = IS_CHANGED.lock();
        *is_changed |= transparent_huge_pages_are_disabled() == Ok(false)
            && disable_transparent_huge_pages(true).is_ok();
        Self(())
    }
}

impl Drop for SmallPages {
    fn drop(&mut self) {
        let mut is_changed = IS_CHANGED.lock();
        *is_changed = *is_changed && disable_transparent_huge_pages(false).is_err();
    }
}

/// Lets `spawn` start a child with the setting that this process has inherited.
/// Every ancestor of a pod needs that.
pub fn as_inherited<T>(spawn: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let is_changed = IS_CHANGED.lock();
    if !*is_changed {
        return spawn();
    }
    disable_transparent_huge_pages(false)?;
    let child = spawn();
    // A failure only costs memory, and the child must not be lost.
    let _ = disable_transparent_huge_pages(true);
    child
}

#[cfg(test)]
mod tests {
    use super::{SmallPages, as_inherited, io};

    fn child_output() -> io::Result<Vec<u8>> {
        let mut grep = std::process::Command::new("grep");
        Ok(grep.args(["THP_enabled", "/proc/self/status"]).output()?.stdout)
    }

    #[test]
    fn the_runtime_and_a_restarted_agent_get_the_inherited_setting() {
        let inherited = child_output().unwrap();
        let pages = SmallPages::prefer();
        assert_eq!(as_inherited(child_output).unwrap(), inherited);
        assert_eq!(child_output().unwrap(), b"THP_enabled:\t0\n");
        drop(pages);
        assert_eq!(child_output().unwrap(), inherited);
    }
}
