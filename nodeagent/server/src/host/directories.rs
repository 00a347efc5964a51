//! Restricts the permissions of the agent's directories, so that the machine's other users can't read them. This runs
//! at every start, so it also covers directories that older versions created.
//!
//! The volumes in these directories keep the modes that containers need. The runtime mounts volumes as root, so a
//! container's user needs no access to their parent directories.

use crate::NodeAgentConfig;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use support::private_directory;

/// The directories in which containerd keeps the shared memory and I/O streams of pods. Their parent directories stay
/// accessible, because a container in a user namespace must traverse them to reach its root file system.
const RUNTIME_STATE: [&str; 2] = [
    "io.containerd.grpc.v1.cri",
    "io.containerd.sandbox.controller.v1.shim",
];

pub(crate) fn protect_directories(config: &NodeAgentConfig) -> io::Result<()> {
    for path in [config.data_dir.clone(), config.pods_dir(), config.volumes_dir()] {
        private_directory(&path)?;
    }
    for name in RUNTIME_STATE.iter().filter(|_| config.external_runtime.is_none()) {
        private_directory(&config.run_dir.join("containerd").join(name))?;
    }
    for path in [
        config.kubelet_dir.clone(),
        config.kubelet_dir.join("pods"),
        config.logs_dir.join("pods"),
    ] {
        group_directory(&path)?;
    }
    Ok(())
}

/// Creates a directory and restricts its mode to at most 0750, as the kubelet does. Log collectors that don't run as
/// root get read access through the directory's group.
fn group_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let mode = path.metadata()?.permissions().mode();
    fs::set_permissions(path, Permissions::from_mode(mode & !0o027))
}
