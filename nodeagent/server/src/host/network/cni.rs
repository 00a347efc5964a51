//! Writes the CNI configuration of the built-in pod network, and repairs its bridge.

use super::cni_cache::ports_of_network;
use super::tools::{batch, links};
use ipnet::IpNet;
use nodeagent_core::{POD_BRIDGE, bridge_repairs};
use serde_json::{Value, json};
use std::fs;
use std::io;
use std::path::PathBuf;

pub(in crate::host) struct PodNetworkFiles {
    pub node_name: String,
    pub conf_dir: PathBuf,
    pub leases_dir: PathBuf,
}

/// Returns the node's CNI network name. Names differ by node, because nodes on one machine share the CNI result cache.
pub(super) fn network_name(node_name: &str) -> String {
    format!("trireme-{node_name}")
}

impl PodNetworkFiles {
    /// Configures the network for new pods, and reattaches running pods to the bridge if the bridge was changed.
    pub async fn configure(&self, ranges: &[IpNet], mtu: u32) -> io::Result<()> {
        self.write(ranges, mtu)?;
        let ports = ports_of_network(&network_name(&self.node_name)).await?;
        if ports.is_empty() {
            return Ok(());
        }
        let repairs = bridge_repairs(ranges, &ports, &links().await?);
        // The repair can fail if a pod is removed meanwhile, because the pod's bridge port disappears too.
        if let Err(error) = batch("ip", &repairs).await {
            tracing::warn!(%error, "failed to repair the bridge {POD_BRIDGE}");
        }
        Ok(())
    }

    /// Writes the only network configuration that the runtime loads.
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
        let conf = json!({
            "cniVersion": "0.4.0",
            "name": network_name(&self.node_name),
            "plugins": [
                {
                    "type": "bridge",
                    "bridge": POD_BRIDGE,
                    "isGateway": true,
                    "forceAddress": true,
                    "hairpinMode": true,
                    "promiscMode": false,
                    // The service proxy's rules do the masquerading.
                    "ipMasq": false,
                    "mtu": mtu,
                    "ipam": {
                        "type": "host-local",
                        "dataDir": self.leases_dir,
                        "ranges": ranges,
                        "routes": routes,
                    },
                },
                {"type": "portmap", "capabilities": {"portMappings": true}, "snat": true},
            ],
        });
        fs::create_dir_all(&self.conf_dir)?;
        fs::create_dir_all(&self.leases_dir)?;
        let path = self.conf_dir.join("10-trireme.conflist");
        let text = serde_json::to_vec_pretty(&conf)?;
        if fs::read(&path).is_ok_and(|old| old == text) {
            return Ok(());
        }
        // Write atomically, because the runtime watches the directory and must never read a partial file.
        disk::write(&path, &text, 0o644)
    }
}
