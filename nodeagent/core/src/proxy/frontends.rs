//! Generates the map elements for a Service and its EndpointSlices.

use super::backends::{Backend, Backends};
use super::flows::UdpEndpoints;
use super::part::{
    ALLOWED, DROPPED, DROPPED_PORTS, HAIRPIN, INSIDE_NODE_PORTS, INSIDE_SERVICES, LIMITED, NODE_PORTS, Part,
    REJECTED, REJECTED_PORTS, SERVICES,
};
use super::settings::ProxySettings;
use super::structure::{Balancing, Match, Structure};
use crate::ranges::{Ranges, port_number, range_of};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The number of endpoint IDs for session affinity.
const IDS: u32 = 0x3fff;
/// The fixed bits of an endpoint ID. The ID stays in the packet as its priority, so it names an unusual `tc` class, and
/// its lowest four bits are those of best effort.
const ID_BASE: u32 = 0x7000_0000;
const OTHER_PROXY: &str = "service.kubernetes.io/service-proxy-name";
pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";
const HEADLESS: &str = "service.kubernetes.io/headless";
/// The labels of Services and EndpointSlices that the proxy and DNS read.
pub(crate) const PROXY_LABELS: [&str; 3] = [OTHER_PROXY, SERVICE_NAME, HEADLESS];
const DEFAULT_AFFINITY_SECONDS: i32 = 10_800;
const MAX_AFFINITY_SECONDS: i32 = 86_400;

/// The rules of one Service on this node. `slices` are the Service's EndpointSlices of the ruleset's address family.
pub(super) fn part<'a>(
    settings: &ProxySettings,
    service: &Service,
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>> + Clone,
) -> Part {
    let mut part = Part::default();
    let Some(spec) = service.spec.as_ref().filter(|_| is_proxied(service)) else {
        return part;
    };
    let has_family = |families: &Vec<String>| families.iter().any(|name| name == settings.family.name());
    if !spec.ip_families.as_ref().is_none_or(has_family) {
        return part;
    }
    let ports = spec.ports.iter().flatten();
    for port in ports.filter(|port| port_number(port.port).is_some()) {
        let backends = Backends::read(slices.clone(), port, settings);
        add_port(&mut part, settings, service, spec, port, &backends);
    }
    part
}

fn protocol(port: &ServicePort) -> &'static str {
    match port.protocol.as_deref() {
        Some("UDP") => "udp",
        Some("SCTP") => "sctp",
        _ => "tcp",
    }
}

/// Whether the Service is served by this proxy and not by another one.
pub(super) fn is_proxied(service: &Service) -> bool {
    let labels = service.metadata.labels.as_ref();
    labels.is_none_or(|labels| !labels.contains_key(OTHER_PROXY))
}

/// Returns the name of the Service whose traffic may go to this slice. As in kube-proxy, a slice that is labelled as
/// headless gets none.
pub(super) fn proxied_service(slice: &EndpointSlice) -> Option<&String> {
    let labels = slice.metadata.labels.as_ref()?;
    labels
        .get(SERVICE_NAME)
        .filter(|_| !labels.contains_key(HEADLESS))
}

