//! Generates the map elements for a Service and its EndpointSlices.

use super::backends::{Backend, Backends};
use super::flows::UdpFrontends;
use super::part::{
    ALLOWED, DROPPED, DROPPED_PORTS, HAIRPIN, INSIDE_NODE_PORTS, INSIDE_SERVICES, LIMITED, NODE_PORTS, Part,
    REJECTED, REJECTED_PORTS, SERVICES, Value,
};
use super::settings::ProxySettings;
use super::structure::{Balancing, Masquerade, Match, Structure};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kuberules::well_known::{HEADLESS, SOURCE_RANGES};
use netlink::Protocol;
use netlink::nftables::{Data, Field, Tuple};
use nodeagent_network_core::{
    Basis, Claims, Family, Frontend, Ranges, Refusals, port_number, protocol_keyword, range_of,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The number of endpoint IDs for session affinity.
const IDS: u32 = 0x3fff;
/// The fixed bits of an endpoint ID. The ID stays in the packet as its priority, so it names an unusual `tc`
/// class, and its lowest four bits are those of best effort.
const ID_BASE: u32 = 0x7000_0000;
const OTHER_PROXY: &str = "service.kubernetes.io/service-proxy-name";
pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The labels of Services and EndpointSlices that the proxy and DNS read.
pub const PROXY_LABELS: [&str; 3] = [OTHER_PROXY, SERVICE_NAME, HEADLESS];
const DEFAULT_AFFINITY_SECONDS: i32 = 10_800;
const MAX_AFFINITY_SECONDS: i32 = 86_400;

/// The rules of one Service on this node. `slices` are the Service's EndpointSlices of the
/// ruleset's address family.
pub(super) fn part<'a>(
    settings: &ProxySettings,
    service: &Service,
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>> + Clone,
    refused: &Refusals,
    avoided: &[IpNet],
) -> Part {
    let mut part = Part::default();
    let Some(spec) = served_spec(service, settings.family) else {
        return part;
    };
    for port in spec.ports.iter().flatten() {
        let backends = Backends::read(slices.clone(), port, settings);
        add_port(&mut part, settings, service, spec, port, &backends, refused);
        if let Some(reachable) = backends.without(avoided) {
            add_port(&mut part, settings, service, spec, port, &reachable, refused);
        }
    }
    part
}

/// Returns the frontends that a Service wants, each on its strongest basis.
pub(super) fn claims(service: &Service, family: Family) -> Claims {
    let Some(spec) = served_spec(service, family) else {
        return Claims::default();
    };
    let balancer = service.status.as_ref().and_then(|s| s.load_balancer.as_ref());
    let ingress = balancer.into_iter().flat_map(|b| b.ingress.iter().flatten());
    let confirmed = ingress.flat_map(|ingress| ingress.ports.iter().flatten());
    let confirmed: BTreeSet<_> = confirmed
        .map(|port| (protocol_keyword(Some(&port.protocol)), port.port))
        .collect();
    let own = cluster_addresses(spec);
    let balanced = balancer_addresses(service);
    let external = external_addresses(service, spec);
    let mut frontends = BTreeMap::new();
    for port in spec.ports.iter().flatten() {
        // Most controllers list no ports, and so assign all of them.
        let is_confirmed = confirmed.is_empty() || confirmed.contains(&(protocol(port), port.port));
        for address in own.union(&external).filter(|address| family.has(**address)) {
            let basis = match (own.contains(address), balanced.contains(address)) {
                (true, _) => Basis::Allocated,
                (false, true) if is_confirmed => Basis::Assigned,
                (false, true) => Basis::Requested,
                (false, false) => Basis::External,
            };
            frontends.extend(frontend_of(port, Some(*address)).map(|frontend| (frontend, basis)));
        }
        frontends.extend(frontend_of(port, None).map(|frontend| (frontend, Basis::Allocated)));
    }
    let health = spec
        .health_check_node_port
        .and_then(|port| Frontend::new(None, None, port));
    frontends.extend(health.map(|frontend| (frontend, Basis::Allocated)));
    Claims {
        created_at: service.metadata.creation_timestamp.as_ref().map(|time| time.0),
        frontends: frontends.into_iter().collect(),
    }
}

/// Returns the port at this address, or its node port if there is no address.
fn frontend_of(port: &ServicePort, address: Option<IpAddr>) -> Option<Frontend> {
    let number = address.map_or(port.node_port, |_| Some(port.port))?;
    Frontend::new(address, port.protocol.as_deref(), number)
}

fn is_granted(refused: &Refusals, port: &ServicePort, address: Option<IpAddr>) -> bool {
    frontend_of(port, address).is_some_and(|frontend| !refused.contains_key(&frontend))
}

/// Returns the Service's spec if the Service gets rules of this family.
fn served_spec(service: &Service, family: Family) -> Option<&ServiceSpec> {
    let spec = service.spec.as_ref().filter(|_| is_proxied(service))?;
    let has_family = |families: &Vec<String>| families.iter().any(|name| name == family.name());
    spec.ip_families.as_ref().is_none_or(has_family).then_some(spec)
}

