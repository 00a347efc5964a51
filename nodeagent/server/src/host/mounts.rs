//! Sets up shared mount propagation and tmpfs mounts, and unmounts whole directory trees.

use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind_recursive, mount_change, unmount,
};
use std::ffi::CString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Bind-mounts a directory onto itself with shared propagation, regardless of the propagation of `/`.
pub(super) fn share(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    if !mount_points(directory)?.iter().any(|m| m == directory) {
        mount_bind_recursive(directory, directory)?;
    }
    mount_change(
        directory,
        MountPropagationFlags::SHARED | MountPropagationFlags::REC,
    )?;
    Ok(())
}

/// Mounts a tmpfs at `path`, unless it is already a mount point. `options` set its mode and owner.
pub(super) fn tmpfs(path: &Path, size_bytes: Option<i64>, options: &str) -> io::Result<()> {
    if is_mount_point(path)? {
        return Ok(());
    }
    let size = size_bytes.map_or_else(String::new, |size| format!(",size={size}"));
    let attempt = |more: &str| -> io::Result<()> {
        let options = CString::new(format!("{options}{size}{more}")).map_err(io::Error::other)?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        Ok(mount("tmpfs", path, "tmpfs", flags, options.as_c_str())?)
    };
    // Secrets must not be swapped to disk. `noswap` exists since Linux 6.4.
    match attempt(",noswap") {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => attempt(""),
        result => result,
    }
}

pub(super) fn is_mount_point(path: &Path) -> io::Result<bool> {
    Ok(mount_points(path)?.iter().any(|m| m == path))
}

/// Unmounts everything at and below the path, then removes the directory. Removes nothing while something is still
/// mounted, because that could be a user's data.
pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path).is_err() {
        return Ok(());
    }
    let mut points = mount_points(path)?;
    points.sort_by_key(|p| std::cmp::Reverse(p.components().count()));
    for point in points {
        match unmount(&point, UnmountFlags::NOFOLLOW) {
            // With shared propagation a mount can be listed twice, and the first unmount removes both.
            Ok(()) | Err(Errno::INVAL) => {}
            // The mount is busy, so detach it lazily.
            Err(_) => unmount(&point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?,
        }
    }
    if !mount_points(path)?.is_empty() {
        let text = format!("{} still contains mount points", path.display());
        return Err(io::Error::new(io::ErrorKind::ResourceBusy, text));
    }
    let removed = if fs::symlink_metadata(path)?.is_dir() {
        super::tree::remove(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Mount points at and below `path`.
fn mount_points(path: &Path) -> io::Result<Vec<PathBuf>> {
    let table = fs::read("/proc/self/mountinfo")?;
    Ok(points_in(&table, path))
}

/// Finds the mount points at and below `path` in mountinfo. `table` may be invalid UTF-8, because it contains the names
/// of `subPath` files, which pods choose.
fn points_in(table: &[u8], path: &Path) -> Vec<PathBuf> {
    let table = String::from_utf8_lossy(table);
    let points = table.lines().filter_map(|line| line.split(' ').nth(4));
    let points = points.map(|point| PathBuf::from(unescape(point)));
    points.filter(|point| point.starts_with(path)).collect()
}

/// Decodes the octal escapes with which mountinfo writes whitespace and backslashes.
fn unescape(text: &str) -> String {
    text.replace("\\040", " ")
        .replace("\\011", "\t")
        .replace("\\012", "\n")
        .replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::{mount_points, remove_tree, share, tmpfs};
    use std::fs;

    /// As under systemd, where `/` is shared: a mount in the pods' directory is visible through two mounts.
    #[test]
    fn a_mount_below_shared_ones_is_taken_down_at_the_first_try() {
        let directory = tempfile::tempdir().expect("a directory");
        let machine = directory.path().join("machine");
        let volume = machine.join("pods/volume");
        share(&machine).expect("a shared mount; this test needs root");
        share(&machine.join("pods")).expect("a shared mount below");
        fs::create_dir(&volume).expect("a directory");
        tmpfs(&volume, None, "mode=0755").expect("a volume");
        let twice = mount_points(&volume).expect("mounts").len();
        let removed = remove_tree(&volume);
        let left = mount_points(&volume).expect("mounts").len();
        remove_tree(&machine).expect("cleaned up");
        assert_eq!((twice, left), (2, 0));
        removed.expect("taken down");
    }

    #[test]
    fn a_name_that_is_not_utf_8_does_not_hide_the_mounts() {
        let path = std::path::Path::new("/pods/a");
        assert_eq!(super::points_in(b"2 1 0:1 /\xff /pods/a rw\n", path), [path]);
    }
}
