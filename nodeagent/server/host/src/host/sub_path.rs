//! Mounts and reads sub-paths of volumes safely. The kernel resolves every path inside the volume, so
//! symbolic links can't escape it, and the resulting file descriptor is mounted, not the path.

use super::{directories, mounts};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat, openat2};
use std::fs;
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

pub(super) fn bind(volume: &Path, sub_path: &str, target: &Path) -> io::Result<PathBuf> {
    let sub_path = &resolve(volume, sub_path)?;
    let root = openat(CWD, volume, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let opened = match open_below(&root, sub_path) {
        Ok(opened) => opened,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create_below(&root, sub_path)?;
            open_below(&root, sub_path)?
        }
        Err(error) => return Err(error),
    };
    let through = PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()));
    // Remove an earlier bind mount, so that a restarted container sees the current version of the file.
    mounts::unmount(target)?;
    mounts::remove_if_empty(target)?;
    directories::create_parent(target)?;
    if fs::metadata(&through)?.is_dir() {
        fs::create_dir_all(target)?;
    } else {
        fs::File::options().append(true).create(true).open(target)?;
    }
    rustix::mount::mount_bind(&through, target)?;
    Ok(target.to_owned())
}

/// Follows the links in the part of `sub_path` that exists, as the machine sees them, like the kubelet's
/// `doBindSubPath`. Safety doesn't depend on this: a link that appears later is resolved inside the volume.
fn resolve(volume: &Path, sub_path: &str) -> io::Result<PathBuf> {
    let outside = || {
        let text = format!("subPath {sub_path:?} leads out of the volume");
        io::Error::new(io::ErrorKind::InvalidInput, text)
    };
    if sub_path.starts_with('/') || sub_path.split('/').any(|part| part == "..") {
        return Err(outside());
    }
    let volume = volume.canonicalize()?;
    let mut path = volume.clone();
    for part in Path::new(sub_path) {
        path.push(part);
        if path.is_symlink() {
            // One error for all cases, so that a pod doesn't learn which files the machine has.
            let target = path.canonicalize().ok();
            path = target
                .filter(|target| target.starts_with(&volume))
                .ok_or_else(outside)?;
        }
    }
    Ok(path.strip_prefix(&volume).map_err(|_| outside())?.to_owned())
}

/// Reads a regular file of at most `max` bytes inside `volume`.
pub(super) fn read(volume: &Path, path: &str, max: usize) -> io::Result<Vec<u8>> {
    let root = openat(CWD, volume, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let opened = open_below(&root, Path::new(path))?;
    let through = format!("/proc/self/fd/{}", opened.as_raw_fd());
    // Reading a FIFO could block forever.
    if !fs::metadata(&through)?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"));
    }
    let mut data = Vec::new();
    let limit = u64::try_from(max).unwrap_or(u64::MAX);
    fs::File::open(&through)?.take(limit + 1).read_to_end(&mut data)?;
    if data.len() > max {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            "the file is too large",
        ));
    }
    Ok(data)
}

fn open_below(root: &OwnedFd, path: &Path) -> io::Result<OwnedFd> {
    let path = Path::new(".").join(path);
    Ok(openat2(
        root,
        path,
        OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
        ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
    )?)
}

/// Creates the directories of `path` with the mode of the volume's root, like the kubelet's `doSafeMakeDir`.
fn create_below(root: &OwnedFd, path: &Path) -> io::Result<()> {
    let mode = Mode::from_raw_mode(rustix::fs::fstat(root)?.st_mode & 0o7777);
    let mut done = PathBuf::new();
    for part in path {
        let parent = open_below(root, &done)?;
        match rustix::fs::mkdirat(&parent, part, Mode::from_raw_mode(0o700)) {
            Err(rustix::io::Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
            Ok(()) => {
                let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let made = openat(&parent, part, flags, Mode::empty())?;
                // Set the mode explicitly, because the umask applies at creation.
                rustix::fs::fchmod(&made, mode)?;
            }
        }
        done.push(part);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{read, resolve};
    use std::os::unix::fs::symlink;

    #[test]
    fn a_sub_path_follows_only_links_that_end_in_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path();
        std::fs::create_dir(volume.join("own")).unwrap();
        symlink(volume.join("own"), volume.join("inside")).unwrap();
        assert_eq!(resolve(volume, "./inside/new").unwrap().to_str(), Some("own/new"));
        for (name, target) in [("up", "../"), ("root", "/"), ("absolute", "/own")] {
            symlink(target, volume.join(name)).unwrap();
            assert!(resolve(volume, name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_file_outside_of_the_volume_is_never_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let volume = dir.path().join("volume");
        std::fs::create_dir(&volume).expect("a volume");
        std::fs::write(dir.path().join("secret"), "x").expect("a file");
        std::fs::write(volume.join("own"), "own").expect("a file");
        symlink("../secret", volume.join("up")).expect("a link");
        symlink("/own", volume.join("root")).expect("a link");
        assert!(read(&volume, "up", 9).is_err());
        assert!(read(&volume, "../secret", 9).is_err());
        assert_eq!(read(&volume, "root", 9).expect("its own file"), b"own");
        assert!(read(&volume, "own", 2).is_err(), "too large");
        assert!(read(&volume, ".", 9).is_err(), "a directory");
    }
}
