//! The files that a user's namespaces see: those of the machine, and their own where a cluster writes.

use super::record::{SOCKETS, SOCKETS_INSIDE, STATE, STATE_INSIDE};
use crate::machine;
use anyhow::Context as _;
use rustix::fs::CWD;
use rustix::mount::{
    MountFlags, MoveMountFlags, OpenTreeFlags, mount, mount_bind_recursive, move_mount, open_tree,
};
use std::ffi::CStr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

/// The directories in which a cluster creates entries.
const COVERED: [&str; 4] = ["/etc", "/opt", "/var/lib", "/var/log"];
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The name server of slirp4netns, which asks the machine's.
const NAME_SERVER: &str = "nameserver 10.0.2.3\n";
/// The entries of `/run` that the user's programs may need.
/// The others are of the machine's services, which the cluster must not take for its own.
const OF_RUN: [&str; 5] = ["user", "media", "current-system", "wrappers", "WSL"];
/// Where the machine's version of a covered directory is, inside of it.
const ORIGINAL: &str = ".machine";

/// Mounts everything for the sandbox with this directory.
pub fn make(directory: &Path) -> anyhow::Result<()> {
    let state = tree(&directory.join(STATE))?;
    let sockets = tree(&directory.join(SOCKETS))?;
    let own = [
        machine::DIRECTORIES,
        &machine::OF_ADD_ONS,
        &[STATE_INSIDE, RESOLV_CONF],
    ]
    .concat();
    for covered in COVERED.map(Path::new) {
        cover(covered, |entry| {
            !own.iter().any(|own| Path::new(own).starts_with(entry))
        })?;
    }
    cover(Path::new("/run"), |entry| {
        OF_RUN.iter().any(|name| entry.ends_with(name))
    })?;
    attach(&state, Path::new(STATE_INSIDE))?;
    attach(&sockets, Path::new(SOCKETS_INSIDE))?;
    fs::write(RESOLV_CONF, NAME_SERVER).with_context(|| format!("failed to write {RESOLV_CONF}"))
}

/// Checks that a new file of a command would outlive the sandbox.
pub fn admit(file: &Path) -> anyhow::Result<()> {
    let known = file.ancestors().find(|path| path.exists());
    anyhow::ensure!(
        !known.is_some_and(|known| COVERED.iter().any(|covered| known == Path::new(covered))),
        "a cluster without root can't use {}; choose another directory",
        file.display()
    );
    Ok(())
}

/// Shows the delegated cgroup as the root, and leaves it, so that its children can have controllers.
pub fn make_cgroups() -> io::Result<()> {
    let root = Path::new("/sys/fs/cgroup");
    // The kernel refuses to mount a file system directly on top of itself.
    for kind in ["tmpfs", "cgroup2"] {
        mount(kind, root, kind, MountFlags::empty(), None::<&CStr>)?;
    }
    fs::create_dir_all(root.join("init"))?;
    fs::write(root.join("init/cgroup.procs"), "0")
}

/// Replaces a directory by a writable one that has the entries which `keeps` accepts.
/// An overlay wouldn't do, because it can't copy up what belongs to the machine's root.
fn cover(directory: &Path, keeps: impl Fn(&Path) -> bool) -> anyhow::Result<()> {
    let machines = tree(directory)?;
    let attempt = || {
        mount("tmpfs", directory, "tmpfs", MountFlags::empty(), c"mode=755")?;
        attach(&machines, &directory.join(ORIGINAL))?;
        for entry in fs::read_dir(directory.join(ORIGINAL))? {
            let entry = entry?;
            let original = entry.path();
            let shown = directory.join(entry.file_name());
            match entry.file_type()? {
                _ if !keeps(&shown) => {}
                kind if kind.is_symlink() => symlink(original.read_link()?, &shown)?,
                kind if kind.is_dir() => {
                    fs::create_dir(&shown)?;
                    mount_bind_recursive(&original, &shown)?;
                }
                // Unlike a mount, a link follows a file that is replaced.
                _ => symlink(&original, &shown)?,
            }
        }
        anyhow::Ok(())
    };
    attempt().with_context(|| format!("failed to mount a private {}", directory.display()))
}

/// Returns a copy of the directory's mounts, which stays usable when the directory is covered.
fn tree(directory: &Path) -> anyhow::Result<OwnedFd> {
    let flags =
        OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
    open_tree(CWD, directory, flags)
        .with_context(|| format!("failed to copy the mounts of {}", directory.display()))
}

fn attach(tree: &OwnedFd, target: &Path) -> anyhow::Result<()> {
    let attempt = || {
        fs::create_dir(target)?;
        io::Result::Ok(move_mount(
            tree,
            "",
            CWD,
            target,
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
        )?)
    };
    attempt().with_context(|| format!("failed to mount {}", target.display()))
}
