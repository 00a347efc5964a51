//! The table of who owns each range, address and port.
//! What a Node, Service or pod claims becomes a route, a peer or a rule only if this table grants it.
//!
//! Invariants:
//! - [`Reservations`] come first. No object gets what the traffic between servers, store members and agents
//!   needs, unless the operator has given it away.
//! - A refused claim costs only the object that makes it.

mod frontends;
mod keys;
mod nodes;
#[cfg(test)]
mod tests;

pub use frontends::{Basis, Claims, FrontendOwners, Refusals};
pub use keys::{KEY_ANNOTATION, PublicKey};
pub use nodes::{Grant, Held};
pub(crate) use nodes::{Machine, NodeOwners};

use crate::ranges::port_number;
use ipnet::IpNet;
use nodeagent_pod_core::PortMapping;
use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The default VXLAN port of Linux and flannel. IANA's 4789 is often used by the underlying network.
pub const OVERLAY_PORT: u16 = 8472;
/// The UDP port for WireGuard, the same as Cilium's.
/// The usual port, 51820, is often taken by a VPN on the machine.
pub const WIREGUARD_PORT: u16 = 51871;
const SSH_PORT: u16 = 22;
const API_PORT: u16 = 6443;
const STORE_PORTS: [u16; 2] = [2379, 2380];
pub(crate) const AGENT_PORT: u16 = 10250;

/// The unspecified, loopback, link-local and multicast addresses.
const SPECIAL: [IpNet; 7] = {
    const fn four(a: u8, b: u8, length: u8) -> IpNet {
        IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(a, b, 0, 0)), length)
    }
    const fn six(a: u16, length: u8) -> IpNet {
        IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(a, 0, 0, 0, 0, 0, 0, 0)), length)
    }
    [
        four(0, 0, 8),
        four(127, 0, 8),
        four(169, 254, 16),
        four(224, 0, 4),
        six(0, 127),
        six(0xfe80, 10),
        six(0xff00, 8),
    ]
};

/// What belongs to the cluster itself, as one machine knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reservations {
    /// This machine's address.
    pub address: Option<IpAddr>,
    /// The cluster's pod CIDRs, one for each family.
    pub pods: Vec<IpNet>,
    pub services: Vec<IpNet>,
    /// The API servers, their shared addresses and the store members in the machine's configuration.
    pub servers: BTreeSet<SocketAddr>,
    /// The API servers that the cluster publishes. They never replace the configured ones.
    pub published_servers: BTreeSet<SocketAddr>,
    /// The addresses of all Nodes. `None` while they are unknown.
    pub nodes: Option<BTreeSet<IpAddr>>,
    /// The ports that [`Self::note_listener`] has reserved.
    pub listeners: BTreeSet<u16>,
    /// The ports that the operator leaves to Services and pods. An unspecified address stands for all.
    pub unreserved: Vec<SocketAddr>,
}

/// Who has what an object claims.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Owner {
    #[error("the control plane")]
    ControlPlane,
    #[error("the node agent")]
    Agent,
    #[error("the tunnel between nodes")]
    Tunnel,
    #[error("the machine's SSH server")]
    Ssh,
    #[error("the special range {0}")]
    Special(IpNet),
    #[error("the machine's network {0}")]
    Subnet(IpNet),
    #[error("the cluster's pod range")]
    Pods,
    #[error("the cluster's Service range")]
    Services,
    #[error("node {0}")]
    Node(String),
    /// It isn't named, because it may be in another tenant's namespace.
    #[error("another Service")]
    Service,
}

/// A destination that a Service or a pod wants the traffic of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Frontend {
    /// `None` stands for all addresses of this machine.
    pub address: Option<IpAddr>,
    /// The protocol in nftables syntax.
    pub protocol: &'static str,
    pub port: u16,
}

impl Frontend {
    /// Takes the protocol and the port as the API has them. Returns `None` if the port is invalid.
    pub fn new(address: Option<IpAddr>, protocol: Option<&str>, port: i32) -> Option<Self> {
        Some(Self {
            address,
            protocol: protocol_keyword(protocol),
            port: port_number(port)?,
        })
    }
}

impl fmt::Display for Frontend {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "port {}/{}",
            self.port,
            self.protocol.to_ascii_uppercase()
        )?;
        self.address
            .map_or(Ok(()), |address| write!(formatter, " of {address}"))
    }
}

/// Returns the nftables keyword for a protocol of the API.
pub fn protocol_keyword(protocol: Option<&str>) -> &'static str {
    match protocol {
        Some("UDP") => "udp",
        Some("SCTP") => "sctp",
        _ => "tcp",
    }
}

impl Reservations {
    /// Reserves a TCP port on which the machine listens, if it is that of SSH, the API or the store. It stays
    /// reserved, so that nothing takes it while its program restarts. Returns whether the table has changed.
    pub fn note_listener(&mut self, port: u16) -> bool {
        ([SSH_PORT, API_PORT].contains(&port) || STORE_PORTS.contains(&port)) && self.listeners.insert(port)
    }

    /// Returns who has the port that a pod wants as its `hostPort`.
    pub fn host_port_owner(&self, mapping: &PortMapping) -> Option<Owner> {
        let address = mapping
            .host_ip
            .parse()
            .ok()
            .map(|address: IpAddr| address.to_canonical());
        let address = address.filter(|address| !address.is_unspecified() && !address.is_loopback());
        self.port_owner(Frontend::new(
            address,
            Some(&mapping.protocol),
            mapping.host_port,
        )?)
    }

