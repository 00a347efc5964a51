//! Writes files atomically and durably, with their final permissions from the start.

mod theirs;

pub use theirs::write_theirs;

use anyhow::Context as _;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Mode of files that everyone may read.
pub const PUBLIC: u32 = 0o644;
/// Mode of files that only the owner may read: keys, tokens, client credentials.
pub const SECRET: u32 = 0o600;
const STICKY: u32 = 0o1000;

/// Replaces `path` atomically: writes a temporary file next to it, syncs it and renames it. Writes are durable in call
/// order, so after a crash a later file never exists without the earlier ones.
pub fn write(path: &Path, content: &[u8], mode: u32) -> anyhow::Result<()> {
    let attempt = || -> std::io::Result<()> {
        let beside = &with_suffix(path, "new");
        // Remove any leftover temporary file, because it could have a different mode.
        match std::fs::remove_file(beside) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(beside)?;
        file.write_all(content)?;
        file.sync_all()?;
        rename(beside, path)
    };
    attempt().with_context(|| format!("failed to write {}", path.display()))
}

/// Returns `path` with `.SUFFIX` appended.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{suffix}"));
    name.into()
}

/// Renames a file or directory, and syncs both parent directories.
pub fn rename(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::rename(from, to)?;
    sync_parent(to)?;
    if from.parent() != to.parent() {
        sync_parent(from)?;
    }
    Ok(())
}

/// Removes a file durably. Succeeds if it doesn't exist.
pub fn remove(path: &Path) -> anyhow::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| sync_parent(path))
            .with_context(|| format!("failed to remove {}", path.display())),
    }
}

/// Syncs the parent directory of `path`, which makes its directory entry durable.
fn sync_parent(path: &Path) -> std::io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    match File::open(parent.unwrap_or(Path::new("."))).and_then(|directory| directory.sync_all()) {
        // Some file systems can't sync directories, and a directory may be writable without being readable.
        Err(error) if matches!(error.kind(), InvalidInput | Unsupported | PermissionDenied) => Ok(()),
        synced => synced,
    }
}

/// Creates a temporary file at `path` and unlinks it at once. `path` must not be in use. The content disappears when
/// the process exits, even after a crash.
pub fn nameless(path: &Path) -> anyhow::Result<File> {
    remove(path)?;
    let mut options = OpenOptions::new();
    let file = options
        .read(true)
        .write(true)
        .create_new(true)
        .mode(SECRET)
        .open(path);
    let file = file.with_context(|| format!("failed to write {}", path.display()))?;
    remove(path)?;
    Ok(file)
}

/// Opens a lock file, and creates it if necessary. Only the owner can read it.
pub fn open_secret(path: &Path) -> anyhow::Result<File> {
    let mut options = OpenOptions::new();
    let file = options
        .create(true)
        .truncate(false)
        .write(true)
        .mode(SECRET)
        .open(path);
    file.with_context(|| format!("failed to open {}", path.display()))
}

/// Reads a text file in UTF-8, or in UTF-16 as PowerShell writes it.
pub fn read(path: &Path) -> anyhow::Result<String> {
    let attempt = || anyhow::Ok(yaml::decode(&std::fs::read(path)?)?.into_owned());
    attempt().with_context(|| format!("failed to read {}", path.display()))
}

/// Creates an empty file that only the owner may read. An existing file is replaced, because it would keep its mode.
pub fn create_secret(path: &Path) -> anyhow::Result<File> {
    let attempt = || {
        if path.symlink_metadata().is_ok_and(|found| found.is_file()) {
            std::fs::remove_file(path)?;
        }
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(SECRET)
            .open(path)
    };
    attempt().with_context(|| format!("failed to write {}", path.display()))
}

/// Creates a directory that only the owner may read, with its parents. An existing directory is made private too. Its
/// mode is left alone if it belongs to another user, is read-only, or is shared like `/tmp`.
pub fn private_directory(path: &Path) -> anyhow::Result<()> {
    let attempt = || {
        let is_new = |directory: &&Path| !directory.as_os_str().is_empty() && !directory.exists();
        let new: Vec<&Path> = path.ancestors().take_while(is_new).collect();
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)?;
        new.into_iter().try_for_each(sync_parent)?;
        if path.metadata()?.mode() & STICKY != 0 {
            return Ok(());
        }
        match support::private_directory(path) {
            Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem) => Ok(()),
            outcome => outcome,
        }
    };
    attempt().with_context(|| format!("failed to create {}", path.display()))
}

/// Removes a directory recursively. Succeeds if it doesn't exist.
pub fn remove_directory(path: &Path) -> anyhow::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("failed to remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{PUBLIC, SECRET, create_secret, private_directory, write};
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;

    fn mode(path: &Path) -> u32 {
        path.metadata().expect("it exists").permissions().mode() & 0o7777
    }

    #[test]
    fn an_existing_directory_becomes_private_unless_it_is_shared() {
        let directory = tempfile::tempdir().expect("a directory");
        for (before, after) in [(0o755, 0o700), (0o1777, 0o1777)] {
            std::fs::set_permissions(directory.path(), Permissions::from_mode(before)).expect("changed");
            private_directory(directory.path()).expect("made");
            assert_eq!(mode(directory.path()), after);
        }
    }

    #[test]
    fn a_secret_does_not_inherit_the_mode_of_the_file_that_it_replaces() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("backup");
        write(&path, b"earlier", PUBLIC).expect("written");
        create_secret(&path).expect("created");
        assert_eq!(mode(&path), SECRET);
    }
}
