//! The names and addresses for which a node gets a serving certificate approved automatically.
//!
//! Clients trust one CA for nodes and API servers, and a node chooses its own name and addresses. So a name
//! must be in the node's object, and must not belong to a Service, an API server or another node. A node
//! counts as sharing its machine with an API server only if it has a label that nodes can't set themselves.

use controllers_runtime::node_state;
use controllers_runtime::object::MetaView as _;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Endpoints, Node, Service};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use std::net::IpAddr;
use std::sync::Arc;
use trireme_tls::AltName;

/// Marks a node that shares its machine with an API server.
/// Unlike the `control-plane` label, it has no other effect.
pub const API_SERVER_LABEL: &str = "node-restriction.kubernetes.io/api-server";
const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
/// The names and addresses that are in every API server's certificate.
const API_SERVER_NAMES: [&str; 4] = ["kubernetes", "localhost", "127.0.0.1", "::1"];

/// The objects that own names or addresses in the cluster. Requested names are checked against them, so they
/// must include all that share a [normalized] host with the requesting node.
#[derive(Default)]
pub struct Owners {
    pub nodes: Vec<Arc<Node>>,
    pub services: Vec<Arc<Service>>,
    pub service_ranges: Vec<Arc<ServiceCIDR>>,
    /// The Endpoints of the Service `default/kubernetes`.
    pub api_endpoints: Option<Arc<Endpoints>>,
    pub api_server_names: Vec<String>,
}

/// Why a CSR isn't approved automatically.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error("the node isn't registered")]
    NoNode,
    #[error("a requested name is neither a plain host name nor an address")]
    NotAHost,
    #[error("{0} isn't a name or address of the node")]
    NotReported(Host),
    #[error("{0} is reserved for Services")]
    OfService(Host),
    #[error("{0} belongs to an API server; a node on its machine needs the label {API_SERVER_LABEL}")]
    OfApiServer(Host),
    #[error("{0} belongs to node {1}")]
    OfNode(Host, String),
    #[error("the node runs on the machine of an API server, and the requester isn't that node")]
    NodeOfServer,
}

/// A DNS name or IP address, normalized in the way that TLS clients compare it.
#[derive(Debug, PartialEq, Eq)]
pub enum Host {
    Name(String),
    Address(IpAddr),
}

impl Owners {
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes
            .iter()
            .map(Arc::as_ref)
            .find(|node| node.metadata.name() == name)
    }

    pub fn check(&self, node: &str, names: &[AltName]) -> Result<(), Objection> {
        let node = self.node(node).ok_or(Objection::NoNode)?;
        names
            .iter()
            .try_for_each(|name| self.check_host(node, Host::requested(name).ok_or(Objection::NotAHost)?))
    }

    fn check_host(&self, node: &Node, host: Host) -> Result<(), Objection> {
        if !claims(node, &host) {
            return Err(Objection::NotReported(host));
        }
        if self.is_of_service(&host) {
            return Err(Objection::OfService(host));
        }
        let is_own_name = matches!(&host, Host::Name(name) if name == node.metadata.name());
        let is_of_api_server = self.is_of_api_server(&host);
        let may_share = is_server(node) && (is_own_name || matches!(host, Host::Address(_)));
        if is_of_api_server && !may_share {
            return Err(Objection::OfApiServer(host));
        }
        // A worker node can report any address in its status. So when the host is the requesting node's name
        // or an API server's address, only conflicts with nodes on API server machines count.
        let only_servers_count = is_own_name || is_of_api_server;
        let others = self
            .nodes
            .iter()
            .filter(|other| other.metadata.name() != node.metadata.name());
        let mut rivals = others.filter(|other| !only_servers_count || is_server(other));
        let inherits = |other: &Node| matches!(host, Host::Address(_)) && was_lost_before(other, node);
        match rivals.find(|other| claims(other, &host) && !inherits(other)) {
            Some(other) => Err(Objection::OfNode(host, other.metadata.name().to_owned())),
            None => Ok(()),
        }
    }

    fn is_of_service(&self, host: &Host) -> bool {
        match host {
            Host::Name(name) => match name.split('.').collect::<Vec<_>>()[..] {
                ["kubernetes", "default"] | [.., "svc"] | [.., "svc", "cluster", "local"] => true,
                [name, namespace] | [name, namespace, "svc", ..] => self.services.iter().any(|service| {
                    let meta = &service.metadata;
                    meta.name.as_deref() == Some(name) && meta.namespace.as_deref() == Some(namespace)
                }),
                _ => false,
            },
            Host::Address(address) => {
                let ranges = self
                    .service_ranges
                    .iter()
                    .filter_map(|range| range.spec.as_ref()?.cidrs.as_ref());
                let used = self
                    .services
                    .iter()
                    .filter_map(|service| service.spec.as_ref()?.cluster_ips.as_ref());
                ranges
                    .flatten()
                    .any(|range| range.parse::<IpNet>().is_ok_and(|range| range.contains(address)))
                    || used.flatten().any(|used| host.is(used))
            }
        }
    }

    fn is_of_api_server(&self, host: &Host) -> bool {
        let subsets = self
            .api_endpoints
            .iter()
            .flat_map(|endpoints| endpoints.subsets.iter().flatten());
        let live = subsets.flat_map(|subset| subset.addresses.iter().flatten());
        live.map(|address| address.ip.as_str())
            .chain(self.api_server_names.iter().map(String::as_str))
            .chain(API_SERVER_NAMES)
            .any(|name| host.is(name))
    }
}

