//! Sets up shared mount propagation and the mounts that need no program, and unmounts.

use disk::is_mount_point;
use rustix::fs::StatVfsMountFlags;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_bind_recursive, mount_change,
    mount_remount,
};
use std::ffi::CString;
use std::fs;
use std::io;
use std::path::Path;

/// The flags that belong to a mount instead of its file system, with the options that set and clear them.
const FLAGS: [(&str, &str, MountFlags); 9] = [
    ("ro", "rw", MountFlags::RDONLY),
    ("nosuid", "suid", MountFlags::NOSUID),
    ("nodev", "dev", MountFlags::NODEV),
    ("noexec", "exec", MountFlags::NOEXEC),
    ("noatime", "atime", MountFlags::NOATIME),
    ("nodiratime", "diratime", MountFlags::NODIRATIME),
    ("relatime", "norelatime", MountFlags::RELATIME),
    ("strictatime", "nostrictatime", MountFlags::STRICTATIME),
    ("nosymfollow", "symfollow", MountFlags::NOSYMFOLLOW),
];

/// Bind-mounts a directory onto itself with shared propagation, regardless of the propagation of `/`.
pub(super) fn share(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    // The directory may be a link, which is never a mount point itself.
    let directory = &directory.canonicalize()?;
    if !is_mount_point(directory)? {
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

pub(super) fn hugetlbfs(path: &Path, options: &str) -> io::Result<()> {
    let options = CString::new(options).map_err(io::Error::other)?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    Ok(mount("nodev", path, "hugetlbfs", flags, options.as_c_str())?)
}

pub(super) fn bind(source: &Path, target: &Path, options: &[String]) -> io::Result<()> {
    if !is_mount_point(target)? {
        fs::create_dir_all(target)?;
        mount_bind(source, target)?;
    }
    if options.is_empty() {
        return Ok(());
    }
    // A remount replaces all flags, so it must repeat the restrictions of the source.
    let present = rustix::fs::statvfs(target)?.f_flag;
    let mut flags = MountFlags::BIND;
    flags.set(MountFlags::RDONLY, present.contains(StatVfsMountFlags::RDONLY));
    flags.set(MountFlags::NOSUID, present.contains(StatVfsMountFlags::NOSUID));
    flags.set(MountFlags::NODEV, present.contains(StatVfsMountFlags::NODEV));
    flags.set(MountFlags::NOEXEC, present.contains(StatVfsMountFlags::NOEXEC));
    for option in options {
        if let Some((set, _, flag)) = FLAGS
            .iter()
            .find(|(set, clear, _)| option == set || option == clear)
        {
            flags.set(*flag, option == set);
        }
    }
    Ok(mount_remount(target, flags, c"")?)
}

/// Unmounts only `path`. Unmounting what is below a bind mount would propagate to its source.
pub(super) fn unmount_idle(path: &Path) -> io::Result<()> {
    while is_mount_point(path)? {
        rustix::mount::unmount(path, UnmountFlags::NOFOLLOW).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("failed to unmount {}: {error}", path.display()),
            )
        })?;
    }
    Ok(())
}

/// Unmounts everything at and below `path`.
pub(super) fn unmount(path: &Path) -> io::Result<()> {
    // The table of mounts is long, so it is read only if needed. `readlink` doesn't wait for a file system's server.
    match fs::read_link(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        _ => disk::mounts::unmount_below(path),
    }
}

pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    unmount(path)?;
    disk::remove_tree(path)
}

/// Removes a directory or file, unless it has contents. Returns whether it is gone.
pub(super) fn remove_if_empty(path: &Path) -> io::Result<bool> {
    let removed = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir(path),
        Ok(found) if found.is_file() && found.len() > 0 => return Ok(false),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(false),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use super::{StatVfsMountFlags as Flags, bind, remove_tree, share, tmpfs, unmount_idle};
    use disk::mounts::below as mount_points;
    use std::fs;

    #[test]
    fn as_root_a_bind_mount_keeps_the_restrictions_and_the_mounts_of_its_source() {
        let directory = tempfile::tempdir().unwrap();
        let [source, inner, target] =
            ["source", "source/inner", "target"].map(|name| directory.path().join(name));
        let mount = |path: &std::path::Path| {
            fs::create_dir(path)
                .and_then(|()| tmpfs(path, None, "mode=0755"))
                .unwrap()
        };
        mount(&source);
        share(&source).unwrap();
        bind(
            &source,
            &target,
            &["noexec", "dev", "discard", "ro"].map(String::from),
        )
        .unwrap();
        let flags = rustix::fs::statvfs(&target).unwrap().f_flag;
        mount(&inner);
        let is_refused = unmount_idle(&target).is_err();
        let is_kept = disk::is_mount_point(&inner).unwrap();
        remove_tree(directory.path()).unwrap();
        assert!(
            flags.contains(Flags::NOSUID | Flags::NOEXEC | Flags::RDONLY) && !flags.contains(Flags::NODEV)
        );
        assert!(is_refused && is_kept);
    }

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
}
