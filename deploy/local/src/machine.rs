//! Gives each node of a local cluster its own host name, files and mounts.
//!
//! - Each node has a mount and a UTS namespace in addition to its network namespace.
//!   Bind-mounted files keep them alive, so that a restarted agent finds the mounts that its containers use.
//! - Persistent files are under `root` in the node's directory, at the path at which the node sees them.
//!   That is the node's root directory. Without [`Profile::has_own_files`], only [`DIRECTORIES`] are there, and
//!   the nodes' other data is among the host's files.
//! - The nodes of a copy see empty directories in place of other clusters' persistent volumes.
//! - On a node, `/` is a shared mount, as under systemd, because pods may use mount propagation.
//! - A node shares the entries that the host's `/etc` had at its start. A new entry directly in `/etc` isn't
//!   shared: the host's appears at the cluster's next start, and the node's lasts only if it has its own root.

mod root;
mod view;

pub use root::{OWN_PATHS, refuse_links};
pub use view::{Stat, View};

use crate::migrations;
use crate::profile::{Machine, Profile};
use anyhow::Context as _;
use nodeagent_server::private_directory;
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount};
use std::fs::File;
use std::path::{Path, PathBuf};
use trireme_host::command::run;
use trireme_host::files;

/// The directories that every node has to itself: those of `trireme`, the kubelet and CNI plugins.
pub const DIRECTORIES: &[&str] = &[
    "/etc/trireme",
    "/var/lib/trireme-agent",
    "/var/lib/trireme-server",
    NETWORK_CONFIGURATION,
    "/opt/cni/bin",
    "/var/lib/cni",
    "/var/lib/kubelet",
    "/var/log/containers",
    "/var/log/pods",
];
/// The data of add-ons.
pub const ADD_ON_DIRECTORIES: [&str; 2] = ["/var/lib/calico", "/var/lib/longhorn"];
/// Where network plugins write their configuration.
const NETWORK_CONFIGURATION: &str = "/etc/cni/net.d";
/// The agent's directory for sockets and other runtime state.
const RUN: &str = "/run/trireme-agent";
/// Where a node with its own root keeps the entries that it adds to `/etc`.
const OWN_ETC: &str = "/var/lib/trireme-etc";
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The `f_type` of a file that pins a namespace (statfs(2), `NSFS_MAGIC`).
const NAMESPACE_FILES: rustix::fs::FsWord = 0x6e73_6673;
/// In a user namespace, only the system call sets the host name.
const SET_HOST_NAME: &str = "echo \"$0\" > /proc/sys/kernel/hostname || hostname \"$0\"";
/// The directories in `/run` with the namespaces of pods and the sockets of add-ons.
const PRIVATE_RUN_DIRECTORIES: [&str; 7] = [
    "netns",
    "calico",
    "cilium",
    "flannel",
    "istio-cni",
    "nri",
    "ztunnel",
];

/// Creates the node's mount and UTS namespaces unless they exist.
pub fn make(profile: &Profile, node: &Machine) -> anyhow::Result<()> {
    let files = Files::new(profile, node);
    if is_namespace(&files.mounts) {
        return Ok(());
    }
    files.prepare()?;
    let directory = profile.directory_of(node);
    migrations::forget_runtime_configuration(profile, node)?;
    let add_ons = ADD_ON_DIRECTORIES
        .iter()
        .filter(|target| !migrations::is_shared_with_host(&own(&directory, "/"), target));
    let mut binds: Vec<(PathBuf, PathBuf)> = DIRECTORIES
        .iter()
        .chain(add_ons)
        .map(|target| (own(&directory, target), target.into()))
        .collect();
    binds.push((profile.run_directory_of(node), RUN.into()));
    if profile.is_copy {
        let hidden = profile.volumes_of_others()?.into_iter();
        binds.extend(hidden.map(|target| (own(&directory, &target.to_string_lossy()), target)));
    }
    let root = own_root(profile, node);
    for (source, _) in &binds {
        if let Some(root) = &root {
            refuse_links(root, source)?;
        }
        std::fs::create_dir_all(source).with_context(|| format!("failed to create {}", source.display()))?;
    }
    let mounts = format!("--mount={}", files.mounts.display());
    let host_name = format!("--uts={}", files.host_name.display());
    let set_up = || set_up(root.as_deref(), &binds, &resolv_conf(profile));
    unshare(&[
        &mounts,
        &host_name,
        "--propagation",
        "slave",
        "sh",
        "-ec",
        SET_HOST_NAME,
        &node.name,
    ])
    .and_then(|()| private_directory::within(&files.mounts, set_up))
    .or_else(|error| files.remove().and(Err(error)))
    .with_context(|| format!("failed to open the namespaces of {}", node.name))
}

/// Returns the node's root directory, unless it has the host's.
pub fn own_root(profile: &Profile, node: &Machine) -> Option<PathBuf> {
    profile
        .has_own_files
        .then(|| own(&profile.directory_of(node), "/"))
}