/// Whether the node runs on the machine of an API server.
pub fn is_server(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    labels.is_some_and(|labels| {
        labels.contains_key(CONTROL_PLANE_LABEL) || labels.contains_key(API_SERVER_LABEL)
    })
}

/// The addresses and DNS names in the node's status.
pub fn addresses(node: &Node) -> impl Iterator<Item = &str> {
    let addresses = node
        .status
        .iter()
        .flat_map(|status| status.addresses.iter().flatten());
    addresses.map(|address| address.address.as_str())
}

/// A name or address in a form in which those that a TLS client can't tell apart are equal.
pub fn normalized(host: &str) -> String {
    let host = host.trim_end_matches('.');
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().to_string(),
        Err(_) => host.to_ascii_lowercase(),
    }
}

/// The node's name and addresses, [normalized].
pub fn hosts_of_node(node: &Node) -> Vec<String> {
    addresses(node)
        .chain([node.metadata.name()])
        .map(normalized)
        .collect()
}

/// The Service's cluster IPs, [normalized].
pub fn hosts_of_service(service: &Service) -> Vec<String> {
    let addresses = service
        .spec
        .iter()
        .flat_map(|spec| spec.cluster_ips.iter().flatten());
    addresses.map(|address| normalized(address)).collect()
}

/// Whether `other` was unreachable before `node` was created. A new machine often reuses the IP address of a
/// failed machine, for example after the cluster was restored from a backup.
fn was_lost_before(other: &Node, node: &Node) -> bool {
    let lost = node_state::ready(other).filter(|ready| ready.status == "Unknown");
    let since = lost.and_then(|lost| lost.last_transition_time.as_ref());
    since.is_some_and(|since| since.0 <= node.metadata.created_at())
}

fn claims(node: &Node, host: &Host) -> bool {
    host.is(node.metadata.name()) || addresses(node).any(|address| host.is(address))
}

impl Host {
    /// Parses a requested subject alternative name.
    /// Returns `None` if it isn't a plain host name or IP address, for example if it has a wildcard.
    fn requested(name: &AltName) -> Option<Self> {
        let is_plain = |label: &str| {
            !label.is_empty()
                && label
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        match name {
            AltName::Ip(address) => Some(Self::Address(*address)),
            AltName::Dns(name) if name.split('.').all(is_plain) => Some(
                name.parse()
                    .map_or_else(|_| Self::Name(name.to_ascii_lowercase()), Self::Address),
            ),
            _ => None,
        }
    }

    fn is(&self, text: &str) -> bool {
        match self {
            Self::Name(name) => name.eq_ignore_ascii_case(text.trim_end_matches('.')),
            Self::Address(address) => text
                .parse::<IpAddr>()
                .is_ok_and(|other| other.to_canonical() == *address),
        }
    }
}

impl std::fmt::Display for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Name(name) => name.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}
