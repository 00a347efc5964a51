//! Chooses the addresses of a Service and writes its status.
//!
//! - A Service keeps its addresses while none of its nodes is ready, until another node can serve it.
//! - Servers with the control-plane taint are added only while no other node can serve, except with the
//!   traffic policy `Local`.
//! - The first address lists the ports that the Service holds. A Service that adds a port of another one
//!   loses its addresses until the conflict ends. Events name nothing in other namespaces.
//! - A Service without our class is left to a controller that has emptied its status twice in 10 minutes.
//!   It gets addresses again if its type is changed and changed back.

use super::ports::{HOST_PORTS, Port, Taken, describe, held_ports, node_ports, service_ports};
use super::requests::{address_request, internal_request};
use crate::endpoints::SERVICE_NAME;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::node_state;
use controllers_runtime::object::MetaView;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Node, Pod, PortStatus, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The `spec.loadBalancerClass` with which a Service selects this load balancer even if others are installed.
const CLASS: &str = "trireme.io/node-addresses";
/// The condition that marks Services of this controller. Its message contains the assigned addresses.
const CONDITION: &str = "trireme.io/NodeAddresses";
/// The condition's reason after another controller has removed the addresses once, and after the second time.
const REASSIGNED: &str = "Reassigned";
const CONTESTED: &str = "Contested";
/// Removals that are further apart have nothing to do with each other.
const CONTEST_SECONDS: i64 = 600;
/// The condition's reason for a Service that asks for a certain address.
const ADDRESS_REQUESTED: &str = "AddressRequested";
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The labels with which users of k3s choose the nodes of all load balancers, and of one Service.
const ENABLED: &str = "svccontroller.k3s.cattle.io/enablelb";
const POOL: &str = "svccontroller.k3s.cattle.io/lbpool";
/// The annotation of a node whose addresses come from a cloud controller manager.
const PROVIDED_ADDRESS: &str = "alpha.kubernetes.io/provided-node-ip";
/// The maximum number of addresses of a Service. Clients only try one or two, and each address needs a rule
/// for each port on every node.
const MAX_ADDRESSES: usize = 16;
/// The TCP ports of SSH, the store and the agent. No Service gets them at the virtual IP, because a server
/// reports no port while its program restarts, or if it has no agent.
const SERVER_PORTS: [u16; 4] = [22, 2379, 2380, 10250];

pub struct Observed {
    pub service: Arc<Service>,
    /// The Services that use one of its ports.
    pub services: Vec<Arc<Service>>,
    pub nodes: Vec<Arc<Node>>,
    /// The Service's slices.
    pub slices: Vec<Arc<EndpointSlice>>,
    /// The pods that use one of its ports on their node.
    pub pods: Vec<Arc<Pod>>,
    /// The servers' virtual IP, with the API's port.
    pub virtual_ip: Option<SocketAddr>,
    pub now: Timestamp,
}

/// Whether the Service is of type LoadBalancer, has our class or none, and isn't being deleted.
pub fn is_balanced(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    let class = spec.and_then(|spec| spec.load_balancer_class.as_deref());
    spec.and_then(|spec| spec.type_.as_deref()) == Some("LoadBalancer")
        && class.is_none_or(|class| class == CLASS)
        && !service.metadata.is_terminating()
}

/// Whether the Service has `externalTrafficPolicy: Local`, so that only nodes with its endpoints serve it.
pub fn is_local(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    is_balanced(service) && spec.and_then(|spec| spec.external_traffic_policy.as_deref()) == Some("Local")
}

/// Whether the status was written by this controller.
pub fn is_marked(service: &Service) -> bool {
    mark(service).is_some()
}

fn mark(service: &Service) -> Option<&Condition> {
    let conditions = service.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == CONDITION)
}