/// Makes a node's mounts, inside of its new namespace. `binds` has the source and the target of each bind mount.
fn set_up(root: Option<&Path>, binds: &[(PathBuf, PathBuf)], resolv_conf: &Path) -> anyhow::Result<()> {
    if let Some(root) = root {
        root::enter(root)?;
    }
    mount_change("/", MountPropagationFlags::SHARED | MountPropagationFlags::REC)?;
    // Copies of these mounts would keep other nodes' network namespaces alive. There may be none.
    let _ = unmount("/run/netns", UnmountFlags::DETACH);
    for directory in PRIVATE_RUN_DIRECTORIES.map(|name| Path::new("/run").join(name)) {
        std::fs::create_dir_all(&directory)?;
        mount("tmpfs", &directory, "tmpfs", MountFlags::empty(), c"mode=755")?;
    }
    let is_own =
        |entry: &Path| entry == RESOLV_CONF || binds.iter().any(|(_, target)| target.starts_with(entry));
    let lasting = root.map(|_| Path::new(OWN_ETC));
    private_directory::cover_with(lasting, Path::new("/etc"), ".host", |entry| !is_own(entry))?;
    files::remove(Path::new(RESOLV_CONF))?;
    std::os::unix::fs::symlink(resolv_conf, RESOLV_CONF)?;
    for (source, target) in binds {
        private_directory::attach(&private_directory::tree(source)?, target)?;
    }
    Ok(())
}

/// The file that the nodes see as `/etc/resolv.conf`. The cluster's resolver writes it.
pub fn resolv_conf(profile: &Profile) -> PathBuf {
    profile.run_directory().join("resolv.conf")
}

/// Whether a network plugin has been installed on the node.
pub fn has_network_plugin(profile: &Profile, node: &Machine) -> bool {
    let directory = own(&profile.directory_of(node), NETWORK_CONFIGURATION);
    std::fs::read_dir(directory).is_ok_and(|mut files| files.next().is_some())
}

/// Runs `unshare`, and after a failure retries it pinned to each CPU in turn. The kernel only lets a mount
/// namespace be bind-mounted inside an older namespace. Linux 6.18 compares namespace ids to decide which is
/// older, but each CPU allocates ids separately, so the new namespace can look older on some CPUs.
fn unshare(args: &[&str]) -> anyhow::Result<()> {
    let mut done = run("unshare", args).map(drop);
    for processor in 0..std::thread::available_parallelism()?.get() {
        if done.is_ok() {
            break;
        }
        let pinned = ["--cpu-list", &processor.to_string(), "unshare"];
        done = run("taskset", &[&pinned, args].concat()).map(drop);
    }
    done
}

/// Whether the node has its mount and UTS namespaces.
pub fn exists(profile: &Profile, node: &Machine) -> bool {
    is_namespace(&Files::new(profile, node).mounts)
}

/// Fails if the cluster runs, and a release has started it that this one can't take over from.
pub fn refuse_outdated(profile: &Profile) -> anyhow::Result<()> {
    let has_resolver = resolv_conf(profile).exists();
    migrations::refuse_outdated_processes(profile, has_resolver, |node| exists(profile, node))
}

/// Unpins the node's namespaces. The kernel destroys them when their last process exits.
pub fn remove(profile: &Profile, node: &Machine) -> anyhow::Result<()> {
    Files::new(profile, node).remove()
}

/// Returns the `nsenter` arguments that enter the node's namespaces.
pub fn entrance(profile: &Profile, node: &Machine) -> Vec<String> {
    let mut arguments = vec![format!("--net=/run/netns/{}", profile.namespace_of(node))];
    let files = Files::new(profile, node);
    if is_namespace(&files.mounts) {
        arguments.push(format!("--mount={}", files.mounts.display()));
        arguments.push(format!("--uts={}", files.host_name.display()));
    }
    arguments
}

/// Whether this file pins a namespace. A file that is left over from before a reboot doesn't.
pub fn is_namespace(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|found| found.f_type == NAMESPACE_FILES)
}

/// The files that pin a node's mount and UTS namespaces.
struct Files {
    directory: PathBuf,
    mounts: PathBuf,
    host_name: PathBuf,
}

impl Files {
    fn new(profile: &Profile, node: &Machine) -> Self {
        let directory = profile.run_directory().join("machines").join(&node.name);
        Self {
            mounts: directory.join("mnt"),
            host_name: directory.join("uts"),
            directory,
        }
    }

    /// Creates the files in a private mount. A mount namespace can only be pinned under a mount that doesn't
    /// propagate to other namespaces (mount_namespaces(7)).
    fn prepare(&self) -> anyhow::Result<()> {
        self.remove()?;
        files::private_directory(&self.directory)?;
        let directory = self.directory.to_string_lossy();
        run("mount", &["--bind", &directory, &directory])?;
        run("mount", &["--make-private", &directory])?;
        for file in [&self.mounts, &self.host_name] {
            File::create(file).with_context(|| format!("failed to create {}", file.display()))?;
        }
        Ok(())
    }

    fn remove(&self) -> anyhow::Result<()> {
        disk::mounts::unmount_below(&self.directory)?;
        files::remove_tree(&self.directory)
    }
}

/// Returns the location on the host of the node's private copy of `path`.
fn own(directory: &Path, path: &str) -> PathBuf {
    directory.join("root").join(path.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::own;
    use std::path::Path;

    #[test]
    fn a_nodes_own_files_lie_where_it_sees_them() {
        assert_eq!(
            own(Path::new("/n"), "/var/log/pods"),
            Path::new("/n/root/var/log/pods")
        );
    }
}
