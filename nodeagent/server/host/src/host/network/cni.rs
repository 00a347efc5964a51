//! Writes the CNI configuration of the built-in pod network, and repairs its devices.
//!
//! Each pod has a routed veth pair, so all its traffic passes the node's IP hooks. With pods on a bridge, Services
//! and NetworkPolicies would need `br_netfilter` and nftables for bridges, which some kernels lack.
//!
//! Installers such as Istio's add their plugins to this file. The agent maintains only its own entries.

use super::cni_cache::{Ports, ports_of_network};
use super::cni_directories::write_launchers;
use super::kernel::{apply, links};
use crate::config::NodeAgentConfig;
use crate::host::NodeHost;
use crate::programs::is_executable;
use ipnet::IpNet;
use nodeagent_core::{POD_BRIDGE, port_repairs};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// The name of the CNI configuration file that the agent writes.
pub const CNI_FILE: &str = "10-trireme.conflist";
/// Its name from a boot until the network is configured. Runtimes don't load such a file.
pub(crate) const HIDDEN_FILE: &str = "10-trireme.conflist.inactive";
const EXTENSIONS: [&str; 3] = [".conf", ".conflist", ".json"];
pub(crate) const ROUTED: &str = "ptp";
const OWN_PLUGINS: [&str; 3] = [ROUTED, "portmap", "bandwidth"];

pub(in crate::host) struct PodNetworkFiles {
    node_name: String,
    conf_dir: PathBuf,
    leases_dir: PathBuf,
    /// The shared directory in which the agent's containerd looks for plugins.
    launchers_dir: Option<PathBuf>,
    /// Whether the runtime is known to have the plugin `bandwidth`. A missing plugin would fail every pod.
    limits_bandwidth: bool,
    /// The damaged CNI results that have been logged.
    damaged: Mutex<Vec<PathBuf>>,
}

/// Which network the runtime gives pods. It uses the configuration whose name sorts first.
#[derive(Debug, PartialEq, Eq)]
pub enum ActiveNetwork {
    Unconfigured,
    BuiltIn,
    /// The built-in network with a chained plugin, or behind a plugin that delegates to it.
    Extended,
    /// Another network, in this file.
    Foreign(PathBuf),
}

/// Tells what has become of the built-in network in a directory that other programs write to.
pub async fn active_network(config: &NodeAgentConfig, host: &dyn NodeHost) -> io::Result<ActiveNetwork> {
    if config.external_runtime.is_none() && config.containerd.shared_cni.is_none() {
        return Ok(ActiveNetwork::BuiltIn);
    }
    let dir = config.cni_conf_dir();
    let names = host.list_directory(&dir).await?;
    let first = names.iter().filter(|name| is_configuration(name)).min();
    let Some(first) = first.filter(|first| first.as_str() <= CNI_FILE) else {
        return Ok(ActiveNetwork::Unconfigured);
    };
    let path = dir.join(first);
    let content = host.read_file(&path).await?;
    Ok(network_in(path, &content, &config.node_name))
}

/// Whether a third-party plugin takes part in the start of a pod.
pub async fn has_third_party(config: &NodeAgentConfig, host: &dyn NodeHost) -> bool {
    config.network_plugin.is_some()
        || matches!(active_network(config, host).await, Ok(ActiveNetwork::Extended))
}

fn network_in(path: PathBuf, content: &[u8], node_name: &str) -> ActiveNetwork {
    if path.ends_with(CNI_FILE) {
        let list: Value = serde_json::from_slice(content).unwrap_or_default();
        let mut plugins = list["plugins"].as_array().into_iter().flatten();
        if plugins.all(|plugin| OWN_PLUGINS.iter().any(|own| plugin["type"] == *own)) {
            return ActiveNetwork::BuiltIn;
        }
        return ActiveNetwork::Extended;
    }
    let text = String::from_utf8_lossy(content);
    if text.contains(CNI_FILE) || text.contains(&format!("\"{}\"", network_name(node_name))) {
        return ActiveNetwork::Extended;
    }
    ActiveNetwork::Foreign(path)
}

/// Whether runtimes load a file of this name.
pub(super) fn is_configuration(name: &str) -> bool {
    EXTENSIONS.iter().any(|end| name.ends_with(end))
}

/// Puts the plugins of `own` into the configuration `found`.
/// Returns `None` if that isn't a list of the same network.
fn merged(own: &Value, found: &Value) -> Option<Value> {
    let mut list = (found["name"] == own["name"]).then(|| found.clone())?;
    list["cniVersion"] = own["cniVersion"].clone();
    let plugins = list["plugins"].as_array_mut()?;
    for (index, plugin) in own["plugins"].as_array()?.iter().enumerate() {
        match plugins.iter_mut().find(|other| other["type"] == plugin["type"]) {
            Some(entry) => entry.clone_from(plugin),
            None => plugins.insert(index, plugin.clone()),
        }
    }
    Some(list)
}

