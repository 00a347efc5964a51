//! What earlier releases have left on the machine:
//!
//! - `servers`, the plain list of API servers that 0.2.0 and earlier wrote: [`plain_servers`];
//! - a CNI configuration that attaches pods to a bridge. Releases before 0.4.0 wrote it, and 0.4.0 kept it on
//!   upgraded nodes: [`route_new_pods`];
//! - `pod-network.json`, in which 0.4.0 recorded whether the node had such a configuration: the same function;
//! - pods that run on that bridge, which can't be converted: [`has_bridged_pods`].
//!
//! Each step tells from the files whether it is due, so a rollback can't make a record of it wrong.

use crate::config::NodeAgentConfig;
use crate::host::network::cni::{CNI_FILE, HIDDEN_FILE, ROUTED, network_name};
use crate::host::network::cni_cache::{Ports, ports_of_network};
use crate::host::network::kernel::links;
use disk::Checkpoint;
use nodeagent_core::POD_BRIDGE;
use serde::Deserialize;
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};

/// It has one address a line. Nothing marks it as the agent's, so it is never removed.
pub(crate) const PLAIN_SERVERS: &str = "servers";
const NETWORK_RECORD: &str = "pod-network.json";
/// The settings of the plugin `bridge` that `ptp` doesn't have.
const BRIDGE_SETTINGS: [&str; 5] = [
    "bridge",
    "isGateway",
    "forceAddress",
    "hairpinMode",
    "promiscMode",
];

#[derive(Deserialize)]
struct NetworkRecord {
    #[serde(rename = "pods")]
    _pods: String,
}

/// Returns the plain list of API servers, if there is an intact one.
pub(crate) fn plain_servers(data_dir: &Path) -> Option<Vec<String>> {
    let path = data_dir.join(PLAIN_SERVERS);
    read_plain(&path).unwrap_or_else(|error| {
        tracing::warn!(path = %path.display(), %error, "failed to load the list of API servers");
        None
    })
}

/// Returns `None` only if the file doesn't exist.
fn read_plain(path: &Path) -> io::Result<Option<Vec<String>>> {
    let Some(bytes) = disk::read(path)? else {
        return Ok(None);
    };
    let text = String::from_utf8(bytes).map_err(io::Error::other)?;
    let has_port = |line: &str| {
        line.rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    };
    let lines = text.lines().filter(|line| !line.is_empty());
    if !lines.clone().all(has_port) {
        return Err(io::Error::other("it is damaged, or isn't the agent's"));
    }
    Ok(Some(lines.map(str::to_owned).collect()))
}

/// Whether pods of the built-in network run on a bridge. They couldn't reach routed pods of the same node.
pub async fn has_bridged_pods(config: &NodeAgentConfig) -> io::Result<bool> {
    if config.network_plugin.is_some() {
        return Ok(false);
    }
    let links = links().await?;
    if !links.has_ports(POD_BRIDGE) {
        return Ok(false);
    }
    // Other container engines use the same name for their bridge, so the CNI results tell whose ports these are.
    let results = ports_of_network(&network_name(&config.node_name)).await?;
    Ok(may_be_bridged(&results, |name| links.get(name).is_some()))
}

/// The results also name ports from before the last boot. A damaged one may name any port.
fn may_be_bridged(results: &Ports, exists: impl Fn(&str) -> bool) -> bool {
    let mut ports = results.ports.iter();
    !results.damaged.is_empty() || ports.any(|port| port.is_bridged() && exists(port.name()))
}

/// The files that make 0.4.0 attach pods to the bridge again after a reboot. Without them, it routes pods.
pub fn files_that_keep_the_bridge(config: &NodeAgentConfig) -> [PathBuf; 2] {
    [
        config.cni_conf_dir().join(CNI_FILE),
        config.data_dir.join(NETWORK_RECORD),
    ]
}

/// Replaces the plugin `bridge` in the node's CNI configuration, and keeps the plugins that others have chained.
/// This must precede the first sandbox, and needs a node without [bridged pods](has_bridged_pods).
///
/// After a rollback, 0.4.0 follows the converted configuration.
pub fn route_new_pods(config: &NodeAgentConfig) -> io::Result<()> {
    let network = network_name(&config.node_name);
    for path in [CNI_FILE, HIDDEN_FILE].map(|name| config.cni_conf_dir().join(name)) {
        // The agent replaces a missing or damaged file when it configures the network.
        let content = disk::read(&path)?.unwrap_or_default();
        if let Some(routed) = with_routed_pods(&content, &network) {
            disk::write(&path, &serde_json::to_vec_pretty(&routed)?, 0o644)?;
            tracing::info!(path = %path.display(), "pods are now routed, and no longer attached to {POD_BRIDGE}");
        }
    }
    let record = Checkpoint::<NetworkRecord>::new(config.data_dir.join(NETWORK_RECORD), "it isn't needed");
    // Any other content may be somebody else's.
    if matches!(record.load(), Ok(Some(_))) {
        disk::remove_file(record.path())?;
    }
    Ok(())
}