/// Whether an update of a node can affect the addresses of Services.
pub fn node_matters(old: &Node, new: &Node) -> bool {
    let seen = |node: &Node| {
        let ports = node.metadata.annotation(HOST_PORTS).map(str::to_owned);
        let roles = [is_eligible, is_tainted_server, is_server, is_excluded].map(|is| is(node));
        let choice = [ENABLED, POOL].map(|label| node.metadata.label(label).map(str::to_owned));
        (both_addresses(node), ports, roles, choice)
    };
    seen(old) != seen(new)
}

/// Whether a change of this node can affect the Service.
/// One that has all its addresses depends only on their nodes, and on the servers.
pub fn depends_on(service: &Service, node: &Node) -> bool {
    let current = addresses(service);
    current.len() < MAX_ADDRESSES
        || is_server(node)
        || node.metadata.label(ENABLED).is_some()
        || address(node).is_some_and(|address| current.contains(&address))
}

/// The ports that a Service takes or wants on the nodes: its node ports, and its own ports if it is balanced
/// or has external IPs.
pub fn claimed_ports(service: &Service) -> BTreeSet<Port> {
    let served =
        (is_balanced(service) || external_ips(service).next().is_some()).then(|| service_ports(service));
    node_ports(service).chain(served.into_iter().flatten()).collect()
}

pub fn plan(observed: &Observed) -> Plan {
    let service = observed.service.as_ref();
    let current = addresses(service);
    if has_other_balancer(service) {
        return withdraw(service);
    }
    let condition = |status: &str, reason: &str, message: String| Condition {
        type_: CONDITION.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        last_transition_time: Time(observed.now),
        observed_generation: service.metadata.generation,
    };
    if let Some((reason, why)) = left_to_others(service, observed) {
        let text = format!("The Service is left to another load balancer, because {why}");
        if mark(service).is_some_and(|mark| mark.message == text) {
            return Plan::nothing();
        }
        let marked = write(service, &[], Some(condition("False", reason, text.clone())));
        return vec![marked, Action::record(service, true, reason, text)].into();
    }
    let (listed, conflicts) = choose(observed, &current);
    let mut chosen = listed.clone();
    chosen.sort();
    let (status, reason, message) = if !chosen.is_empty() {
        let was_emptied = current.is_empty() && mark(service).is_some_and(|mark| mark.status == "True");
        let reason = if was_emptied { REASSIGNED } else { "Assigned" };
        ("True", reason, served_message(&chosen))
    } else if !conflicts.is_empty() {
        ("False", "PortConflict", conflicts.join("; "))
    } else if asks_for_virtual_ip(observed) {
        let text = "the virtual IP needs externalTrafficPolicy Cluster, IPv4, and a server that is a node";
        ("False", "NoNode", text.to_owned())
    } else {
        let text = "no node is ready to serve the Service".to_owned();
        ("False", "NoNode", text)
    };
    let same = mark(service).is_some_and(|mark| mark.status == status && mark.message == message);
    let is_recorded = chosen.is_empty() || held_ports(service) == service_ports(service);
    if same && chosen == current && is_recorded {
        return Plan::nothing();
    }
    let condition = condition(status, reason, message);
    let mut plan = Plan::from(vec![write(service, &listed, Some(condition))]);
    if !conflicts.is_empty() {
        let text = format!("Ports of the load balancer are taken: {}", conflicts.join("; "));
        plan.push(Action::record(service, true, "PortConflict", text));
    }
    if !chosen.is_empty() {
        let text = format!("Ensured load balancer at {}", joined(&chosen));
        plan.push(Action::record(service, false, "EnsuredLoadBalancer", text));
    }
    plan
}