/// Returns the node's CNI network name. Names differ by node, because nodes on one machine share
/// the CNI result cache.
pub(crate) fn network_name(node_name: &str) -> String {
    format!("trireme-{node_name}")
}

/// The directory of the pods' addresses. It exists once the network has been configured since the boot.
pub(super) fn leases_dir(config: &NodeAgentConfig) -> PathBuf {
    config.run_dir.join("cni/leases")
}

/// Lists the addresses that are taken. The plugin `host-local` names a file after each.
pub async fn leases(config: &NodeAgentConfig, host: &dyn NodeHost) -> io::Result<Vec<IpAddr>> {
    let dir = leases_dir(config).join(network_name(&config.node_name));
    let names = host.list_directory(&dir).await?;
    Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
}

pub(super) fn name_in(configuration: &[u8]) -> Option<String> {
    let configuration: Value = serde_json::from_slice(configuration).ok()?;
    configuration["name"].as_str().map(str::to_owned)
}

/// Removes the configuration in `conf_dir`, if it is that of this node's network.
pub fn remove_configuration(conf_dir: &Path, node_name: &str) -> io::Result<()> {
    for path in [CNI_FILE, HIDDEN_FILE].map(|name| conf_dir.join(name)) {
        match disk::read(&path)? {
            Some(content) if name_in(&content) == Some(network_name(node_name)) => disk::remove_file(&path)?,
            Some(_) => {
                tracing::warn!(path = %path.display(), "kept a file that is damaged or isn't this node's")
            }
            None => {}
        }
    }
    Ok(())
}

impl PodNetworkFiles {
    pub fn new(config: &NodeAgentConfig) -> Self {
        Self {
            node_name: config.node_name.clone(),
            conf_dir: config.cni_conf_dir(),
            leases_dir: leases_dir(config),
            launchers_dir: (config.containerd.shared_cni.as_ref())
                .filter(|_| config.external_runtime.is_none())
                .map(|shared| shared.bin_dir.clone()),
            limits_bandwidth: config.external_runtime.is_none()
                && is_executable(&config.cni_bin_dir().join("bandwidth")),
            damaged: Mutex::default(),
        }
    }

    /// Configures the network for new pods, and reconnects running pods if their devices or routes were changed.
    pub async fn configure(&self, ranges: &[IpNet], mtu: u32) -> io::Result<()> {
        let Ports { mut ports, damaged } = ports_of_network(&network_name(&self.node_name)).await?;
        let links = links().await?;
        // The cache also lists sandboxes from before the last boot.
        ports.retain(|port| links.get(port.name()).is_some());
        // The repair can fail if a pod is removed meanwhile, because the pod's port disappears too.
        if let Err(error) = apply(port_repairs(ranges, &ports, &links)).await {
            tracing::warn!(%error, "failed to repair {POD_BRIDGE} and the ports of pods");
        }
        // The removal of a package, such as kubernetes-cni, takes its plugins from that directory.
        if let Some(dir) = &self.launchers_dir
            && let Err(error) = write_launchers(dir)
        {
            tracing::warn!(%error, dir = %dir.display(), "failed to restore the CNI plugins");
        }
        let logged = std::mem::replace(&mut *self.damaged.lock(), damaged.clone());
        for file in damaged.iter().filter(|file| !logged.contains(file)) {
            tracing::warn!(file = %file.display(), "failed to read a CNI result, so its pod's network isn't repaired");
        }
        self.write(ranges, mtu)
    }

    /// Writes the configuration if the agent's entries differ.
    fn write(&self, ranges: &[IpNet], mtu: u32) -> io::Result<()> {
        let everything = ranges.iter().map(|range| match range {
            IpNet::V4(_) => json!({"dst": "0.0.0.0/0"}),
            IpNet::V6(_) => json!({"dst": "::/0"}),
        });
        let routes: Vec<Value> = everything.collect();
        let ranges: Vec<Value> = ranges
            .iter()
            .map(|range| json!([{"subnet": range.to_string()}]))
            .collect();
        let connection = json!({
            "type": ROUTED,
            // The service proxy's rules do the masquerading.
            "ipMasq": false,
            "mtu": mtu,
            "ipam": {"type": "host-local", "dataDir": self.leases_dir, "ranges": ranges, "routes": routes},
        });
        let mut conf = json!({
            "cniVersion": "0.4.0",
            "name": network_name(&self.node_name),
            "plugins": [
                connection,
                {"type": "portmap", "capabilities": {"portMappings": true}, "snat": true},
            ],
        });
        if self.limits_bandwidth
            && let Some(plugins) = conf["plugins"].as_array_mut()
        {
            plugins.push(json!({"type": "bandwidth", "capabilities": {"bandwidth": true}}));
        }
        fs::create_dir_all(&self.conf_dir)?;
        fs::create_dir_all(&self.leases_dir)?;
        let [path, hidden] = [CNI_FILE, HIDDEN_FILE].map(|name| self.conf_dir.join(name));
        if hidden.exists() && !path.exists() {
            update(&hidden, conf)?;
            return disk::rename(&hidden, &path);
        }
        update(&path, conf)
    }
}

