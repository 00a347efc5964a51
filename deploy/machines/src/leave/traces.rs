//! Removes what a node leaves behind on its machine. Every function is idempotent.

use crate::processes::STOP;
use anyhow::Context as _;
use nodeagent_server::NodeAgentConfig;
use std::io::ErrorKind::NotFound;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trireme_config::flags::Agent;
use trireme_config::machine::Directories;
use trireme_host::process::{self, Identity};
use trireme_host::{files, leftovers};

/// Grace period for containers between SIGTERM and SIGKILL.
const CONTAINERS: Duration = Duration::from_secs(30);
/// The subdirectory of the agent's data directory that holds persistent volumes.
const VOLUMES: &str = "volumes";
const KUBELET: &str = "/var/lib/kubelet";
/// The agent's subdirectories in [`KUBELET`]. Others, such as `seccomp`, belong to the administrator.
const OF_KUBELET: [&str; 5] = [
    "pods",
    "plugins",
    "plugins_registry",
    "device-plugins",
    "pod-resources",
];
const LOGS: [&str; 2] = ["/var/log/pods", "/var/log/containers"];

/// Lists the directories of the node's persistent volumes.
pub fn volumes(directories: &Directories) -> anyhow::Result<Vec<PathBuf>> {
    let mut volumes = entries(&directories.agent_data.join(VOLUMES))?;
    volumes.retain(|volume| !volume.ends_with("lost+found"));
    Ok(volumes)
}

/// Removes the node's pods from the external container runtime and from systemd. The agent must have stopped.
pub async fn release_runtime(agent: &Agent) -> anyhow::Result<()> {
    let directories = agent.directories.clone();
    let mut config = NodeAgentConfig::new(&agent.name, agent.address, directories.data, directories.run);
    agent.runtime.locate(&mut config);
    nodeagent_server::remove_pods(&config).await
}

/// Terminates the node's pod processes and removes their cgroups. The agent must have stopped.
pub async fn end_pods(directories: &Directories, agent: Option<&Agent>) -> anyhow::Result<()> {
    let group = agent.map(|agent| format!("trireme-{}", agent.name));
    if let Some(group) = &group {
        process::end(&leftovers::members_of_cgroup(group), CONTAINERS).await?;
    }
    // Find the containerd shims by the socket path in their arguments.
    process::end(
        &with_argument(&directories.agent_run.join("containerd.sock")),
        STOP,
    )
    .await?;
    if let Some(group) = &group {
        // A shim that was starting a container may have added its process since the first pass.
        process::kill(&leftovers::members_of_cgroup(group)).await?;
        leftovers::remove_cgroups(group);
    }
    Ok(())
}

/// Removes the node's mounts, data and logs.
pub fn remove_node_files(directories: &Directories, keep_volumes: bool) -> anyhow::Result<()> {
    let kubelet = Path::new(KUBELET);
    // Remove the kubelet directories first, because volumes from the data directory are mounted below them.
    OF_KUBELET
        .iter()
        .try_for_each(|name| remove(&kubelet.join(name)))?;
    leftovers::unmount_from_itself(kubelet)?;
    let _has_other_files = std::fs::remove_dir(kubelet);
    empty(&directories.agent_run, &[])?;
    empty(
        &directories.agent_data,
        if keep_volumes { &[VOLUMES] } else { &[] },
    )?;
    LOGS.iter()
        .try_for_each(|directory| empty(Path::new(directory), &[]))
}

/// Removes all entries of `directory` except those in `kept`. If `directory` is then empty and isn't a mount point, it
/// is removed too.
pub fn empty(directory: &Path, kept: &[&str]) -> anyhow::Result<()> {
    let mut entries = entries(directory)?;
    entries.retain(|path| !kept.iter().any(|name| path.ends_with(name)));
    entries.iter().try_for_each(|path| remove(path))?;
    let _mounted = std::fs::remove_dir(directory);
    Ok(())
}

/// Removes a path. Mounts below it are unmounted first, so that no volume data is deleted.
fn remove(path: &Path) -> anyhow::Result<()> {
    leftovers::unmount_below(path)?;
    if path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        files::remove_directory(path)
    } else {
        files::remove(path)
    }
}

fn entries(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let listed =
        std::fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = match listed {
        Err(error) if error.kind() == NotFound => Vec::new(),
        listed => listed.with_context(|| format!("failed to read {}", directory.display()))?,
    };
    paths.sort();
    Ok(paths)
}

/// Returns the processes in this network namespace that have `path` as a command-line argument.
fn with_argument(path: &Path) -> Vec<Identity> {
    let network = |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let own = network("self");
    let path = path.as_os_str().as_encoded_bytes();
    let is_ours = |pid: &i32| {
        let words = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        words.split(|byte| *byte == 0).any(|word| word == path) && network(&pid.to_string()) == own
    };
    process::pids().filter(is_ours).filter_map(Identity::of).collect()
}