    /// Returns the TCP destinations that the control plane needs to work, and an agent to reach it.
    pub fn control_plane(&self) -> impl Iterator<Item = SocketAddr> {
        // The cluster IP of `default/kubernetes` is among the servers' names, but only its
        // Service makes it work.
        let servers = self.servers.iter().chain(&self.published_servers);
        let servers = servers.filter(|server| !contains(&self.services, server.ip()));
        servers.flat_map(|server| {
            // A server at a loopback address may be a balancer, which has no store member.
            let store = STORE_PORTS.into_iter().filter(|_| !server.ip().is_loopback());
            store
                .chain([server.port()])
                .map(|port| SocketAddr::new(server.ip(), port))
        })
    }

    pub fn is_unreserved(&self, address: Option<IpAddr>, port: u16) -> bool {
        let mut entries = self.unreserved.iter().filter(|entry| entry.port() == port);
        entries.any(|entry| entry.ip().is_unspecified() || Some(entry.ip()) == address.or(self.address))
    }

    /// Whether a frontend is a configured address of the API that no known machine has, so that a
    /// balancer must serve it.
    fn is_shared_endpoint(&self, frontend: Frontend) -> bool {
        frontend.address.is_some_and(|address| {
            let is_machine = address.is_loopback()
                || Some(address) == self.address
                || self.nodes.as_ref().is_some_and(|nodes| nodes.contains(&address))
                || self.published_servers.iter().any(|server| server.ip() == address);
            !is_machine
                && !STORE_PORTS.contains(&frontend.port)
                && self.servers.contains(&SocketAddr::new(address, frontend.port))
        })
    }

    /// Returns who has a port of one of the cluster's machines.
    pub fn port_owner(&self, frontend: Frontend) -> Option<Owner> {
        let Frontend {
            address,
            protocol,
            port,
        } = frontend;
        if self.is_unreserved(address, port) {
            return None;
        }
        let is_here = address.is_none() || address == self.address;
        let is_at = |server: SocketAddr| match address {
            Some(address) => server.ip() == address,
            None => Some(server.ip()) == self.address || server.ip().is_loopback(),
        };
        let is_machine = || {
            let node = self.nodes.as_ref().zip(address);
            is_here
                || node.is_some_and(|(nodes, address)| nodes.contains(&address))
                || self.control_plane().any(is_at)
        };
        match (protocol, port) {
            ("tcp", _)
                if self
                    .control_plane()
                    .any(|server| server.port() == port && is_at(server)) =>
            {
                Some(Owner::ControlPlane)
            }
            ("tcp", SSH_PORT) => (self.listeners.contains(&port) && is_machine()).then_some(Owner::Ssh),
            ("tcp", _) if is_here && self.listeners.contains(&port) => Some(Owner::ControlPlane),
            _ => owner_on_every_node(frontend).filter(|_| is_machine()),
        }
    }

    /// Returns who has a frontend that a Service claims.
    fn frontend_owner(&self, frontend: Frontend, basis: Basis) -> Option<Owner> {
        let Some(address) = frontend.address else {
            return self.port_owner(frontend);
        };
        let is_external = basis != Basis::Allocated;
        if address.is_loopback() {
            return special(address.into());
        }
        if Some(address) != self.address {
            if contains(&self.services, address) {
                return is_external.then_some(Owner::Services);
            }
            if is_external && contains(&self.pods, address) {
                return Some(Owner::Pods);
            }
        }
        let may_be_node =
            is_external && self.nodes.is_none() && !self.is_unreserved(frontend.address, frontend.port);
        let owner_on_unknown_node = owner_on_every_node(frontend).filter(|_| may_be_node);
        self.port_owner(frontend).or(owner_on_unknown_node)
    }

    /// Returns whose traffic a route to the pod CIDR `range` would take.
    /// `subnets` are those of the machine's devices.
    pub(crate) fn range_owner(&self, range: IpNet, subnets: &[IpNet]) -> Option<Owner> {
        let has_server = |net: &IpNet| self.control_plane().any(|server| net.contains(&server.ip()));
        let own = self.address.map(IpNet::from);
        let mut subnets = subnets
            .iter()
            .chain(&own)
            .filter(|subnet| overlap(**subnet, range));
        if let Some(cluster) = self.pods.iter().find(|cluster| cluster.contains(&range)) {
            // The operator has given these addresses to pods, even if they are part of a wider network.
            let in_use = subnets.find(|subnet| {
                subnet.prefix_len() >= cluster.prefix_len()
                    && (Some(subnet.addr()) == self.address || has_server(subnet))
            });
            return in_use.map(|subnet| Owner::Subnet(subnet.trunc()));
        }
        let has_services = self.services.iter().any(|services| overlap(*services, range));
        special(range)
            .or_else(|| subnets.next().map(|subnet| Owner::Subnet(subnet.trunc())))
            .or_else(|| has_server(&range).then_some(Owner::ControlPlane))
            .or_else(|| has_services.then_some(Owner::Services))
    }
}

fn owner_on_every_node(frontend: Frontend) -> Option<Owner> {
    match (frontend.protocol, frontend.port) {
        ("tcp", AGENT_PORT) => Some(Owner::Agent),
        ("udp", OVERLAY_PORT | WIREGUARD_PORT) => Some(Owner::Tunnel),
        _ => None,
    }
}

fn special(range: IpNet) -> Option<Owner> {
    SPECIAL
        .into_iter()
        .find(|special| overlap(*special, range))
        .map(Owner::Special)
}

fn contains(ranges: &[IpNet], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(&address))
}

fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}
