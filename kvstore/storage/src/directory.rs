//! The directories of a store, which other users of the machine must not read.

use rustix::fs::Mode;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

/// Creates `path` with mode 0700, or removes the permissions of group and others from an existing directory.
///
/// A directory that belongs to another user, or is shared like `/tmp`, isn't changed. As in etcd, only a warning is
/// logged in that case.
pub fn store_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let mode = Mode::from_raw_mode(path.metadata()?.mode());
    let private = mode - Mode::RWXG - Mode::RWXO;
    if mode != private && (mode.contains(Mode::SVTX) || rustix::fs::chmod(path, private).is_err()) {
        tracing::warn!(path = %path.display(), "failed to make the directory private; the recommended mode is 0700");
    }
    Ok(())
}