/// Returns the reason and an explanation if a Service shall have none of our addresses.
///
/// One removal of the addresses proves nothing, because the API server removes them too when the type
/// changes. A request for an address counts only from the start, so that it doesn't cut off a Service that
/// has been served. A request to be internal always counts, because the nodes' addresses may be public.
fn left_to_others(service: &Service, observed: &Observed) -> Option<(&'static str, String)> {
    if service.spec.as_ref()?.load_balancer_class.is_some() {
        return None;
    }
    if let Some(annotation) = internal_request(service) {
        return Some((ADDRESS_REQUESTED, format!("it has {annotation}")));
    }
    if !addresses(service).is_empty() {
        return None;
    }
    let is_old = |mark: &Condition| {
        observed.now.as_second() - mark.last_transition_time.0.as_second() > CONTEST_SECONDS
    };
    let is_of_node = |wanted: IpAddr| {
        observed.virtual_ip.is_some_and(|own| own.ip() == wanted)
            || observed
                .nodes
                .iter()
                .any(|node| both_addresses(node).contains(&Some(wanted)))
    };
    match mark(service).map(|mark| mark.reason.as_str()) {
        Some(REASSIGNED) if mark(service).is_some_and(is_old) => None,
        Some(REASSIGNED | CONTESTED) => Some((
            CONTESTED,
            "the nodes' addresses were removed from its status twice".to_owned(),
        )),
        None | Some(ADDRESS_REQUESTED) => Some((
            ADDRESS_REQUESTED,
            format!("it has {}", address_request(service, &is_of_node)?),
        )),
        Some(_) => None,
    }
}

/// Removes this controller's condition and addresses from the Service's status, but not those of others.
pub fn withdraw(service: &Service) -> Plan {
    let Some(mark) = mark(service) else {
        return Plan::nothing();
    };
    let current = addresses(service);
    let left = if mark.message == served_message(&current) {
        Vec::new()
    } else {
        current
    };
    vec![write(service, &left, None)].into()
}

fn write(service: &Service, addresses: &[IpAddr], condition: Option<Condition>) -> Action {
    let mut updated = service.clone();
    let status = updated.status.get_or_insert_default();
    if self::addresses(service) != addresses || (condition.is_some() && !addresses.is_empty()) {
        let ports = service_ports(service)
            .into_iter()
            .map(|(protocol, port)| PortStatus {
                port,
                protocol: protocol.to_ascii_uppercase(),
                error: None,
            });
        // Only the first address lists the ports, so that a Service with thousands of them still
        // fits into the store.
        let mut ports = Some(ports.collect());
        let ingress = addresses.iter().map(|address| LoadBalancerIngress {
            ip: Some(address.to_string()),
            ip_mode: Some("VIP".to_owned()),
            ports: ports.take(),
            ..LoadBalancerIngress::default()
        });
        status.load_balancer = Some(LoadBalancerStatus {
            ingress: Some(ingress.collect()),
        });
    }
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|condition| condition.type_ != CONDITION);
    conditions.extend(condition);
    Action::update_status(&updated)
}

