//! Reads and writes single files. Changes are durable in call order, so after a crash a later file never
//! exists without the earlier ones.

use std::fs::{self, File};
use std::io::ErrorKind::{InvalidInput, NotFound, PermissionDenied, Unsupported};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Replaces `path` atomically. The file has `mode`, less the umask, from the start.
/// A link at `path` is replaced, not followed. Only one writer may write a path at a time.
pub fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let draft = draft_of(path);
    // A draft that a crash has left could have another mode.
    remove_file(&draft)?;
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&draft)?;
    // Sync before the rename, or a crash could leave `path` with neither the old content nor the new.
    let written = file.write_all(content).and_then(|()| file.sync_all());
    written.and_then(|()| rename(&draft, path)).inspect_err(|_| {
        // The first error is the one to report, and the next write removes the draft anyway.
        let _ = fs::remove_file(&draft);
    })
}

/// The suffix names Trireme, because users have files such as `config.new` of their own.
fn draft_of(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".trireme.new");
    name.into()
}

/// Reads a file, or returns `None` if it doesn't exist.
///
/// # Errors
/// A dangling link on the way is an error too, because it may lead to a disk that isn't mounted yet.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == NotFound => {
            match path.ancestors().find(|above| above.symlink_metadata().is_ok()) {
                Some(link) if link.is_symlink() && !link.try_exists()? => Err(io::Error::other(format!(
                    "the target of the link {} is missing",
                    link.display()
                ))),
                _ => Ok(None),
            }
        }
        read => read.map(Some),
    }
}

/// Removes a file or link. Succeeds if it doesn't exist.
pub fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(path)),
    }
}

/// Renames a file or directory, and syncs both parent directories.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)?;
    if from.parent() != to.parent() {
        sync_parent(from)?;
    }
    Ok(())
}

/// Syncs the parent directory of `path`, which makes its directory entry durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    match File::open(parent.unwrap_or(Path::new("."))).and_then(|directory| directory.sync_all()) {
        // Some file systems can't sync directories, and a directory may be writable without being readable.
        Err(error) if matches!(error.kind(), InvalidInput | Unsupported | PermissionDenied) => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::{read, write};
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_write_changes_no_other_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::write(path("soft.new"), "theirs").unwrap();
        symlink(path("soft.new"), path("soft")).unwrap();
        fs::hard_link(path("soft.new"), path("hard")).unwrap();
        for name in ["soft", "hard"] {
            write(&path(name), b"ours", 0o600).unwrap();
            assert_eq!(read(&path(name)).unwrap().unwrap(), b"ours");
        }
        assert_eq!(fs::read(path("soft.new")).unwrap(), b"theirs");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3);
    }

    #[test]
    fn a_file_behind_a_dangling_link_is_not_absent() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        symlink(path("disk"), path("data")).unwrap();
        assert!(read(&path("data/a/state")).is_err());
        fs::create_dir(path("disk")).unwrap();
        assert_eq!(read(&path("data/a/state")).unwrap(), None);
    }
}
