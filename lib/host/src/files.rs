//! Writes files atomically and durably, with their final permissions from the start.

mod theirs;

pub use theirs::write_theirs;

use anyhow::Context as _;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind::{NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Mode of files that everyone may read.
pub const PUBLIC: u32 = 0o644;
/// Mode of files that only the owner may read: keys, tokens, client credentials.
pub const SECRET: u32 = 0o600;
const STICKY: u32 = 0o1000;

/// Like [`disk::write`], with the path in the error.
pub fn write(path: &Path, content: &[u8], mode: u32) -> anyhow::Result<()> {
    disk::write(path, content, mode).with_context(|| format!("failed to write {}", path.display()))
}

/// Returns `path` with `.SUFFIX` appended.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{suffix}"));
    name.into()
}

/// Like [`disk::remove_file`], with the path in the error.
pub fn remove(path: &Path) -> anyhow::Result<()> {
    disk::remove_file(path).with_context(|| format!("failed to remove {}", path.display()))
}

/// Renames a file that is in the way to `PATH.replaced-N`, and says so.
pub fn set_aside(path: &Path) -> anyhow::Result<()> {
    let mut names = (1..u32::MAX).map(|number| with_suffix(path, &format!("replaced-{number}")));
    let aside = names
        .find(|name| name.symlink_metadata().is_err())
        .context("failed to find an unused name")?;
    disk::rename(path, &aside).with_context(|| format!("failed to rename {}", path.display()))?;
    eprintln!("the former {} is kept as {}", path.display(), aside.display());
    Ok(())
}

/// Lists a directory, sorted. The list is empty if there is no directory at this path.
pub fn entries(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let listed =
        std::fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = match listed {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Vec::new(),
        listed => listed.with_context(|| format!("failed to read {}", directory.display()))?,
    };
    paths.sort();
    Ok(paths)
}

/// Creates a temporary file at `path` and unlinks it at once. `path` must not be in use.
/// The content disappears when the process exits, even after a crash.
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

/// Reads a file, or returns `None` if there is none. One that can't be read is an error.
pub fn read_if_present(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == NotFound => Ok(None),
        read => read
            .map(Some)
            .with_context(|| format!("failed to read {}", path.display())),
    }
}

/// Creates an empty file that only the owner may read.
/// An existing file is replaced, because it would keep its mode.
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

/// Creates a directory that only the owner may read, with its parents. An existing directory is made private
/// too. Its mode is left alone if it belongs to another user, is read-only, or is shared like `/tmp`.
pub fn private_directory(path: &Path) -> anyhow::Result<()> {
    let attempt = || {
        let is_new = |directory: &&Path| !directory.as_os_str().is_empty() && !directory.exists();
        let new: Vec<&Path> = path.ancestors().take_while(is_new).collect();
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)?;
        new.into_iter().try_for_each(disk::sync_parent)?;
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

/// Like [`private_directory`], for a directory that a flag names. A shared one keeps its mode.
pub fn chosen_directory(path: &Path) -> anyhow::Result<()> {
    if !is_shared(path)? {
        private_directory(path)?;
    }
    Ok(())
}

/// Whether other users may need this directory: it has files, and isn't named after Trireme.
pub fn is_shared(path: &Path) -> anyhow::Result<bool> {
    let is_ours = path
        .file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"trireme"));
    Ok(!is_ours && entries(path)?.iter().any(|entry| !entry.ends_with("lost+found")))
}

/// Fails if `path` is a file with content that isn't `what`, which has `magic` at `offset`.
pub fn ensure_replaceable(path: &Path, what: &str, offset: u64, magic: &[u8]) -> anyhow::Result<()> {
    if path
        .metadata()
        .is_ok_and(|found| found.is_file() && found.len() > 0)
    {
        let mut found = vec![0; magic.len()];
        let file = File::open(path).with_context(|| format!("failed to read {}", path.display()))?;
        anyhow::ensure!(
            file.read_exact_at(&mut found, offset).is_ok() && found == magic,
            "{} exists and isn't {what}; remove it, or choose another name",
            path.display()
        );
    }
    Ok(())
}

/// Like [`disk::remove_tree`], with the path in the error.
pub fn remove_tree(path: &Path) -> anyhow::Result<()> {
    disk::remove_tree(path).with_context(|| format!("failed to remove {}", path.display()))
}

/// Renames a file or a directory durably.
pub fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    disk::rename(from, to).with_context(|| format!("failed to rename {} to {}", from.display(), to.display()))
}

/// Whether both paths refer to the same inode.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| path.metadata().map(|file| (file.dev(), file.ino())).ok();
    inode(one).is_some() && inode(one) == inode(other)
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
    fn only_an_empty_file_or_one_of_the_same_kind_may_be_replaced() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (content, expected) in [
            ("", true),
            ("-magic-", true),
            ("-m", false),
            ("passphrase", false),
        ] {
            std::fs::write(&file, content).expect("written");
            assert_eq!(
                super::ensure_replaceable(file.path(), "ours", 1, b"magic").is_ok(),
                expected,
                "{content}"
            );
        }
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

    #[test]
    fn a_chosen_directory_with_other_files_keeps_its_mode() {
        let directory = tempfile::tempdir().expect("a directory");
        for after in [0o700, 0o755] {
            std::fs::set_permissions(directory.path(), Permissions::from_mode(0o755)).expect("changed");
            super::chosen_directory(directory.path()).expect("made");
            assert_eq!(mode(directory.path()), after);
            write(&directory.path().join("theirs"), b"", PUBLIC).expect("written");
        }
    }
}
