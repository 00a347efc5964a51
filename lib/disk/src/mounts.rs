//! Reads the kernel's table of mounts, and unmounts. No deletion relies on this table for its safety.

use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount};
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
    /// Whether mounts and unmounts inside it propagate to its peers.
    is_shared: bool,
}

impl<'a> Mount<'a> {
    /// Returns the device and the directory that this mount covers.
    fn place(&self, all: &[Self]) -> Option<(&'a [u8], PathBuf)> {
        let parent = all.iter().find(|parent| parent.id == self.parent)?;
        let rest = self.point.strip_prefix(&parent.point).ok()?;
        Some((parent.device, parent.root.join(rest)))
    }

    fn is_bound_on_itself(&self, all: &[Self]) -> bool {
        self.place(all) == Some((self.device, self.root.clone()))
    }

    /// Returns this mount and the copies that propagation has made of it.
    fn copies<'b>(&self, all: &'b [Self]) -> Vec<&'b Self> {
        let place = self.place(all);
        all.iter()
            .filter(|other| {
                other.device == self.device && other.root == self.root && other.place(all) == place
            })
            .collect()
    }
}

/// Whether `directory` is on a mount with shared propagation.
pub fn is_shared(directory: &Path) -> io::Result<bool> {
    let id = crate::tree::mount_id(std::fs::File::open(directory)?)?.to_string();
    let table = table()?;
    Ok(mounts(&table).any(|mount| mount.id == id.as_bytes() && mount.is_shared))
}

/// Returns the mount points at or below `directory`, most recent first. A link at `directory` isn't followed.
pub fn below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(mounts_below(&table()?, &resolved(directory)))
}

/// Unmounts everything at or below `directory`, innermost first.
/// What is mounted inside the source of a bind mount stays mounted there.
///
/// # Errors
/// Fails if something is still mounted afterwards.
pub fn unmount_below(directory: &Path) -> io::Result<()> {
    let directory = resolved(directory);
    let mut before = usize::MAX;
    // Unmounting may uncover other mounts.
    loop {
        let table = table()?;
        let mut points = mounts_below(&table, &directory);
        match points.first() {
            None => return Ok(()),
            Some(point) if points.len() >= before => return Err(still_mounted(point, Errno::BUSY)),
            Some(_) => before = points.len(),
        }
        if points.len() > 1
            && let Some(tied) = tied_to_source(&table, &directory)?
        {
            for point in &tied {
                mount_change(point, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)
                    .map_err(|error| still_mounted(point, error))?;
            }
            points = tied;
        }
        points.iter().try_for_each(|point| detach(point))?;
    }
}

/// Finds a bind mount below `directory` that has an inner mount in common with its source.
/// Unmounting that would propagate to the source, so the bind mount and its copies must become
/// private first. Returns their mount points.
///
/// # Errors
/// Fails if one of them is covered, so that no path leads to it.
fn tied_to_source(table: &[u8], directory: &Path) -> io::Result<Option<Vec<PathBuf>>> {
    let all: Vec<_> = mounts(table).collect();
    let is_below = |mount: &Mount<'_>| mount.point.starts_with(directory);
    for outer in all
        .iter()
        .filter(|outer| is_below(outer) && outer.is_shared && !outer.is_bound_on_itself(&all))
    {
        for inner in all
            .iter()
            .filter(|inner| inner.parent == outer.id && !inner.is_bound_on_itself(&all))
        {
            let copies = outer.copies(&all);
            let in_source = inner
                .copies(&all)
                .into_iter()
                .find(|other| !is_below(other) && copies.iter().all(|copy| copy.id != other.parent));
            let Some(in_source) = in_source else { continue };
            let points: Vec<_> = copies.iter().map(|copy| copy.point.clone()).collect();
            if points
                .iter()
                .any(|point| all.iter().filter(|mount| mount.point == *point).count() > 1)
            {
                return Err(io::Error::other(format!(
                    "failed to unmount {}: that would also unmount {}; unmount it first",
                    outer.point.display(),
                    in_source.point.display()
                )));
            }
            return Ok(Some(points));
        }
    }
    Ok(None)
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
    std::fs::read("/proc/thread-self/mountinfo")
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
            is_shared: fields
                .take_while(|field| *field != b"-")
                .any(|field| field.starts_with(b"shared:")),
        })
    })
}

/// Returns the mount points at or below `directory`, most recent first.
fn mounts_below(table: &[u8], directory: &Path) -> Vec<PathBuf> {
    let points = mounts(table).rev().map(|mount| mount.point);
    points.filter(|point| point.starts_with(directory)).collect()
}

fn is_bound_on_itself(table: &[u8], directory: &Path) -> bool {
    let all: Vec<_> = mounts(table).collect();
    let top = all.iter().rfind(|mount| mount.point == directory);
    top.is_some_and(|mount| mount.is_bound_on_itself(&all))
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

    #[test]
    fn as_root_a_mount_inside_the_source_of_a_bind_mount_stays() {
        for (before, inner, is_removed) in [
            ("true", "source/inner", true),
            ("mount --bind pods alias", "source/inner", true),
            ("mount --bind pods pods", "source/inner", false),
            ("true", "source", false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let path = |name: &str| directory.path().join(name);
            let script = format!(
                "mount -t tmpfs --make-shared tmpfs \"$0\"; cd \"$0\"; mkdir -p source/inner pods/volume alias; {before}; \
                 mount --bind source pods/volume; mount -t tmpfs tmpfs {inner}"
            );
            let mounted = std::process::Command::new("sh")
                .args(["-ec", &script])
                .arg(directory.path())
                .status();
            assert!(mounted.unwrap().success(), "this test needs root");
            let removed =
                unmount_below(&path("pods/volume")).and_then(|()| std::fs::remove_dir(path("pods/volume")));
            let is_kept = crate::is_mount_point(&path(inner)).unwrap();
            unmount_below(directory.path()).unwrap();
            assert_eq!(
                (is_kept, removed.is_ok()),
                (true, is_removed),
                "{before}: {removed:?}"
            );
        }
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
