//! Reads the kernel's table of mounts, and unmounts. No deletion relies on this table for its safety.

use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// A line of proc_pid_mountinfo(5).
struct Mount<'a> {
    id: &'a [u8],
    parent: &'a [u8],
    device: &'a [u8],
    /// The directory within the source file system that forms the root of this mount.
    root: PathBuf,
    point: PathBuf,
}

/// Returns the mount points at or below `directory`, most recent first. A link at `directory` isn't followed.
pub fn below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(mounts_below(&table()?, &resolved(directory)))
}

/// Unmounts everything at or below `directory`, innermost first.
///
/// # Errors
/// Fails if something is still mounted afterwards.
pub fn unmount_below(directory: &Path) -> io::Result<()> {
    let directory = resolved(directory);
    let mut points = mounts_below(&table()?, &directory);
    while let Some(point) = points.first() {
        points.iter().try_for_each(|point| detach(point))?;
        // Read the table again, because unmounting may have uncovered other mounts.
        let left = mounts_below(&table()?, &directory);
        if left.len() >= points.len() {
            return Err(still_mounted(point, Errno::BUSY));
        }
        points = left;
    }
    Ok(())
}

/// Undoes a bind mount of `directory` onto itself. Any other mount at that path is left alone.
pub fn unmount_from_itself(directory: &Path) -> io::Result<()> {
    match directory.canonicalize() {
        Ok(directory) if is_bound_on_itself(&table()?, &directory) => detach(&directory),
        _ => Ok(()),
    }
}

/// Unmounts `point`. If it is busy, as when an exiting process still has a file open, it is unmounted lazily.
fn detach(point: &Path) -> io::Result<()> {
    let lazily = |_| unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    match unmount(point, UnmountFlags::NOFOLLOW).or_else(lazily) {
        // A mount below a shared mount is listed twice, and the first unmount removes both entries.
        Ok(()) | Err(Errno::INVAL | Errno::NOENT) => Ok(()),
        Err(error) => Err(still_mounted(point, error)),
    }
}

fn still_mounted(point: &Path, error: Errno) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("failed to unmount {}: {error}", point.display()),
    )
}

/// Canonicalizes `path` to match the mount table. A symlink in the last component isn't followed.
fn resolved(path: &Path) -> PathBuf {
    let resolve = || {
        Some(
            path.parent()?
                .join(".")
                .canonicalize()
                .ok()?
                .join(path.file_name()?),
        )
    };
    resolve().unwrap_or_else(|| path.to_owned())
}

fn table() -> io::Result<Vec<u8>> {
    std::fs::read("/proc/self/mountinfo")
        .map_err(|error| io::Error::other(format!("failed to read the table of mounts: {error}")))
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

#[cfg(test)]
mod tests {
    use super::{is_bound_on_itself, mounts_below, table, unmount_below};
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
        let mounted = std::process::Command::new("sh")
            .args(["-ec", script])
            .arg(directory.path())
            .status();
        assert!(mounted.expect("a shell").success(), "this test needs root");
        let count = |path| mounts_below(&table().expect("mounts"), &directory.path().join(path)).len();
        let before = count("root/pods/volume");
        let unmounted = unmount_below(&directory.path().join("link/root/pods"));
        let after = count("root/pods");
        unmount_below(directory.path()).expect("cleaned up");
        unmounted.expect("unmounted");
        assert_eq!((before, after), (2, 0));
    }
}