fn add_port(
    part: &mut Part,
    settings: &ProxySettings,
    service: &Service,
    spec: &ServiceSpec,
    port: &ServicePort,
    backends: &Backends,
) {
    let protocol = protocol(port);
    let stays = spec.session_affinity.as_deref() == Some("ClientIP");
    let remembered = || {
        let config = spec
            .session_affinity_config
            .as_ref()
            .and_then(|c| c.client_ip.as_ref());
        let seconds = config
            .and_then(|c| c.timeout_seconds)
            .unwrap_or(DEFAULT_AFFINITY_SECONDS);
        Balancing::ClientAffinity(seconds.clamp(1, MAX_AFFINITY_SECONDS).unsigned_abs())
    };
    let choice = if stays { remembered() } else { Balancing::Random };
    // Hairpin traffic, where a client is sent to itself, can only involve endpoints on this node.
    for address in backends.may_be_here() {
        part.insert(HAIRPIN, format!("{address} . {address}"), String::new());
    }
    let internal_local = spec.internal_traffic_policy.as_deref() == Some("Local");
    let external_local = spec.external_traffic_policy.as_deref() == Some("Local");
    let frontend = |address: IpAddr| format!("{address} . {protocol} . {}", port.port);
    let is_own = |address: &IpAddr| settings.served_locally.contains(address) && backends.is_empty();
    let usable =
        |address: &IpAddr| settings.family.has(*address) && !is_own(address) && !address.is_unspecified();

    for address in cluster_addresses(spec).into_iter().filter(usable) {
        let chosen = backends.for_policy(internal_local);
        let fallback_set = if backends.is_empty() { REJECTED } else { DROPPED };
        let structure = Structure {
            by: Match::Address,
            protocol,
            endpoints: chosen.len(),
            choice,
            masquerade: false,
        };
        add_frontend(
            part,
            SERVICES,
            fallback_set,
            &frontend(address),
            structure,
            &chosen,
        );
    }
    let chosen = backends.for_policy(external_local);
    let external = |by| Structure {
        by,
        protocol,
        endpoints: chosen.len(),
        choice,
        masquerade: !external_local,
    };
    // `externalTrafficPolicy: Local` applies only to external clients. Pods and the node itself can reach any endpoint.
    let all = backends.for_policy(false);
    let inside = |by| Structure {
        by,
        protocol,
        endpoints: all.len(),
        choice,
        masquerade: true,
    };
    let short_cut = external_local && !all.is_empty();
    let balanced = balancer_addresses(service);
    for address in external_addresses(service, spec).into_iter().filter(usable) {
        if balanced.contains(&address) {
            limit_sources(part, settings, spec, protocol, &frontend(address));
        }
        if short_cut {
            add_endpoints(
                part,
                INSIDE_SERVICES,
                &frontend(address),
                inside(Match::Address),
                &all,
            );
        }
        let fallback_set = if backends.is_empty() { REJECTED } else { DROPPED };
        add_frontend(
            part,
            SERVICES,
            fallback_set,
            &frontend(address),
            external(Match::Address),
            &chosen,
        );
    }
    if let Some(node_port) = port.node_port.and_then(port_number) {
        let fallback_set = if backends.is_empty() {
            REJECTED_PORTS
        } else {
            DROPPED_PORTS
        };
        let key = format!("{protocol} . {node_port}");
        if short_cut {
            add_endpoints(part, INSIDE_NODE_PORTS, &key, inside(Match::NodePort), &all);
        }
        add_frontend(
            part,
            NODE_PORTS,
            fallback_set,
            &key,
            external(Match::NodePort),
            &chosen,
        );
    }
}

fn add_frontend(
    part: &mut Part,
    dispatch: &str,
    fallback_set: &str,
    frontend: &str,
    structure: Structure,
    chosen: &[Backend],
) {
    if chosen.is_empty() {
        part.insert(fallback_set, frontend.to_owned(), String::new());
        return;
    }
    add_endpoints(part, dispatch, frontend, structure, chosen);
}

fn add_endpoints(part: &mut Part, dispatch: &str, frontend: &str, structure: Structure, chosen: &[Backend]) {
    part.structures.insert(structure);
    part.insert(
        dispatch,
        frontend.to_owned(),
        format!("goto {}", structure.chain()),
    );
    let map = structure.endpoint_map();
    let destination = without_protocol(frontend, structure.protocol);
    let mut ids = BTreeSet::new();
    for (index, backend) in chosen.iter().enumerate() {
        let endpoint = format!("{} . {}", backend.address, backend.port);
        let Some(choices) = structure.choice_map() else {
            part.insert(&map, format!("{destination} . {index}"), endpoint);
            continue;
        };
        let id = (0..IDS)
            .map(|n| endpoint_id(*backend, n))
            .find(|id| ids.insert(*id));
        let id = format!("{:#x}", id.unwrap_or_default());
        part.insert(&choices, format!("{destination} . {index}"), id.clone());
        part.insert(&map, format!("{destination} . {id}"), endpoint);
    }
}

