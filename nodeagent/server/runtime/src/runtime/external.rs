//! Support for a container runtime that is installed on the machine, such as its containerd or CRI-O.
//!
//! Invariants:
//! - The agent never starts, stops or configures this runtime. It only adds one file to its CNI configuration
//!   directory.
//! - The agent sees only the sandboxes and containers with its node's label, and removes only
//!   images that it pulled.

mod namespaces;

use super::{CriRuntime, Runtime as _};
use crate::file_contexts;
use anyhow::Context as _;
use futures::future::BoxFuture;
use nodeagent_core::CgroupDriver;
use nodeagent_server_host::config::{ExternalRuntime, NodeAgentConfig};
use nodeagent_server_host::host::network::cni::{
    ActiveNetwork, CNI_FILE, active_network, remove_configuration,
};
use nodeagent_server_host::host::network::cni_directories;
use nodeagent_server_host::host::{Cgroups, NodeHost};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const WARN_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for killed processes to exit when the pods' slice is stopped.
const SLICE_STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings that a runtime reports about itself.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RuntimeSettings {
    pub name: String,
    pub cgroup_driver: Option<CgroupDriver>,
    pub cni_conf_dir: Option<PathBuf>,
    pub image_dir: Option<PathBuf>,
    pub handlers: BTreeSet<String>,
}

/// Checks that a CRI runtime responds at the socket. Returns its name and version.
pub fn reach_runtime(external: &ExternalRuntime) -> BoxFuture<'_, anyhow::Result<String>> {
    Box::pin(async move {
        let health = CriRuntime::new(&external.socket).health().await;
        let described = health.map(|health| format!("{} {}", health.name, health.version));
        described.with_context(|| {
            format!(
                "no CRI runtime responds at {}; start it, and for containerd check that `cri` isn't in `disabled_plugins`",
                external.socket.display()
            )
        })
    })
}

impl RuntimeSettings {
    /// Reads the settings from the configuration in containerd's verbose status.
    /// containerd 1 supports neither `RuntimeConfig` nor listing its handlers.
    pub fn from_containerd(config: &Value) -> Self {
        let runtimes = &config["containerd"]["runtimes"];
        let default = config["containerd"]["defaultRuntimeName"].as_str();
        let driver = |name: &str| match runtimes[name]["options"]["SystemdCgroup"].as_bool() {
            Some(true) => CgroupDriver::Systemd,
            _ => CgroupDriver::Cgroupfs,
        };
        let cni = config["cni"]["confDir"].as_str();
        Self {
            cgroup_driver: default.map(driver),
            cni_conf_dir: cni.filter(|path| !path.is_empty()).map(PathBuf::from),
            handlers: runtimes
                .as_object()
                .into_iter()
                .flat_map(|all| all.keys().cloned())
                .collect(),
            ..Self::default()
        }
    }

    /// Applies these settings to `config`. The runtime's cgroup driver takes precedence, as with the kubelet.
    fn apply(self, config: &mut NodeAgentConfig) {
        if let Some(driver) = self.cgroup_driver {
            tracing::info!(driver = driver.name(), "using the cgroup driver of the runtime");
            config.cgroup_driver = driver;
        }
        if let Some(external) = &mut config.external_runtime {
            external.image_dir = self.image_dir;
            if let Some(dir) = self.cni_conf_dir {
                external.cni_conf_dir = dir;
            }
        }
    }
}

/// Waits for the runtime, and applies its settings to `config`. Returns the runtime's name.
pub async fn adopt(runtime: &CriRuntime, config: &mut NodeAgentConfig) -> String {
    let mut warn_at = Instant::now();
    loop {
        match runtime.settings().await {
            Ok(settings) => {
                let name = settings.name.clone();
                settings.apply(config);
                return name;
            }
            Err(error) if Instant::now() >= warn_at => {
                warn_at += WARN_INTERVAL;
                let socket = config.runtime_socket();
                tracing::warn!(socket = %socket.display(), %error, "waiting for the container runtime");
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns a message if another CNI configuration would be used instead of the agent's.
/// Runtimes use the configuration whose file name sorts first.
pub async fn network_problem(config: &NodeAgentConfig, host: &dyn NodeHost) -> Option<String> {
    if config.network_plugin.is_some() {
        return None;
    }
    let dir = config.cni_conf_dir();
    Some(match active_network(config, host).await {
        Ok(ActiveNetwork::BuiltIn | ActiveNetwork::Extended) => return None,
        Ok(ActiveNetwork::Foreign(file)) => format!(
            "the runtime gives pods the network of {} instead of the cluster's; move that file away",
            file.display()
        ),
        Ok(ActiveNetwork::Unconfigured) => {
            format!("the pod network isn't configured in {} yet", dir.display())
        }
        Err(error) => format!("failed to read {}: {error}", dir.display()),
    })
}

/// Removes what a stopped agent has put outside its own directories: sandboxes in the machine's runtime,
/// network namespaces, CNI files, SELinux equivalences and slices. Images stay. This function is idempotent.
///
/// # Errors
/// When the runtime doesn't respond, or something can't be removed.
pub fn remove_pods(config: &NodeAgentConfig) -> BoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let mut config = config.clone();
        if let Some(external) = config.external_runtime.clone() {
            reach_runtime(&external).await?;
            let runtime = CriRuntime::shared(&external.socket, &config.node_name);
            runtime.settings().await?.apply(&mut config);
            runtime
                .remove_sandboxes()
                .await
                .context("failed to remove the node's pods")?;
            let dir = config.cni_conf_dir();
            remove_configuration(&dir, &config.node_name)
                .with_context(|| format!("failed to remove {}", dir.join(CNI_FILE).display()))?;
        } else if let Some(shared) = &config.containerd.shared_cni {
            let removed = namespaces::remove(&config.runtime_dir()).await;
            removed.context("failed to remove the network namespaces of the node's pods")?;
            cni_directories::clear(shared, &config.node_name)
                .context("failed to remove the node's CNI files")?;
        }
        if let Err(error) = file_contexts::remove(&config) {
            tracing::warn!(%error, "failed to remove the node's SELinux equivalences");
        }
        if config.cgroup_driver == CgroupDriver::Cgroupfs {
            return Ok(());
        }
        let deadline = Instant::now() + SLICE_STOP_TIMEOUT;
        loop {
            match Cgroups(config.cgroup_driver).remove(&config.cgroup_root) {
                // The slice's processes are still exiting.
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy && Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await
                }
                removed => return removed.context("failed to stop the slice of the node's pods"),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{CgroupDriver, RuntimeSettings};
    use serde_json::json;

    #[test]
    fn containerd_has_the_cgroup_driver_of_its_default_handler() {
        let driver = |default: &str| {
            let runtimes = json!({"runc": {"options": {"SystemdCgroup": true}}, "crun": {"options": null}});
            let config = json!({"containerd": {"defaultRuntimeName": default, "runtimes": runtimes}});
            RuntimeSettings::from_containerd(&config).cgroup_driver
        };
        assert_eq!(driver("runc"), Some(CgroupDriver::Systemd));
        assert_eq!(driver("crun"), Some(CgroupDriver::Cgroupfs));
        assert_eq!(
            RuntimeSettings::from_containerd(&json!(null)),
            RuntimeSettings::default()
        );
    }
}
