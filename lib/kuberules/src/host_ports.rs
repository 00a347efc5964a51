//! The ports that a pod takes on its node. Source: `HostPortInfo` in `kube-scheduler/framework`.

use k8s_openapi::api::core::v1::PodSpec;
use std::collections::BTreeSet;

const ANY: &str = "0.0.0.0";

/// A container's `hostPort`, with its protocol and `hostIP`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    pub port: i32,
    pub protocol: String,
    /// The host IP; `0.0.0.0` means all addresses.
    pub ip: String,
}

impl HostPort {
    /// Whether this port conflicts with one in `sorted` (`CheckConflict`).
    pub fn conflicts(&self, sorted: &[Self]) -> bool {
        let order = |other: &Self| (other.port, &other.protocol).cmp(&(self.port, &self.protocol));
        let has = |ip: &str| {
            sorted
                .binary_search_by(|other| order(other).then(other.ip.as_str().cmp(ip)))
                .is_ok()
        };
        sorted.binary_search_by(order).is_ok() && (self.ip == ANY || has(&self.ip) || has(ANY))
    }
}

/// Returns the host ports of the pod's containers and sidecars, sorted.
pub fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let sidecars = spec
        .init_containers
        .iter()
        .flatten()
        .filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let mut ports: BTreeSet<HostPort> = BTreeSet::new();
    for port in spec
        .containers
        .iter()
        .chain(sidecars)
        .flat_map(|container| container.ports.iter().flatten())
    {
        let Some(number) = port.host_port.filter(|&number| number > 0) else {
            continue;
        };
        ports.insert(HostPort {
            ip: port
                .host_ip
                .clone()
                .filter(|ip| !ip.is_empty())
                .unwrap_or_else(|| ANY.to_owned()),
            protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
            port: number,
        });
    }
    ports.into_iter().collect()
}