/// Chooses the addresses for the Service. Also returns a message for each port conflict.
fn choose(observed: &Observed, current: &[IpAddr]) -> (Vec<IpAddr>, Vec<String>) {
    let service = observed.service.as_ref();
    let ports = service_ports(service);
    if let Some((port, other)) = holder(observed, &ports) {
        let text = format!(
            "port {} by {}",
            format_port(&port),
            describe("Service", &other.metadata, service)
        );
        return (Vec::new(), vec![text]);
    }
    let serving = is_local(service)
        .then(|| local_nodes(observed, current))
        .flatten();
    let taken = Taken::new(service, observed.pods.iter().map(AsRef::as_ref));
    let is_chosen = chosen_by_labels(observed);
    let has_worker = observed
        .nodes
        .iter()
        .any(|node| is_eligible(node) && is_chosen(node) && !is_tainted_server(node));
    // A silent node's kernel may still forward, so the last addresses stay until there is a better one.
    let is_used = |node: &Node| address(node).is_some_and(|own| current.contains(&own));
    let is_outage = !observed
        .nodes
        .iter()
        .any(|node| is_used(node) && node_state::is_ready(node));
    let is_kept = |node: &Node| is_outage && !is_excluded(node) && is_used(node);
    let mut nodes: Vec<&Node> = observed
        .nodes
        .iter()
        .map(AsRef::as_ref)
        .filter(|node| {
            (is_eligible(node) || is_kept(node)) && is_chosen(node) && !asks_for_virtual_ip(observed)
        })
        .filter(|node| match &serving {
            Some(serving) => serving.contains(node.metadata.name()),
            // Clients may have begun to use a server's address before it got its taint.
            None => {
                !has_worker
                    || !is_tainted_server(node)
                    || address(node).is_some_and(|own| current.contains(&own))
            }
        })
        .collect();
    nodes.sort_by_key(|node| node.metadata.name());
    let mut free = Vec::new();
    let mut conflicts = Vec::new();
    let used = observed.nodes.iter().filter(|node| is_used(node));
    let mut served: Vec<_> = used
        .filter_map(|node| address_of_type(node, "InternalIP"))
        .collect();
    served.extend(current);
    let external = taken_by_external_ips(observed, &served);
    for node in nodes {
        match taken.first(node, &ports).or_else(|| {
            both_addresses(node)
                .into_iter()
                .find_map(|own| external.get(&own?).cloned())
        }) {
            Some((port, who)) => {
                let name = node.metadata.name();
                conflicts.push(format!("port {} on node {name} by {who}", format_port(&port)));
            }
            None => free.extend(address(node)),
        }
    }
    // Prefer the addresses that the Service already has, because clients may be using them.
    free.sort_by_key(|address| !current.contains(address));
    free.truncate(MAX_ADDRESSES);
    free.sort();
    free.dedup();
    conflicts.truncate(MAX_ADDRESSES);
    if let Some(api) = observed.virtual_ip.filter(|_| suits_virtual_ip(observed)) {
        let reserved = SERVER_PORTS.into_iter().chain([api.port()]);
        let mut reserved = reserved.map(|port| ("tcp".to_owned(), i32::from(port)));
        let conflict = reserved
            .find(|port| ports.contains(port))
            .map(|port| (port, "the servers".to_owned()))
            .or_else(|| servers(observed).find_map(|server| taken.first(server, &ports)))
            .or_else(|| external.get(&api.ip()).cloned());
        match conflict {
            Some((port, who)) => {
                conflicts.push(format!("port {} of the virtual IP by {who}", format_port(&port)))
            }
            None if may_come_first(service, api.ip()) => free.insert(0, api.ip()),
            None => free.push(api.ip()),
        }
    }
    (free, conflicts)
}

/// Whether the virtual IP may be the Service's first address, which is the only one that many clients use.
/// It doesn't displace a node's address, because a firewall may keep that address's clients from the servers.
fn may_come_first(service: &Service, virtual_ip: IpAddr) -> bool {
    let balancer = service.status.as_ref().and_then(|s| s.load_balancer.as_ref());
    let first = balancer.and_then(|balancer| balancer.ingress.as_ref()?.first());
    first.is_none_or(|first| first.ip == Some(virtual_ip.to_string()))
}

/// Whether the Service wants the virtual IP and no other address.
fn asks_for_virtual_ip(observed: &Observed) -> bool {
    let spec = observed.service.spec.as_ref();
    let wanted = spec.and_then(|spec| spec.load_balancer_ip.as_ref()?.parse::<IpAddr>().ok());
    observed.virtual_ip.is_some_and(|own| Some(own.ip()) == wanted)
}

/// Whether a server can forward the Service at the virtual IP. Readiness doesn't count, because the
/// address moves by itself. With the policy `Local`, a holder without an endpoint would drop the traffic.
fn suits_virtual_ip(observed: &Observed) -> bool {
    let families = observed
        .service
        .spec
        .as_ref()
        .and_then(|spec| spec.ip_families.as_ref());
    let forwards = |server: &Node| server.metadata.annotation(HOST_PORTS).is_some();
    // Any server may come to hold the address.
    let is_chosen = chosen_by_labels(observed);
    let is_allowed = asks_for_virtual_ip(observed)
        || servers(observed).all(|server| !is_excluded(server) && is_chosen(server));
    !is_local(&observed.service)
        && families.is_none_or(|families| families.iter().any(|family| family == "IPv4"))
        && servers(observed).any(forwards)
        && is_allowed
}

