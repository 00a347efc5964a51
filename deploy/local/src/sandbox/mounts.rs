//! The files that a user's namespaces see: those of the machine, and their own where a cluster writes.

use super::wire::SOCKETS_INSIDE;
use crate::machine;
use anyhow::Context as _;
use nodeagent_server::private_directory::{attach, cover, tree};
use rustix::mount::{MountFlags, mount};
use std::ffi::CStr;
use std::path::Path;
use std::{fs, io};
use trireme_launcher::{SOCKETS, STATE, STATE_INSIDE};

/// The directories in which a cluster creates entries.
const COVERED: [&str; 4] = ["/etc", "/opt", "/var/lib", "/var/log"];
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The name server of slirp4netns, which asks the machine's.
const NAME_SERVER: &str = "nameserver 10.0.2.3\n";
/// The entries of `/run` that the user's programs may need.
/// The others are of the machine's services, which the cluster must not take for its own.
const SHOWN_RUN_ENTRIES: [&str; 5] = ["user", "media", "current-system", "wrappers", "WSL"];
/// Where the machine's version of a covered directory is, inside of it.
const ORIGINAL: &str = ".machine";

/// Mounts everything for the sandbox with this directory.
pub fn make(directory: &Path) -> anyhow::Result<()> {
    let state = tree(&directory.join(STATE))?;
    let sockets = tree(&directory.join(SOCKETS))?;
    let own = [
        machine::DIRECTORIES,
        &machine::ADD_ON_DIRECTORIES,
        &[STATE_INSIDE, RESOLV_CONF],
    ]
    .concat();
    for covered in COVERED.map(Path::new) {
        cover(covered, ORIGINAL, |entry| {
            !own.iter().any(|own| Path::new(own).starts_with(entry))
        })?;
    }
    cover(Path::new("/run"), ORIGINAL, |entry| {
        SHOWN_RUN_ENTRIES.iter().any(|name| entry.ends_with(name))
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
