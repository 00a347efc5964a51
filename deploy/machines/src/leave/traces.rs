//! Ends the pods that a node leaves behind on its machine. Every function is idempotent.

use crate::processes::STOP_TIMEOUT;
use nodeagent_server::NodeAgentConfig;
use std::path::Path;
use std::time::Duration;
use trireme_config::flags::Agent;
use trireme_config::machine::Directories;
use trireme_host::leftovers;
use trireme_host::process::{self, Identity};

/// Grace period for containers between SIGTERM and SIGKILL.
const CONTAINER_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Removes the node's pods from the external runtime, systemd and the shared directories.
/// The agent must have stopped.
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
        process::end(&leftovers::members_of_cgroup(group), CONTAINER_GRACE_PERIOD).await?;
    }
    // Find the containerd shims by the socket path in their arguments.
    process::end(
        &with_argument(&directories.agent_run.join("containerd.sock")),
        STOP_TIMEOUT,
    )
    .await?;
    if let Some(group) = &group {
        // A shim that was starting a container may have added its process since the first pass.
        process::kill(&leftovers::members_of_cgroup(group)).await?;
        leftovers::remove_cgroups(group);
    }
    Ok(())
}

/// Returns the processes in this network namespace that have `path` as a command-line argument.
fn with_argument(path: &Path) -> Vec<Identity> {
    let network = |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let own = network("self");
    let is_ours = |pid: &i32| {
        let words = support::process::arguments(pid.cast_unsigned()).unwrap_or_default();
        words.iter().any(|word| word == path.as_os_str()) && network(&pid.to_string()) == own
    };
    process::pids()
        .filter(is_ours)
        .filter_map(Identity::from_pid)
        .collect()
}