/// Returns a test of whether a node may serve the Service. Once any node has [`ENABLED`], the labels decide.
fn chosen_by_labels(observed: &Observed) -> impl Fn(&Node) -> bool {
    let is_in_use = observed
        .nodes
        .iter()
        .any(|node| node.metadata.label(ENABLED).is_some());
    let pool = observed
        .service
        .metadata
        .label(POOL)
        .filter(|pool| !pool.is_empty());
    move |node| {
        let is_in_pool = pool.is_none_or(|pool| node.metadata.label(POOL) == Some(pool));
        !is_in_use || (node.metadata.label(ENABLED) == Some("true") && is_in_pool)
    }
}

fn servers(observed: &Observed) -> impl Iterator<Item = &Node> {
    observed
        .nodes
        .iter()
        .map(Arc::as_ref)
        .filter(|node| is_server(node))
}

fn is_server(node: &Node) -> bool {
    node.metadata.label(CONTROL_PLANE).is_some()
}

fn is_excluded(node: &Node) -> bool {
    node.metadata.label(EXCLUDED).is_some()
}

/// Finds a port in `ports` that another Service holds, as a NodePort or as a LoadBalancer with precedence.
fn holder<'a>(observed: &'a Observed, ports: &BTreeSet<Port>) -> Option<(Port, &'a Service)> {
    let own = &observed.service.metadata;
    let standing = Standing::from_service(&observed.service);
    let others = observed.services.iter().map(AsRef::as_ref);
    let mut others = others.filter(|other: &&Service| other.metadata.uid() != own.uid());
    others.find_map(|other| {
        let rival = Standing::from_service(other);
        let competes =
            is_balanced(other) && !has_other_balancer(other) && left_to_others(other, observed).is_none();
        let served = competes.then(|| service_ports(other)).into_iter().flatten();
        let served = served.filter(|port| rival.rank(port) < standing.rank(port));
        let allocated = node_ports(other).filter(|port| !standing.held.contains(port));
        Some((allocated.chain(served).find(|port| ports.contains(port))?, other))
    })
}

/// What decides between Services that want the same port.
struct Standing<'a> {
    service: &'a Service,
    held: BTreeSet<Port>,
    waits: bool,
}

impl<'a> Standing<'a> {
    fn from_service(service: &'a Service) -> Self {
        Self {
            service,
            held: held_ports(service),
            waits: addresses(service).is_empty(),
        }
    }

    /// Whether the Service may be serving the port. A stored status may list no ports.
    fn may_hold(&self, port: &Port) -> bool {
        !self.waits && (self.held.is_empty() || self.held.contains(port))
    }

    /// The lowest rank wins: the Service that has the port, then one that has addresses, then the older one.
    fn rank(&self, port: &Port) -> impl Ord + use<'a> {
        let meta = &self.service.metadata;
        let claim = (!self.held.contains(port), !self.may_hold(port), self.waits);
        (claim, meta.created_at(), meta.namespace(), meta.name())
    }
}

/// Returns the addresses at which a Service of another namespace already serves one of the ports,
/// by its `externalIPs`.
fn taken_by_external_ips(observed: &Observed, current: &[IpAddr]) -> BTreeMap<IpAddr, (Port, String)> {
    let service = observed.service.as_ref();
    let wanted = service_ports(service);
    let standing = Standing::from_service(service);
    let mut taken = BTreeMap::new();
    let others = observed.services.iter();
    for other in others.filter(|other| other.metadata.namespace() != service.metadata.namespace()) {
        let common = &service_ports(other) & &wanted;
        let new = common.iter().find(|port| !standing.may_hold(port));
        for address in external_ips(other) {
            let port = if current.contains(&address) {
                new
            } else {
                common.first()
            };
            let who = describe("Service", &other.metadata, service);
            taken.extend(port.map(|port| (address, (port.clone(), who))));
        }
    }
    taken
}

fn external_ips(service: &Service) -> impl Iterator<Item = IpAddr> {
    let texts = service
        .spec
        .iter()
        .flat_map(|spec| spec.external_ips.iter().flatten());
    texts.filter_map(|text| text.parse().ok())
}

