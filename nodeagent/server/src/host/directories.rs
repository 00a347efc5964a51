//! Closes the agent's directories to the machine's other users at every start, whichever version created them.
//!
//! Volumes inside have the modes that containers need. The runtime mounts them as root, so a container's user never
//! passes through the directories above.

use crate::NodeAgentConfig;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use support::private_directory;

/// Where containerd keeps the shared memory and streams of pods. The directories above stay open, because root in a
/// user namespace reaches its root file system through them.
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
/// root read through the group.
fn group_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let mode = path.metadata()?.permissions().mode();
    fs::set_permissions(path, Permissions::from_mode(mode & !0o027))
}
