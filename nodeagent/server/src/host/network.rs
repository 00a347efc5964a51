//! The node's part of the pod network: forwarding and the CNI configuration.

use ipnet::IpNet;
use nodeagent_core::POD_BRIDGE;
use serde_json::{Value, json};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const MTU: u32 = 1500;

/// Applies the service rules to packets between two pods of one bridge. Otherwise, replies aren't translated back.
const BRIDGE_RULES: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

const BRIDGE_RULES_V6: &str = "/proc/sys/net/bridge/bridge-nf-call-ip6tables";

pub(super) struct PodNetworkFiles {
    pub node_name: String,
    pub conf_dir: PathBuf,
    pub leases_dir: PathBuf,
}

/// Pods talk across nodes and to services: the node forwards, does not check source routes, and lets
/// bridged packets pass the service rules.
pub(super) fn enable_forwarding() -> io::Result<()> {
    let must = [
        ("net/ipv4/ip_forward", "1"),
        ("net/ipv4/conf/all/rp_filter", "0"),
        ("net/ipv4/conf/default/rp_filter", "0"),
    ];
    for (key, value) in must {
        fs::write(Path::new("/proc/sys").join(key), value)?;
    }
    if !Path::new(BRIDGE_RULES).exists() {
        load_bridge_module();
    }
    if let Err(error) = fs::write(BRIDGE_RULES, "1") {
        tracing::error!(
            %error,
            "the kernel module br_netfilter is missing: pods can't use Services whose endpoints are on this node"
        );
    }
    Ok(())
}

/// The same for IPv6. A machine that forwards packets ignores the routes of its router unless `accept_ra` is 2, and
/// would lose its own default route.
pub(super) fn enable_forwarding_v6() -> io::Result<()> {
    let interfaces = Path::new("/proc/sys/net/ipv6/conf");
    for interface in fs::read_dir(interfaces)? {
        let file = interface?.path().join("accept_ra");
        if fs::read_to_string(&file).is_ok_and(|text| text.trim() == "1") {
            fs::write(file, "2")?;
        }
    }
    fs::write(interfaces.join("all/forwarding"), "1")?;
    fs::write(BRIDGE_RULES_V6, "1")
}

/// Debian and others have it as a module that nothing loads by itself.
fn load_bridge_module() {
    let output = std::process::Command::new("modprobe")
        .arg("br_netfilter")
        .output();
    let problem = match output {
        Ok(output) if output.status.success() => return,
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(problem, "modprobe br_netfilter");
}

impl PodNetworkFiles {
    /// Writes the only network configuration that the runtime loads. Each node has its own network name, because all
    /// nodes of a machine share the plugins' result cache.
    pub fn write(&self, ranges: &[IpNet]) -> io::Result<()> {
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
            "name": format!("trireme-{}", self.node_name),
            "plugins": [
                {
                    "type": "bridge",
                    "bridge": POD_BRIDGE,
                    "isGateway": true,
                    "forceAddress": true,
                    "hairpinMode": true,
                    "promiscMode": false,
                    // Masquerading belongs to the service rules.
                    "ipMasq": false,
                    "mtu": MTU,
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
        // The runtime watches the directory: it must never read half a file.
        let fresh = self.conf_dir.join(".10-trireme.next");
        fs::write(&fresh, text)?;
        fs::rename(fresh, path)
    }
}