/// Whether another load balancer controller has assigned the Service's addresses.
fn has_other_balancer(service: &Service) -> bool {
    let current = addresses(service);
    !current.is_empty() && mark(service).is_none_or(|mark| mark.message != served_message(&current))
}

/// Returns the nodes for a Service with the policy `Local`, or `None` if all are equally good.
///
/// A node stays while its terminating pods serve, because it would refuse their clients otherwise.
/// A Service without endpoints keeps its nodes, so that DNS records and installers don't depend on its pods.
fn local_nodes<'a>(observed: &'a Observed, current: &[IpAddr]) -> Option<BTreeSet<&'a str>> {
    let kept: BTreeSet<&str> = (observed.nodes.iter())
        .filter(|node| is_eligible(node) && address(node).is_some_and(|own| current.contains(&own)))
        .map(|node| node.metadata.name())
        .collect();
    let name = observed.service.metadata.name();
    let slices = observed.slices.iter();
    let own = slices.filter(|slice| slice.metadata.label(SERVICE_NAME) == Some(name));
    let endpoints = own.flat_map(|slice| slice.endpoints.iter().flatten());
    let serving: BTreeSet<&str> = endpoints
        .filter_map(|endpoint| {
            let node = endpoint.node_name.as_deref()?;
            let state = endpoint.conditions.clone().unwrap_or_default();
            (state.ready != Some(false) || (state.serving == Some(true) && kept.contains(node)))
                .then_some(node)
        })
        .collect();
    [serving, kept].into_iter().find(|nodes| !nodes.is_empty())
}

/// Whether the node is ready, reports the ports that it uses itself, and isn't excluded from load balancers.
fn is_eligible(node: &Node) -> bool {
    node_state::is_ready(node)
        && !node.metadata.is_terminating()
        && !is_excluded(node)
        && node.metadata.annotation(HOST_PORTS).is_some()
}

fn is_tainted_server(node: &Node) -> bool {
    let mut taints = node_state::taints(node).iter();
    taints.any(|taint| taint.key == CONTROL_PLANE && taint.effect != "PreferNoSchedule")
}

/// The address that clients get: the external one, if the node has one.
/// One from a cloud provider doesn't count, because the node's proxy doesn't know it.
fn address(node: &Node) -> Option<IpAddr> {
    let external = address_of_type(node, "ExternalIP");
    let external = external.filter(|_| node.metadata.annotation(PROVIDED_ADDRESS).is_none());
    external.or_else(|| address_of_type(node, "InternalIP"))
}

/// The addresses at which the node serves a load balancer. They are the same without NAT.
fn both_addresses(node: &Node) -> [Option<IpAddr>; 2] {
    [address(node), address_of_type(node, "InternalIP")]
}

fn address_of_type(node: &Node, type_: &str) -> Option<IpAddr> {
    let mut addresses = node.status.iter().flat_map(|s| s.addresses.iter().flatten());
    addresses
        .find(|address| address.type_ == type_)?
        .address
        .parse()
        .ok()
}

/// The Service's ingress addresses, sorted.
fn addresses(service: &Service) -> Vec<IpAddr> {
    let balancer = service.status.as_ref().and_then(|s| s.load_balancer.as_ref());
    let ingress = balancer.into_iter().flat_map(|b| b.ingress.iter().flatten());
    // An entry with only a hostname counts as an address from another load balancer.
    let mut addresses: Vec<IpAddr> = ingress
        .map(|ingress| {
            let address = ingress.ip.as_ref().and_then(|ip| ip.parse().ok());
            address.unwrap_or(IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED))
        })
        .collect();
    addresses.sort();
    addresses
}

fn served_message(addresses: &[IpAddr]) -> String {
    format!("served at {}", joined(addresses))
}

fn joined(addresses: &[IpAddr]) -> String {
    let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    texts.join(", ")
}

fn format_port(port: &Port) -> String {
    format!("{}/{}", port.1, port.0.to_ascii_uppercase())
}