fn protocol(port: &ServicePort) -> &'static str {
    protocol_keyword(port.protocol.as_deref())
}

fn protocol_field(port: &ServicePort) -> Field {
    Field::Protocol(match port.protocol.as_deref() {
        Some("UDP") => Protocol::UDP,
        Some("SCTP") => Protocol::SCTP,
        _ => Protocol::TCP,
    })
}

/// Whether the Service is served by this proxy and not by another one.
pub(super) fn is_proxied(service: &Service) -> bool {
    let labels = service.metadata.labels.as_ref();
    labels.is_none_or(|labels| !labels.contains_key(OTHER_PROXY))
}

/// Returns the name of the Service whose traffic may go to this slice.
/// As in kube-proxy, a slice that is labelled as headless gets none.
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
    refused: &Refusals,
) {
    let Some(number) = port_number(port.port) else {
        return;
    };
    let protocol = protocol(port);
    let transport = protocol_field(port);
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
        part.insert(HAIRPIN, Tuple::new(&[Field::Address(*address); 2]), Value::Member);
    }
    let internal_local = spec.internal_traffic_policy.as_deref() == Some("Local");
    let external_local = spec.external_traffic_policy.as_deref() == Some("Local");
    let frontend = |address: IpAddr| Tuple::new(&[Field::Address(address), transport, Field::Port(number)]);
    let is_own = |address: &IpAddr| settings.served_locally.contains(address) && backends.is_empty();
    let usable = |address: &IpAddr| {
        settings.family.has(*address)
            && !is_own(address)
            && !address.is_unspecified()
            && is_granted(refused, port, Some(*address))
    };

    for address in cluster_addresses(spec).into_iter().filter(usable) {
        let chosen = backends.for_policy(internal_local);
        let fallback_set = if backends.is_empty() { REJECTED } else { DROPPED };
        let structure = Structure {
            by: Match::Address,
            protocol,
            endpoints: chosen.len(),
            choice,
            is_detour: backends.is_detour,
            masquerade: Masquerade::Nobody,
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
        is_detour: backends.is_detour,
        masquerade: if external_local {
            Masquerade::Nobody
        } else {
            Masquerade::Everybody
        },
    };
    // `externalTrafficPolicy: Local` applies only to external clients.
    // Pods and the node itself can reach any endpoint.
    let all = backends.for_policy(false);
    let inside = |by| Structure {
        by,
        protocol,
        endpoints: all.len(),
        choice,
        is_detour: backends.is_detour,
        masquerade: Masquerade::Nodes,
    };
    let short_cut = external_local && !all.is_empty();
    let balanced = balancer_addresses(service);
    for address in external_addresses(service, spec).into_iter().filter(usable) {
        if balanced.contains(&address) {
            limit_sources(part, settings, service, protocol, &frontend(address));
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
    let node_port = port.node_port.and_then(port_number);
    if let Some(node_port) = node_port.filter(|_| is_granted(refused, port, None)) {
        let fallback_set = if backends.is_empty() {
            REJECTED_PORTS
        } else {
            DROPPED_PORTS
        };
        let key = Tuple::new(&[transport, Field::Port(node_port)]);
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
    frontend: &Tuple,
    structure: Structure,
    chosen: &[Backend],
) {
    if !chosen.is_empty() {
        add_endpoints(part, dispatch, frontend, structure, chosen);
    } else if !structure.is_detour {
        part.insert(fallback_set, frontend.clone(), Value::Member);
    }
}

fn add_endpoints(
    part: &mut Part,
    dispatch: &str,
    frontend: &Tuple,
    structure: Structure,
    chosen: &[Backend],
) {
    part.structures.insert(structure);
    part.insert(
        &structure.own(dispatch.to_owned()),
        frontend.clone(),
        Value::Data(Data::Goto(structure.chain())),
    );
    let map = structure.endpoint_map();
    let destination = without_protocol(frontend);
    let mut ids = BTreeSet::new();
    let value = |fields: &[Field]| Value::Data(Data::Tuple(Tuple::new(fields)));
    for (index, backend) in (0..).zip(chosen) {
        let endpoint = value(&[Field::Address(backend.address), Field::Port(backend.port)]);
        let Some(choices) = structure.choice_map() else {
            part.insert(&map, destination.followed_by(Field::Index(index)), endpoint);
            continue;
        };
        let id = (0..IDS)
            .map(|n| endpoint_id(*backend, n))
            .find(|id| ids.insert(*id));
        let id = Field::Priority(id.unwrap_or_default());
        part.insert(
            &choices,
            destination.followed_by(Field::Index(index)),
            value(&[id]),
        );
        part.insert(&map, destination.followed_by(id), endpoint);
    }
}

/// Hashes an endpoint to an ID, so that the ID doesn't depend on other endpoints.
/// `attempt` resolves collisions.
fn endpoint_id(backend: Backend, attempt: u32) -> u32 {
    let mut bytes = match backend.address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    bytes.extend(backend.port.to_be_bytes());
    let hash = kuberules::hash::fnv1a(&bytes);
    ID_BASE | ((((hash ^ (hash >> 14)) % IDS + attempt) % IDS) << 4)
}

/// The clients that may use the address of a load balancer. Without any range, all may.
/// Follows `GetLoadBalancerSourceRanges` in `k8s.io/cloud-provider/service/helpers` (1.36).
pub(super) fn source_ranges(service: &Service) -> Vec<&str> {
    let listed = service
        .spec
        .iter()
        .flat_map(|spec| spec.load_balancer_source_ranges.iter().flatten());
    let listed: Vec<&str> = listed.map(String::as_str).collect();
    let annotations = service.metadata.annotations.as_ref();
    match annotations.and_then(|annotations| annotations.get(SOURCE_RANGES)) {
        Some(text) if listed.is_empty() && !text.trim().is_empty() => text.split(',').collect(),
        _ => listed,
    }
}

fn limit_sources(
    part: &mut Part,
    settings: &ProxySettings,
    service: &Service,
    protocol: &str,
    frontend: &Tuple,
) {
    let ranges = source_ranges(service);
    if ranges.is_empty() {
        return;
    }
    part.insert(LIMITED, frontend.clone(), Value::Member);
    let Some((_, allowed)) = ALLOWED.iter().find(|(name, _)| *name == protocol) else {
        return;
    };
    let destination = without_protocol(frontend);
    // Skip invalid source ranges, so that they allow no client.
    let ranges = ranges
        .iter()
        .filter_map(|range| kuberules::address::sloppy_cidr(range.trim()));
    let ranges: Ranges = ranges
        .filter(|range| settings.family.has(range.addr()))
        .map(range_of)
        .collect();
    part.insert(
        allowed,
        destination,
        Value::Ranges(ranges.addresses(settings.family)),
    );
}

/// Removes the protocol from a frontend's key, for maps and sets that are specific to one protocol.
fn without_protocol(frontend: &Tuple) -> Tuple {
    let mut fields = frontend.fields().to_vec();
    fields.retain(|field| !matches!(field, Field::Protocol(_)));
    Tuple::new(&fields)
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

/// Returns the load balancer IPs whose traffic arrives with its destination unchanged (all except
/// `ipMode: Proxy`).
fn balancer_addresses(service: &Service) -> BTreeSet<IpAddr> {
    let balancer = service.status.as_ref().and_then(|s| s.load_balancer.as_ref());
    let ingress = balancer.into_iter().flat_map(|b| b.ingress.iter().flatten());
    let virtual_ones = ingress
        .filter(|i| i.ip_mode.as_deref() != Some("Proxy"))
        .filter_map(|i| i.ip.as_ref());
    virtual_ones.filter_map(|address| address.parse().ok()).collect()
}

/// Returns the endpoints that get a Service's new TCP and SCTP connections.
///
/// Each comes with whether that holds for the detours or for the usual rules. Both count, because session
/// affinity keeps a client with an avoided endpoint.
pub(super) fn connection_targets<'a>(
    settings: &ProxySettings,
    service: &Service,
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>> + Clone,
    avoided: &[IpNet],
) -> BTreeSet<(Backend, bool)> {
    let mut found = BTreeSet::new();
    let Some(spec) = served_spec(service, settings.family) else {
        return found;
    };
    for port in spec.ports.iter().flatten().filter(|port| protocol(port) != "udp") {
        let backends = Backends::read(slices.clone(), port, settings);
        let usual = backends.for_policy(false);
        found.extend(usual.iter().map(|backend| (*backend, false)));
        let reachable = backends.without(avoided).filter(|others| !others.is_empty());
        let detour = reachable.map_or(usual, |others| others.for_policy(false));
        found.extend(detour.into_iter().map(|backend| (backend, true)));
    }
    found
}

/// Returns the UDP frontends of a Service, each with its serving endpoints.
pub(super) fn udp_endpoints<'a>(
    settings: &ProxySettings,
    service: &Service,
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>> + Clone,
    refused: &Refusals,
) -> UdpFrontends {
    let mut found = UdpFrontends::new();
    let Some(spec) = served_spec(service, settings.family) else {
        return found;
    };
    let ports = spec.ports.iter().flatten();
    for port in ports.filter(|port| protocol(port) == "udp") {
        let serving = Backends::read(slices.clone(), port, settings).serving();
        // A refused frontend has no endpoints, so that only the flows that were sent to the Service end.
        let behind = |address| {
            if is_granted(refused, port, address) {
                serving.clone()
            } else {
                BTreeSet::new()
            }
        };
        let number = |port: Option<i32>| port_number(port?);
        let addresses = cluster_addresses(spec)
            .into_iter()
            .chain(external_addresses(service, spec));
        for address in addresses.filter(|address| settings.family.has(*address)) {
            if let Some(number) = number(Some(port.port)) {
                found
                    .entry((Some(address), number))
                    .or_default()
                    .extend(behind(Some(address)));
            }
        }
        if let Some(number) = number(port.node_port) {
            found.entry((None, number)).or_default().extend(behind(None));
        }
    }
    found
}
