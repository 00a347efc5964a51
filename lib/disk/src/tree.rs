//! Walks and removes trees, also while others write to them.
//!
//! Invariants:
//! - Entries are reached through descriptors. A link is never followed, even if it appears during the walk.
//! - A mount is never entered. The kernel tells which mount an open directory belongs to; paths
//!   aren't compared.
//! - A tree of any depth needs a fixed amount of stack and descriptors.
//!   `std::fs::remove_dir_all` recurses, and a stack overflow ends the process. Clippy forbids it, so
//!   this is the one way to delete a tree.

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, StatxFlags, openat, statx, unlinkat};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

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

/// Calls `visit` with the parent directory and name of each entry below `root`. A directory is visited after
/// its contents. Entries that disappear meanwhile are skipped, and so are directories that are mount points.
/// `root` itself may be a mount point.
pub fn walk(root: &Path, visit: impl FnMut(&File, &CStr) -> io::Result<()>) -> io::Result<()> {
    walk_from(
        openat(CWD, plain(root), DIRECTORY, Mode::empty())?.into(),
        visit,
        |_| Ok(()),
    )
}

fn walk_from(
    mut current: File,
    mut visit: impl FnMut(&File, &CStr) -> io::Result<()>,
    at_mount: impl Fn(&CStr) -> io::Result<()>,
) -> io::Result<()> {
    let mut visit = |directory: &File, name: &CStr| match visit(directory, name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    let mount = mount_id(&current)?;
    let mut pending = visit_files(&current, &mut visit)?;
    let mut ancestors: Vec<Ancestor> = Vec::new();
    loop {
        if let Some(name) = pending.pop() {
            match openat(&current, &name, DIRECTORY, Mode::empty()) {
                Ok(child) if mount_id(&child)? != mount => at_mount(&name)?,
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

/// Removes a file, a link, or a directory with its contents. Succeeds if it doesn't exist.
/// The caller must know that the tree is Trireme's own.
///
/// # Errors
/// `ResourceBusy` when `root` is a mount point or contains one. What is mounted stays as it is.
pub fn remove_tree(root: &Path) -> io::Result<()> {
    let root = plain(root);
    if root.file_name().is_none() {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("{root:?} doesn't end in a name"),
        ));
    }
    let busy = |what: &str| io::Error::new(io::ErrorKind::ResourceBusy, format!("{} {what}", root.display()));
    let removed = match openat(CWD, &root, DIRECTORY, Mode::empty()) {
        Ok(directory) if mount_id(&directory)? != mount_id_of_parent(&root)? => Err(busy("is a mount point")),
        Ok(directory) => {
            let refuse = |name: &CStr| Err(busy(&format!("contains the mount point {name:?}")));
            walk_from(directory.into(), unlink, refuse).and_then(|()| fs::remove_dir(&root))
        }
        Err(Errno::NOTDIR | Errno::LOOP) => fs::remove_file(&root),
        Err(error) => Err(error.into()),
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Whether something is mounted at `path`. Bind mounts count, also those of files.
/// A link and an absent path aren't mount points.
pub fn is_mount_point(path: &Path) -> io::Result<bool> {
    let path = plain(path);
    match openat(
        CWD,
        &path,
        OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
    ) {
        Ok(found) => Ok(path.parent().is_none() || mount_id(found)? != mount_id_of_parent(&path)?),
        Err(Errno::NOENT) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Drops a trailing `/` or `/.`, which would make the kernel follow a link.
fn plain(path: &Path) -> PathBuf {
    path.components().collect()
}

fn unlink(directory: &File, name: &CStr) -> io::Result<()> {
    match unlinkat(directory, name, AtFlags::empty()) {
        Err(Errno::ISDIR) => Ok(unlinkat(directory, name, AtFlags::REMOVEDIR)?),
        result => Ok(result?),
    }
}

fn mount_id_of_parent(path: &Path) -> io::Result<u64> {
    let parent = path.parent().unwrap_or(path).join(".");
    mount_id(openat(
        CWD,
        parent,
        OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
    )?)
}

/// The device number wouldn't do, because a bind mount has that of its source.
pub(crate) fn mount_id(file: impl AsFd) -> io::Result<u64> {
    match statx(
        &file,
        c"",
        AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC,
        StatxFlags::MNT_ID,
    ) {
        Ok(found) if found.stx_mask & StatxFlags::MNT_ID.bits() != 0 => Ok(found.stx_mnt_id),
        _ => mount_id_in_proc(file),
    }
}

/// For kernels before 5.8, and for file systems that don't respond.
fn mount_id_in_proc(file: impl AsFd) -> io::Result<u64> {
    let path = format!("/proc/self/fdinfo/{}", file.as_fd().as_raw_fd());
    // A missing `/proc` must not look like a missing tree.
    let info = fs::read_to_string(&path)
        .map_err(|error| io::Error::other(format!("failed to read {path}: {error}")))?;
    let id = info
        .lines()
        .find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
    id.ok_or_else(|| io::Error::other(format!("{path} names no mount")))
}

/// Calls `visit` for each entry that is known not to be a directory, and returns the names of the
/// remaining entries.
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
    use super::{CWD, DIRECTORY, Mode, OPEN_LEVELS, is_mount_point, openat, remove_tree, walk};
    use std::fs;
    use std::io::ErrorKind::ResourceBusy;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_very_deep_tree_is_removed_on_a_small_stack() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_owned();
        let mut deepest = openat(CWD, &root, DIRECTORY, Mode::empty()).unwrap();
        for _ in 0..3000 {
            rustix::fs::mkdirat(&deepest, "d", Mode::RWXU).unwrap();
            deepest = openat(&deepest, "d", DIRECTORY, Mode::empty()).unwrap();
        }
        drop(deepest);
        let thread = std::thread::Builder::new()
            .stack_size(128 << 10)
            .spawn(move || remove_tree(&root));
        thread.unwrap().join().unwrap().unwrap();
        assert!(!directory.path().exists());
    }

    #[test]
    fn links_are_removed_without_their_targets() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir_all(path("theirs/data")).unwrap();
        fs::create_dir(path("ours")).unwrap();
        assert!(remove_tree(&path("ours/..")).is_err());
        for removed in ["ours/link", "ours/link/", "ours/link/.", "ours"] {
            symlink(path("theirs"), path("ours/link")).unwrap();
            remove_tree(&path(removed)).unwrap();
            assert!(
                path("theirs/data").exists() && !path("ours/link").exists(),
                "{removed}"
            );
        }
        remove_tree(&path("ours")).unwrap();
    }

    #[test]
    fn as_root_a_bind_mount_behind_a_link_is_not_entered() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir_all(path("theirs/data")).unwrap();
        fs::create_dir_all(path("real/pod/a volume")).unwrap();
        symlink(path("real"), path("link")).unwrap();
        let pod = path("link/pod");
        let volume = path("link/pod/a volume");
        rustix::mount::mount_bind(path("theirs"), &volume).expect("this test needs root");
        assert!(is_mount_point(&volume).unwrap() && !is_mount_point(&pod).unwrap());
        let open = fs::File::open(&volume).unwrap();
        assert_eq!(
            super::mount_id(&open).unwrap(),
            super::mount_id_in_proc(open).unwrap()
        );
        walk(&pod, |_, name| panic!("visited {name:?}")).unwrap();
        assert_eq!(remove_tree(&pod).unwrap_err().kind(), ResourceBusy);
        assert_eq!(remove_tree(&volume).unwrap_err().kind(), ResourceBusy);
        crate::mounts::unmount_below(&pod).unwrap();
        remove_tree(&pod).unwrap();
        assert!(path("theirs/data").exists() && !pod.exists());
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