fn update(path: &Path, own: Value) -> io::Result<()> {
    let found: Value = serde_json::from_slice(&fs::read(path).unwrap_or_default()).unwrap_or_default();
    let conf = merged(&own, &found).unwrap_or(own);
    if conf == found {
        return Ok(());
    }
    crate::foreign_files::keep(path, |old| {
        name_in(old).is_some_and(|name| name.starts_with("trireme"))
    })?;
    // Write atomically, because the runtime watches the directory and must never read a partial file.
    disk::write(path, &serde_json::to_vec_pretty(&conf)?, 0o644)
}

#[cfg(test)]
mod tests {
    use super::{
        ActiveNetwork, CNI_FILE, HIDDEN_FILE, Mutex, Path, PodNetworkFiles, Value, fs, json, network_in,
        remove_configuration,
    };

    fn files_in(dir: &Path) -> PodNetworkFiles {
        PodNetworkFiles {
            node_name: "a".to_owned(),
            conf_dir: dir.to_owned(),
            leases_dir: dir.to_owned(),
            launchers_dir: None,
            limits_bandwidth: true,
            damaged: Mutex::default(),
        }
    }

    #[test]
    fn a_chained_plugin_stays_while_the_agents_entries_are_repaired() {
        let dir = tempfile::tempdir().unwrap();
        let files = files_in(dir.path());
        let path = dir.path().join(CNI_FILE);
        let written = |mtu| {
            files.write(&[], mtu).unwrap();
            fs::read_to_string(&path).unwrap()
        };
        let mut list: Value = written(1500).parse().unwrap();
        list["plugins"]
            .as_array_mut()
            .unwrap()
            .push(json!({"type": "istio-cni"}));
        fs::write(&path, list.to_string()).unwrap();
        assert_eq!(
            written(1500),
            list.to_string(),
            "an installer reacts to every write"
        );

        let mut damaged = list.clone();
        damaged["plugins"].as_array_mut().unwrap().remove(1);
        fs::write(&path, damaged.to_string()).unwrap();
        fs::rename(&path, dir.path().join(HIDDEN_FILE)).unwrap();
        list["plugins"][0]["mtu"] = 1400.into();
        assert_eq!(written(1400).parse::<Value>().unwrap(), list);
    }

    #[test]
    fn a_configuration_that_delegates_to_ours_is_not_foreign() {
        use ActiveNetwork::{BuiltIn, Extended, Foreign};
        for (file, content, expected) in [
            (CNI_FILE, r#"{"plugins": [{"type": "ptp"}]}"#, BuiltIn),
            (CNI_FILE, r#"{"plugins": [{"type": "linkerd-cni"}]}"#, Extended),
            ("0.conf", r#"{"delegates": [{"name": "trireme-a"}]}"#, Extended),
            (
                "0.conf",
                r#"{"clusterNetwork": "/host/10-trireme.conflist"}"#,
                Extended,
            ),
            ("0.conf", r#"{"name": "trireme-ab"}"#, Foreign("0.conf".into())),
        ] {
            assert_eq!(network_in(file.into(), content.as_bytes(), "a"), expected);
        }
    }

    #[test]
    fn only_the_nodes_own_configuration_is_replaced_or_removed() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let files = files_in(dir);
        let theirs = r#"{"name": "theirs"}"#;
        fs::write(dir.join(CNI_FILE), theirs).unwrap();
        remove_configuration(dir, "a").unwrap();
        files.write(&[], 1500).unwrap();
        assert_eq!(
            fs::read_to_string(dir.join(format!("{CNI_FILE}.replaced-1"))).unwrap(),
            theirs
        );
        for (node, stays) in [("b", true), ("a", false)] {
            remove_configuration(dir, node).unwrap();
            assert_eq!(dir.join(CNI_FILE).exists(), stays);
        }
    }
}
