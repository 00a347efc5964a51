//! Walks directories that pods write to.
//!
//! Invariants:
//! - Entries are reached through descriptors. A link is never followed, even if it appears during the walk.
//! - A tree of any depth needs a fixed amount of stack and descriptors. `std::fs::remove_dir_all` recurses, and a
//!   stack overflow ends the process.

use super::DiskUsage;
use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, openat, statat, unlinkat};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Directories down to this depth stay open. Deeper ones are reopened through `..`.
const OPEN_LEVELS: usize = 32;
const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// A directory above the current one.
struct Ancestor {
    open: Option<File>,
    identity: (u64, u64),
    /// The subdirectory that is being walked.
    entered: CString,
    pending: Vec<CString>,
}

/// Calls `visit` with the parent directory and name of each entry below `root`. A directory is visited after its
/// contents. Entries that disappear meanwhile are skipped.
pub(super) fn walk(root: &Path, mut visit: impl FnMut(&File, &CStr) -> io::Result<()>) -> io::Result<()> {
    let mut visit = |directory: &File, name: &CStr| match visit(directory, name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    let mut current = File::from(openat(CWD, root, DIRECTORY, Mode::empty())?);
    let mut pending = visit_files(&current, &mut visit)?;
    let mut ancestors: Vec<Ancestor> = Vec::new();
    loop {
        if let Some(name) = pending.pop() {
            match openat(&current, &name, DIRECTORY, Mode::empty()) {
                Ok(child) => {
                    ancestors.push(Ancestor {
                        identity: identity(&current)?,
                        open: (ancestors.len() < OPEN_LEVELS).then_some(current),
                        entered: name,
                        pending,
                    });
                    current = child.into();
                    pending = visit_files(&current, &mut visit)?;
                }
                Err(Errno::NOTDIR | Errno::LOOP | Errno::NOENT) => visit(&current, &name)?,
                Err(error) => return Err(error.into()),
            }
        } else if let Some(parent) = ancestors.pop() {
            current = parent
                .open
                .map_or_else(|| ascend(&current, parent.identity), Ok)?;
            pending = parent.pending;
            visit(&current, &parent.entered)?;
        } else {
            return Ok(());
        }
    }
}

/// Removes a directory with its contents.
pub(super) fn remove(root: &Path) -> io::Result<()> {
    walk(root, |directory, name| {
        match unlinkat(directory, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => Ok(unlinkat(directory, name, AtFlags::REMOVEDIR)?),
            result => Ok(result?),
        }
    })?;
    fs::remove_dir(root)
}

/// The disk usage of everything below `root`, as far as it can be read.
pub(super) fn usage(root: &Path) -> DiskUsage {
    let (mut blocks, mut inodes) = (0_i128, 0);
    let walked = walk(root, |directory, name| {
        blocks += i128::from(statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?.st_blocks);
        inodes += 1;
        Ok(())
    });
    if let Err(error) = walked {
        tracing::debug!(path = %root.display(), %error, "failed to measure a directory");
    }
    DiskUsage {
        bytes: i64::try_from(blocks * 512).unwrap_or(i64::MAX),
        inodes,
    }
}

/// Calls `visit` for each entry that is known not to be a directory, and returns the names of the remaining entries.
fn visit_files(
    directory: &File,
    visit: &mut impl FnMut(&File, &CStr) -> io::Result<()>,
) -> io::Result<Vec<CString>> {
    let mut directories = Vec::new();
    for entry in Dir::new(directory.try_clone()?)? {
        let entry = entry?;
        let name = entry.file_name();
        match entry.file_type() {
            _ if name == c"." || name == c".." => {}
            FileType::Directory | FileType::Unknown => directories.push(name.to_owned()),
            _ => visit(directory, name)?,
        }
    }
    Ok(directories)
}

fn ascend(directory: &File, expected: (u64, u64)) -> io::Result<File> {
    let parent = File::from(openat(directory, c"..", DIRECTORY, Mode::empty())?);
    if identity(&parent)? != expected {
        return Err(io::Error::other("a directory was moved while it was read"));
    }
    Ok(parent)
}

fn identity(file: &File) -> io::Result<(u64, u64)> {
    file.metadata().map(|found| (found.dev(), found.ino()))
}

#[cfg(test)]
mod tests {
    use super::{CWD, DIRECTORY, Mode, OPEN_LEVELS, openat, usage, walk};
    use crate::host::{Ownership, mounts, ownership};
    use std::fs;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::{MetadataExt as _, symlink};

    #[test]
    fn a_very_deep_tree_is_measured_given_to_a_group_and_removed_on_a_small_stack() {
        let directory = tempfile::tempdir().expect("a directory");
        let root = directory.path().to_owned();
        let mut deepest = openat(CWD, &root, DIRECTORY, Mode::empty()).expect("opened");
        for _ in 0..3000 {
            rustix::fs::mkdirat(&deepest, "d", Mode::RWXU).expect("a directory");
            deepest = openat(&deepest, "d", DIRECTORY, Mode::empty()).expect("opened");
        }
        let work = move || {
            let file = format!("/proc/self/fd/{}/file", deepest.as_raw_fd());
            let empty = usage(&root);
            fs::write(&file, [1; 1 << 14]).expect("a file");
            assert!(usage(&root).bytes > empty.bytes);
            assert_eq!(usage(&root).inodes, 3001);
            let metadata = || fs::metadata(&file).expect("metadata");
            let ownership = Ownership {
                group: metadata().gid().into(),
                only_if_root_differs: false,
            };
            ownership::apply(&root, ownership).expect("given");
            assert_eq!(metadata().mode() & 0o660, 0o660);
            drop(deepest);
            mounts::remove_tree(&root).expect("removed");
        };
        let thread = std::thread::Builder::new().stack_size(128 << 10).spawn(work);
        thread.expect("a thread").join().expect("no panic");
        assert!(!directory.path().exists());
    }

    #[test]
    fn a_directory_that_becomes_a_link_during_the_walk_is_not_entered() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        for name in ["volume/a", "volume/b", "outside/private"] {
            fs::create_dir_all(path(name)).expect("a directory");
        }
        let mut seen = Vec::new();
        let walked = walk(&path("volume"), |_, name| {
            if seen.is_empty() {
                let other = path(if name == c"a" { "volume/b" } else { "volume/a" });
                fs::remove_dir(&other)?;
                symlink(path("outside"), other)?;
            }
            seen.push(name.to_string_lossy().into_owned());
            Ok(())
        });
        walked.expect("walked");
        seen.sort();
        assert_eq!(seen, ["a", "b"]);
    }

    #[test]
    fn a_directory_that_is_moved_up_does_not_lead_the_walk_out_of_the_tree() {
        let directory = tempfile::tempdir().expect("a directory");
        let deep = directory.path().join("d/".repeat(OPEN_LEVELS + 3));
        fs::create_dir_all(deep.join("last")).expect("directories");
        let walked = walk(directory.path(), |_, name| {
            assert_eq!(name, c"last");
            fs::rename(&deep, directory.path().join("moved"))
        });
        assert!(walked.expect_err("an error").to_string().contains("was moved"));
    }
}
