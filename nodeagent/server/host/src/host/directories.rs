//! Restricts the permissions of the agent's directories, so that the machine's other users can't read them.
//! This runs at every start, so it also covers existing directories with wider modes. A directory that also
//! holds foreign files keeps its mode, and the agent's subdirectories are restricted in its place.
//!
//! The volumes in these directories keep the modes that containers need.
//! The runtime mounts volumes as root, so a container's user needs no access to their parent directories.

use crate::config::{DATA_ENTRIES, NodeAgentConfig};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;
use support::private_directory;

/// The directories in which containerd keeps the shared memory and I/O streams of pods. Their
/// parent directories stay accessible, because a container in a user namespace must traverse them
/// to reach its root file system.
const RUNTIME_STATE: [&str; 2] = [
    "io.containerd.grpc.v1.cri",
    "io.containerd.sandbox.controller.v1.shim",
];

/// The subdirectories of the kubelet directory.
const KUBELET_ENTRIES: [&str; 5] = [
    "pods",
    "plugins",
    "plugins_registry",
    "pod-resources",
    "device-plugins",
];

pub fn protect_directories(config: &NodeAgentConfig) -> io::Result<()> {
    if is_shared(&config.data_dir, DATA_ENTRIES)? {
        private_directory(&config.data_dir.join("containerd"))?;
        private_directory(&config.images_dir())?;
        let early_logs = config.data_dir.join("logs/pods");
        if early_logs.is_dir() {
            group_directory(&early_logs)?;
        }
    } else {
        private_directory(&config.data_dir)?;
    }
    for path in [config.pods_dir(), config.volumes_dir()] {
        private_directory(&path)?;
    }
    for name in RUNTIME_STATE.iter().filter(|_| config.external_runtime.is_none()) {
        private_directory(&config.run_dir.join("containerd").join(name))?;
    }
    // Operators put credentials for registries into the kubelet directory.
    if is_shared(
        &config.kubelet_dir,
        &[&KUBELET_ENTRIES[..], &["config.json", ".dockercfg"]].concat(),
    )? {
        for name in KUBELET_ENTRIES {
            group_directory(&config.kubelet_dir.join(name))?;
        }
    } else {
        group_directory(&config.kubelet_dir)?;
    }
    for path in [config.kubelet_dir.join("pods"), config.logs_dir.join("pods")] {
        group_directory(&path)?;
    }
    Ok(())
}

/// Whether `dir` has other entries than `own`.
fn is_shared(dir: &Path, own: &[&str]) -> io::Result<bool> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        let name = name.trim_end_matches(".trireme.new");
        if name != "lost+found" && !own.contains(&name) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Creates a directory and restricts its mode to at most 0750, as the kubelet does.
/// Log collectors that don't run as root get read access through the directory's group.
fn group_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let mode = path.metadata()?.permissions().mode();
    fs::set_permissions(path, Permissions::from_mode(mode & !0o027))
}

/// Creates a directory and its parents with the mode 0750. Those that exist keep their mode.
pub(super) fn create(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o750).create(path)
}

pub(super) fn create_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), create)
}
