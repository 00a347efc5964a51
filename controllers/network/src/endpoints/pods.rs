//! The addresses and ports of a pod for a Service. Source:
//! `staging/src/k8s.io/endpointslice/{utils.go,util/controller_utils.go}`, `pkg/api/v1/pod.FindPort` (1.36).

use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state::{self, Silence};
use controllers_runtime::trimming::with_containers;
use k8s_openapi::api::core::v1::{ObjectReference, Pod, Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kuberules::selector;
use kuberules::well_known::HEADLESS;
use std::cell::LazyCell;
use std::collections::BTreeMap;

/// The limit on port entries for one Service. Pods that map a named port to different numbers need separate
/// port lists. Once all lists together have this many entries, pods that need another list get no endpoint.
pub const MAX_LISTED_PORTS: usize = 100_000;

/// A port of an Endpoints object or an EndpointSlice. The field order defines the sort order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub name: String,
    pub port: i32,
    pub protocol: String,
    pub app_protocol: Option<String>,
}

/// Whether the Service has a selector that matches the pod's labels.
pub fn selects(service: &Service, pod: &Pod) -> bool {
    let wanted = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    wanted
        .is_some_and(|wanted| !wanted.is_empty() && selector::includes(pod.metadata.labels.as_ref(), wanted))
}

/// Whether the Service's endpoints come from its selector. Without a selector, users maintain the endpoints.
pub fn has_selector(spec: &ServiceSpec) -> bool {
    spec.type_.as_deref() != Some("ExternalName")
        && spec.selector.as_ref().is_some_and(|wanted| !wanted.is_empty())
}

/// Whether a pod can be an endpoint: it has an address and hasn't ended.
pub fn is_offered(pod: &Pod, include_terminating: bool) -> bool {
    !pod_state::is_finished(pod)
        && !addresses(pod).is_empty()
        && (include_terminating || !pod.metadata.is_terminating())
}

/// The pod's IP addresses, the primary one first.
pub fn addresses(pod: &Pod) -> Vec<&str> {
    let Some(status) = &pod.status else {
        return Vec::new();
    };
    let listed: Vec<&str> = status.pod_ips.iter().flatten().map(|ip| ip.ip.as_str()).collect();
    if !listed.is_empty() {
        return listed;
    }
    status
        .pod_ip
        .as_deref()
        .filter(|ip| !ip.is_empty())
        .into_iter()
        .collect()
}

/// The form of an address that an EndpointSlice requires, such as `fd00::1` for `FD00:0::1`.
pub fn canonical(address: &str) -> String {
    // An IPv4 address has only one valid form.
    let parsed = address.parse::<std::net::Ipv6Addr>();
    parsed.map_or_else(|_| address.to_owned(), |address| address.to_string())
}

pub fn is_ipv6(address: &str) -> bool {
    address.contains(':')
}

/// The Service's ports on this pod; a named target port that the pod doesn't have is left out.
pub fn ports(service: &Service, pod: &Pod) -> Vec<Port> {
    let wanted = service.spec.as_ref().and_then(|spec| spec.ports.as_ref());
    let pod = LazyCell::new(|| with_containers(pod));
    let named = LazyCell::new(|| named_ports(&pod));
    let target = |wanted: &ServicePort| match &wanted.target_port {
        Some(IntOrString::Int(0)) | None => Some(wanted.port),
        Some(IntOrString::Int(port)) => Some(*port),
        Some(IntOrString::String(name)) => named
            .get(&(name.as_str(), protocol(wanted.protocol.as_ref())))
            .copied(),
    };
    let mut found: Vec<Port> = wanted
        .into_iter()
        .flatten()
        .filter_map(|wanted| {
            Some(Port {
                name: wanted.name.clone().unwrap_or_default(),
                port: target(wanted)?,
                protocol: protocol(wanted.protocol.as_ref()).to_owned(),
                app_protocol: wanted.app_protocol.clone(),
            })
        })
        .collect();
    found.sort();
    found
}

fn protocol(protocol: Option<&String>) -> &str {
    protocol.map_or("TCP", String::as_str)
}

/// The numbers of a pod's ports by name and protocol. If a name is repeated, the first port wins.
fn named_ports(pod: &Pod) -> BTreeMap<(&str, &str), i32> {
    let mut named = BTreeMap::new();
    let Some(spec) = &pod.spec else { return named };
    let sidecars = spec
        .init_containers
        .iter()
        .flatten()
        .filter(|container| container.restart_policy.as_deref() == Some("Always"));
    for port in spec
        .containers
        .iter()
        .chain(sidecars)
        .flat_map(|container| container.ports.iter().flatten())
    {
        if let Some(name) = port.name.as_deref() {
            named
                .entry((name, protocol(port.protocol.as_ref())))
                .or_insert(port.container_port);
        }
    }
    named
}

pub fn reference(pod: &Pod) -> ObjectReference {
    ObjectReference {
        kind: Some("Pod".into()),
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        ..ObjectReference::default()
    }
}

/// The pod's host name in the DNS records of the Service.
pub fn hostname(service: &Service, pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let host = spec.hostname.clone().filter(|name| !name.is_empty())?;
    (spec.subdomain.as_deref() == Some(service.metadata.name())).then_some(host)
}

/// The labels that Endpoints and EndpointSlices inherit from the Service, plus the headless label
/// if it applies.
pub fn inherited_labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    if service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref()) == Some("None") {
        labels.insert(HEADLESS.into(), String::new());
    }
    labels
}

/// Whether a change of a pod affects endpoints.
pub fn matters(old: &Pod, new: &Pod) -> bool {
    addresses(old) != addresses(new)
        || pod_state::is_ready(old) != pod_state::is_ready(new)
        || Silence::for_pod(old) != Silence::for_pod(new)
        || pod_state::is_finished(old) != pod_state::is_finished(new)
        || old.metadata.is_terminating() != new.metadata.is_terminating()
        || old.metadata.labels != new.metadata.labels
        || old.metadata.uid != new.metadata.uid
        || pod_state::node(old) != pod_state::node(new)
}