/// Returns `None` unless `content` attaches the pods of `network` to a bridge.
fn with_routed_pods(content: &[u8], network: &str) -> Option<Value> {
    let mut list: Value = serde_json::from_slice(content).ok()?;
    if list["name"] != network {
        return None;
    }
    let mut plugins = list["plugins"].as_array_mut()?.iter_mut();
    let plugin = plugins.find(|plugin| plugin["type"] == "bridge")?;
    plugin["type"] = ROUTED.into();
    plugin
        .as_object_mut()?
        .retain(|name, _| !BRIDGE_SETTINGS.contains(&name.as_str()));
    Some(list)
}

#[cfg(test)]
mod tests {
    use super::{
        CNI_FILE, HIDDEN_FILE, NETWORK_RECORD, NodeAgentConfig, PLAIN_SERVERS, Ports, Value, may_be_bridged,
        read_plain, route_new_pods,
    };
    use nodeagent_core::PodPort;
    use serde_json::json;
    use std::fs;

    #[test]
    fn a_foreign_file_is_no_list_of_servers() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(PLAIN_SERVERS);
        fs::write(&file, "mail\nweb\n").unwrap();
        assert!(read_plain(&file).is_err() && read_plain(dir.path()).is_err());
    }

    #[test]
    fn only_a_port_that_exists_or_is_unknown_counts_as_bridged() {
        let mut results = Ports {
            ports: vec![
                PodPort::bridged("veth1", "02:00:00:00:00:0a").unwrap(),
                PodPort::routed("veth2", Vec::new()).unwrap(),
            ],
            damaged: Vec::new(),
        };
        assert!(may_be_bridged(&results, |name| name == "veth1"));
        assert!(!may_be_bridged(&results, |name| name == "veth2"));
        results.damaged.push("result".into());
        assert!(may_be_bridged(&results, |_| false));
    }

    #[test]
    fn the_nodes_own_bridge_is_replaced_and_chained_plugins_stay() {
        let bridged = json!([{"type": "bridge", "bridge": "cni0", "isGateway": true, "mtu": 1400}, {"type": "istio-cni"}]);
        let routed = json!([{"type": "ptp", "mtu": 1400}, {"type": "istio-cni"}]);
        for (name, network, expected) in [
            (CNI_FILE, "trireme-a", &routed),
            (HIDDEN_FILE, "trireme-a", &routed),
            (CNI_FILE, "trireme-b", &bridged),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let config =
                NodeAgentConfig::new("a", [10, 0, 0, 1].into(), dir.path().into(), dir.path().into());
            fs::create_dir_all(config.cni_conf_dir()).unwrap();
            let file = config.cni_conf_dir().join(name);
            fs::write(&file, json!({"name": network, "plugins": bridged}).to_string()).unwrap();
            route_new_pods(&config).unwrap();
            let list: Value = fs::read_to_string(file).unwrap().parse().unwrap();
            assert_eq!(&list["plugins"], expected, "{name} {network}");
        }
    }

    #[test]
    fn the_record_stays_while_the_configuration_is_unreadable() {
        let dir = tempfile::tempdir().unwrap();
        let config = NodeAgentConfig::new("a", [10, 0, 0, 1].into(), dir.path().into(), dir.path().into());
        let record = dir.path().join(NETWORK_RECORD);
        fs::write(&record, r#"{"pods": "bridged"}"#).unwrap();
        fs::create_dir_all(config.cni_conf_dir().join(CNI_FILE)).unwrap();
        assert!(route_new_pods(&config).is_err());
        assert!(record.exists());
    }

    #[test]
    fn the_record_is_removed_unless_it_is_foreign() {
        let dir = tempfile::tempdir().unwrap();
        let config = NodeAgentConfig::new("a", [10, 0, 0, 1].into(), dir.path().into(), dir.path().into());
        let record = dir.path().join(NETWORK_RECORD);
        for (content, stays) in [(r#"{"pods": "bridged"}"#, false), (r#"{"mine": 1}"#, true)] {
            fs::write(&record, content).unwrap();
            route_new_pods(&config).unwrap();
            assert_eq!(record.exists(), stays, "{content}");
        }
    }
}
