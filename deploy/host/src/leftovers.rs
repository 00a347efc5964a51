//! Removes mounts and cgroups that container runtimes leave behind.

use crate::process::Identity;
use anyhow::{Context as _, ensure};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};
use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// Mount point of the cgroup file system. With cgroup v1, each hierarchy is a subdirectory.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// A line of proc_pid_mountinfo(5).
struct Mount<'a> {
    id: &'a [u8],
    parent: &'a [u8],
    device: &'a [u8],
    /// The directory within the source file system that forms the root of this mount.
    root: PathBuf,
    point: PathBuf,
}

/// Unmounts everything at or below `directory`, innermost first.
///
/// # Errors
/// Fails if something is still mounted afterwards.
pub fn unmount_below(directory: &Path) -> anyhow::Result<()> {
    let directory = resolved(directory);
    let mut points = mounts_below(&table()?, &directory);
    while let Some(point) = points.first() {
        points.iter().try_for_each(|point| detach(point))?;
        // Read the table again, because unmounting may have uncovered other mounts.
        let left = mounts_below(&table()?, &directory);
        ensure!(left.len() < points.len(), "failed to unmount {}", point.display());
        points = left;
    }
    Ok(())
}

/// Undoes a bind mount of `directory` onto itself. Any other mount at that path is left alone.
pub fn unmount_from_itself(directory: &Path) -> anyhow::Result<()> {
    match directory.canonicalize() {
        Ok(directory) if is_bound_on_itself(&table()?, &directory) => detach(&directory),
        _ => Ok(()),
    }
}

/// Unmounts lazily, because an exiting process may still have a file open.
fn detach(point: &Path) -> anyhow::Result<()> {
    match unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
        // A mount below a shared mount is listed twice, and the first unmount removes both entries.
        Ok(()) | Err(Errno::INVAL | Errno::NOENT) => Ok(()),
        Err(error) => Err(error).with_context(|| format!("failed to unmount {}", point.display())),
    }
}

/// Canonicalizes `path` to match the mount table. A symlink in the last component isn't followed.
fn resolved(path: &Path) -> PathBuf {
    let resolve = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    resolve().unwrap_or_else(|| path.to_owned())
}

fn table() -> anyhow::Result<Vec<u8>> {
    std::fs::read("/proc/self/mountinfo").context("failed to read the table of mounts")
}

/// Parses the mount table as bytes: pods choose some of the paths, so it may not be UTF-8.
fn mounts(table: &[u8]) -> impl DoubleEndedIterator<Item = Mount<'_>> {
    table.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(|byte| *byte == b' ');
        Some(Mount {
            id: fields.next()?,
            parent: fields.next()?,
            device: fields.next()?,
            root: unescape(fields.next()?),
            point: unescape(fields.next()?),
        })
    })
}

/// Returns the mount points at or below `directory`, most recent first.
fn mounts_below(table: &[u8], directory: &Path) -> Vec<PathBuf> {
    let points = mounts(table).rev().map(|mount| mount.point);
    points.filter(|point| point.starts_with(directory)).collect()
}

fn is_bound_on_itself(table: &[u8], directory: &Path) -> bool {
    let Some(mount) = mounts(table).rfind(|mount| mount.point == directory) else {
        return false;
    };
    mounts(table).any(|parent| {
        let covered = directory
            .strip_prefix(&parent.point)
            .map(|rest| parent.root.join(rest));
        parent.id == mount.parent && parent.device == mount.device && covered.as_ref() == Ok(&mount.root)
    })
}

/// Decodes the three-digit octal escapes that the kernel uses for whitespace and backslashes.
fn unescape(mut rest: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let [first, tail @ ..] = rest {
        if let (b'\\', Some(digits)) = (first, tail.get(..3))
            && let Ok(digits) = std::str::from_utf8(digits)
            && let Ok(byte) = u8::from_str_radix(digits, 8)
        {
            bytes.push(byte);
            rest = &tail[3..];
        } else {
            bytes.push(*first);
            rest = tail;
        }
    }
    PathBuf::from(std::ffi::OsStr::from_bytes(&bytes))
}