/// Hashes an endpoint to an ID, so that the ID doesn't depend on other endpoints. `attempt` resolves collisions.
fn endpoint_id(backend: Backend, attempt: u32) -> u32 {
    let mut bytes = match backend.address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    bytes.extend(backend.port.to_be_bytes());
    let hash = kuberules::hash::fnv1a(&bytes);
    ID_BASE | ((((hash ^ (hash >> 14)) % IDS + attempt) % IDS) << 4)
}

/// `loadBalancerSourceRanges`: the clients that may use the address of a load balancer.
fn limit_sources(
    part: &mut Part,
    settings: &ProxySettings,
    spec: &ServiceSpec,
    protocol: &str,
    frontend: &str,
) {
    let ranges = spec.load_balancer_source_ranges.as_deref().unwrap_or_default();
    if ranges.is_empty() {
        return;
    }
    part.insert(LIMITED, frontend.to_owned(), String::new());
    let Some((_, allowed)) = ALLOWED.iter().find(|(name, _)| *name == protocol) else {
        return;
    };
    let destination = without_protocol(frontend, protocol);
    // Skip invalid source ranges, so that they allow no client.
    let ranges = ranges
        .iter()
        .filter_map(|range| range.trim().parse::<IpNet>().ok());
    let ranges: Ranges = ranges
        .filter(|range| settings.family.has(range.addr()))
        .map(range_of)
        .collect();
    part.insert(allowed, destination, ranges.addresses(settings.family).join(" "));
}

/// Removes the protocol from a frontend's key, for maps and sets that are specific to one protocol.
fn without_protocol(frontend: &str, protocol: &str) -> String {
    frontend.replacen(&format!("{protocol} . "), "", 1)
}

fn cluster_addresses(spec: &ServiceSpec) -> BTreeSet<IpAddr> {
    if spec.type_.as_deref() == Some("ExternalName") {
        return BTreeSet::new();
    }
    let listed = spec.cluster_ips.iter().flatten();
    // The cluster IP "None" of a headless Service doesn't parse and is skipped.
    listed
        .chain(spec.cluster_ip.iter())
        .filter_map(|address| address.parse().ok())
        .collect()
}

fn external_addresses(service: &Service, spec: &ServiceSpec) -> BTreeSet<IpAddr> {
    let own = spec.external_ips.iter().flatten();
    let own = own.filter_map(|address| address.parse().ok());
    own.chain(balancer_addresses(service)).collect()
}

/// Returns the load balancer IPs whose traffic arrives with its destination unchanged (all except `ipMode: Proxy`).
fn balancer_addresses(service: &Service) -> BTreeSet<IpAddr> {
    let balancer = service.status.as_ref().and_then(|s| s.load_balancer.as_ref());
    let ingress = balancer.into_iter().flat_map(|b| b.ingress.iter().flatten());
    let virtual_ones = ingress
        .filter(|i| i.ip_mode.as_deref() != Some("Proxy"))
        .filter_map(|i| i.ip.as_ref());
    virtual_ones.filter_map(|address| address.parse().ok()).collect()
}

/// Returns the UDP frontends of a Service, each with its serving endpoints.
pub(super) fn udp_endpoints<'a>(
    settings: &ProxySettings,
    service: &Service,
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>> + Clone,
) -> UdpEndpoints {
    let mut found = UdpEndpoints::default();
    let Some(spec) = service.spec.as_ref().filter(|_| is_proxied(service)) else {
        return found;
    };
    let ports = spec.ports.iter().flatten();
    for port in ports.filter(|port| protocol(port) == "udp") {
        let serving = Backends::read(slices.clone(), port, settings).serving();
        let number = |port: Option<i32>| port_number(port?);
        let addresses = cluster_addresses(spec)
            .into_iter()
            .chain(external_addresses(service, spec));
        for address in addresses.filter(|address| settings.family.has(*address)) {
            if let Some(number) = number(Some(port.port)) {
                found.insert((Some(address), number), serving.clone());
            }
        }
        if let Some(number) = number(port.node_port) {
            found.insert((None, number), serving);
        }
    }
    found
}
