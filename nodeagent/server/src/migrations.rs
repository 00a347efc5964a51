//! Refuses a node with running state of a release before 0.4.0, which 0.4.0 kept on upgraded nodes:
//!
//! - pods on the bridge of the built-in network;
//! - containers that 0.2.0 or earlier has started;
//! - a containerd with the private directories of 0.2.0 and earlier.
//!
//! Files alone are never a reason to refuse. The `migrations` modules of the other crates convert them.

use anyhow::{Context as _, bail};
use nodeagent_core::POD_BRIDGE;
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::migrations::{files_that_keep_the_bridge, has_bridged_pods};
use nodeagent_server_host::tasks;
use nodeagent_server_pods::migrations::pod_with_old_container;
use nodeagent_server_runtime::migrations::runs_with_private_directories;
use std::io;

/// Checks that this agent can take over what runs on the node. It changes nothing, so the previous agent can go
/// on after a refusal. The caller must be in the node's network and mount namespaces.
///
/// # Errors
/// When the node must be rebooted first, or can't be examined. The message names the cause and the way.
pub async fn check_takeover(config: &NodeAgentConfig) -> anyhow::Result<()> {
    let found = obstacle(config).await;
    let Some(cause) = found.context("failed to examine the pods that run on this node")? else {
        return Ok(());
    };
    // 0.4.0 would put the pods of DaemonSets on the bridge again after the reboot, and while it runs, it restores
    // these files.
    let preparation = if config.network_plugin.is_none() {
        let [configuration, record] = files_that_keep_the_bridge(config);
        format!(
            " stop its agent, delete {} and {},",
            configuration.display(),
            record.display()
        )
    } else {
        String::new()
    };
    bail!(
        "this release can't take over the node {}, because {cause}; drain the node,{preparation} reboot it, and \
         upgrade again. For a local cluster, run `trireme stop` and then `trireme start` instead",
        config.node_name
    )
}

async fn obstacle(config: &NodeAgentConfig) -> io::Result<Option<String>> {
    if has_bridged_pods(config).await? {
        return Ok(Some(format!(
            "its pods are on the bridge {POD_BRIDGE}, which a release before 0.4.0 has set up"
        )));
    }
    let pods_dir = config.pods_dir();
    if let Some(uid) = tasks::blocking(move || pod_with_old_container(&pods_dir)).await? {
        return Ok(Some(format!(
            "Trireme 0.2.0 or earlier has started a container of the pod with the UID {uid}"
        )));
    }
    let is_private = runs_with_private_directories(config)?;
    Ok(is_private.then(|| "it hasn't booted since it ran Trireme 0.2.0 or earlier".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::{NodeAgentConfig, check_takeover};
    use std::os::unix::net::UnixListener;

    #[tokio::test]
    async fn old_files_pass_but_a_containerd_that_runs_with_them_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = NodeAgentConfig::new(
            "n",
            [10, 0, 0, 1].into(),
            dir.path().join("data"),
            dir.path().into(),
        );
        config.containerd.shares_namespaces = true;
        let file = dir.path().join("containerd.toml");
        std::fs::write(&file, "  netns_mounts_under_state_dir = true\n").unwrap();
        check_takeover(&config).await.unwrap();

        let _containerd = UnixListener::bind(config.runtime_socket()).unwrap();
        let refusal = check_takeover(&config).await.unwrap_err().to_string();
        for part in [
            "hasn't booted",
            "drain",
            "10-trireme.conflist",
            "pod-network.json",
            "reboot",
        ] {
            assert!(refusal.contains(part), "{refusal}");
        }
        assert!(!config.data_dir.exists());

        std::fs::write(&file, "  netns_mounts_under_state_dir = false\n").unwrap();
        check_takeover(&config).await.unwrap();
    }
}
