//! Marker files that keep other commands off a machine on which `leave` or `restore` was interrupted.

use anyhow::ensure;
use std::path::Path;

/// File beside the keys. It contains the name of the folders for the former files.
pub const RESTORE_MARKER: &str = "restore-unfinished";
/// File beside the keys that exists while the machine is being cleaned.
pub const LEAVE_MARKER: &str = "leave-unfinished";

/// # Errors
/// When `trireme leave` has begun to clean this machine, and hasn't finished.
pub fn reject_if_leaving(pki: &Path) -> anyhow::Result<()> {
    ensure!(
        !pki.join(LEAVE_MARKER).exists(),
        "`trireme leave` was interrupted on this machine; run it again"
    );
    Ok(())
}

/// # Errors
/// When a restore has begun to replace this machine's files, and hasn't finished.
pub fn reject_if_restoring(pki: &Path) -> anyhow::Result<()> {
    ensure!(
        !pki.join(RESTORE_MARKER).exists(),
        "`trireme restore` was interrupted on this machine; run it again"
    );
    Ok(())
}