/// Removes a top-level cgroup and its children after their processes have exited. A cgroup that the kernel refuses to
/// remove is left in place, which is harmless if it is empty.
pub fn remove_cgroups(name: &str) {
    groups(name).iter().for_each(|group| remove_group(group));
}

/// Returns every process in a top-level cgroup and its descendants.
pub fn members_of_cgroup(name: &str) -> Vec<Identity> {
    let (mut directories, mut found) = (groups(name), BTreeSet::new());
    while let Some(directory) = directories.pop() {
        let members = std::fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
        found.extend(members.lines().filter_map(|pid| Identity::of(pid.parse().ok()?)));
        let below = std::fs::read_dir(&directory).into_iter().flatten().flatten();
        let below = below.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        directories.extend(below.map(|entry| entry.path()));
    }
    found.into_iter().collect()
}

/// Returns the possible paths of a top-level cgroup, one per hierarchy.
fn groups(name: &str) -> Vec<PathBuf> {
    let hierarchies = std::fs::read_dir(CGROUP_ROOT).into_iter().flatten().flatten();
    let hierarchies = hierarchies.map(|entry| entry.path()).chain([CGROUP_ROOT.into()]);
    hierarchies.map(|hierarchy| hierarchy.join(name)).collect()
}

fn remove_group(group: &Path) {
    for entry in std::fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_group(&entry.path());
        }
    }
    // Ignore errors: the cgroup may not exist, or may still have processes or children.
    let _kept = std::fs::remove_dir(group);
}

#[cfg(test)]
mod tests {
    use super::{is_bound_on_itself, mounts_below, table, unmount_below};
    use crate::command::run;
    use std::path::{Path, PathBuf};

    #[test]
    fn inner_mounts_come_first_and_neighbours_are_left_alone() {
        let table = "1 0 8:1 / / rw - ext4 x rw\n\
                     2 1 0:5 / /run/a rw - tmpfs x rw\n\
                     3 2 0:6 / /run/a/b\\040c rw - tmpfs x rw\n\
                     4 1 0:7 / /run/ab rw - tmpfs x rw\n";
        assert_eq!(
            mounts_below(table.as_bytes(), Path::new("/run/a")),
            [PathBuf::from("/run/a/b c"), PathBuf::from("/run/a")]
        );
    }

    #[test]
    fn a_disk_is_not_taken_for_a_bind_mount_of_its_directory() {
        let table = "1 0 8:1 / / rw\n2 1 8:1 /a/k /a/k rw\n3 1 8:2 / /b/k rw\n4 1 8:1 /x/c/k /c/k rw\n";
        let bound =
            ["/a/k", "/b/k", "/c/k", "/d"].map(|path| is_bound_on_itself(table.as_bytes(), Path::new(path)));
        assert_eq!(bound, [true, false, false, false]);
    }

    /// Reproduces the mounts under systemd, where a volume is listed twice.
    #[test]
    fn a_mount_below_shared_ones_goes_at_once_and_through_a_link() {
        let directory = tempfile::tempdir().expect("a directory");
        let script = "cd \"$0\"; mkdir -p root/pods/volume; ln -s . link; mount --bind --make-shared root root; \
                      mount --rbind root/pods root/pods; mount -t tmpfs tmpfs root/pods/volume";
        run("sh", &["-ec", script, &directory.path().to_string_lossy()]).expect("this test needs root");
        let count = |path| mounts_below(&table().expect("mounts"), &directory.path().join(path)).len();
        let before = count("root/pods/volume");
        let unmounted = unmount_below(&directory.path().join("link/root/pods"));
        let after = count("root/pods");
        unmount_below(directory.path()).expect("cleaned up");
        unmounted.expect("unmounted");
        assert_eq!((before, after), (2, 0));
    }
}
