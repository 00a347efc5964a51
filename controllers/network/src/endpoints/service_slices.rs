//! EndpointSlice: the slices of a Service with a selector.
//! Source: `pkg/controller/endpointslice`, `staging/src/k8s.io/endpointslice` (1.36).

use super::pods::{
    MAX_LISTED_PORTS, addresses, canonical, has_selector, hostname, inherited_labels, is_ipv6, is_offered,
    ports, reference, selects,
};
use super::serving::Serving;
use super::slices::{Group, SliceTemplate, reconcile};
use super::trigger_time::{self, Listed};
use super::{services_of, services_of_slice, topology, watch_pods};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView, controller_reference};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{
    Cache, Context, Controller, Informers, Labeled, Selectors, Urgency, Watches,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::{
    Endpoint, EndpointConditions, EndpointHints, EndpointSlice, ForNode, ForZone,
};
use kubeclient::Change;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
pub const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslice-controller.k8s.io";
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// Upstream's `--max-endpoints-per-slice`.
const MAX_ENDPOINTS: usize = 100;
/// How often a Service is planned while a Node of its pods is missing. Reacting to each new Node instead
/// would visit all pods at every start.
const MISSING_NODE_INTERVAL: Duration = Duration::from_secs(1);

pub struct Observed {
    pub service: Arc<Service>,
    /// The pods that the Service may select.
    pub pods: Vec<Arc<Pod>>,
    /// The slices that are labelled with the Service's name.
    pub slices: Vec<Arc<EndpointSlice>>,
    /// The names of the pods' Nodes that exist, each with its zone.
    pub nodes: BTreeMap<String, Option<String>>,
    /// Each zone's fraction of all CPUs, if the Service asks for topology aware routing.
    pub shares: Option<BTreeMap<String, f64>>,
    /// Why the last write failed, if it did.
    pub failure: Option<String>,
}

pub fn plan(observed: &Observed) -> Plan {
    let service = observed.service.as_ref();
    if !service.spec.as_ref().is_some_and(has_selector) {
        return Plan::nothing();
    }
    let mut pods = observed.pods.clone();
    pods.retain(|pod| is_offered(pod, true) && selects(service, pod));
    let lacks_node = |pod: &Pod| {
        let node = pod_state::node(pod);
        !node.is_empty() && !observed.nodes.contains_key(node)
    };
    let awaits_node = pods.iter().any(|pod| lacks_node(pod));
    // The pod collector leaves the pods of a deleted Node for a while, but no traffic reaches them.
    pods.retain(|pod| publishes_all(service) || !lacks_node(pod));
    let mut groups: BTreeMap<Group, Vec<Endpoint>> = BTreeMap::new();
    let families = families(service);
    let mut listed_ports = 0;
    let serving = Serving::new(service, &pods);
    for pod in &pods {
        let ports = ports(service, pod);
        for address_type in &families {
            if let Some(endpoint) = endpoint(observed, pod, address_type, serving.contains(pod)) {
                let group = Group {
                    address_type,
                    ports: ports.clone(),
                };
                if !groups.contains_key(&group) {
                    listed_ports += ports.len();
                    if listed_ports > MAX_LISTED_PORTS {
                        continue;
                    }
                }
                groups.entry(group).or_default().push(endpoint);
            }
        }
    }
    let mut assigned = Vec::new();
    for address_type in families {
        if let Some(shares) = &observed.shares {
            let same_type = groups
                .iter_mut()
                .filter(|(group, _)| group.address_type == address_type);
            let ready = same_type.flat_map(|(_, endpoints)| endpoints).filter(|endpoint| {
                endpoint
                    .conditions
                    .as_ref()
                    .is_some_and(|conditions| conditions.ready == Some(true))
            });
            assigned.push((address_type, topology::assign(shares, ready.collect())));
        }
        if !groups.keys().any(|group| group.address_type == address_type) {
            // An empty slice distinguishes a Service without endpoints from one that wasn't processed yet.
            let ports = Vec::new();
            groups.insert(Group { address_type, ports }, Vec::new());
        }
    }
    let mine: Vec<Arc<EndpointSlice>> = observed
        .slices
        .iter()
        .filter(|slice| {
            slice.metadata.label(SERVICE_NAME) == Some(service.metadata.name())
                && slice.metadata.label(MANAGED_BY) == Some(MANAGER)
                && !slice.metadata.is_terminating()
        })
        .cloned()
        .collect();
    let stored = mine.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    let stored = (!mine.is_empty()).then_some(stored.map(listed));
    let time = trigger_time::compute(
        service,
        &observed.pods,
        stored,
        groups.values().flatten().map(listed),
    );
    let mut actions = reconcile(&slice_template(service, time), groups, &mine);
    if !actions.is_empty() {
        let event = |(address_type, outcome)| topology_event(service, &mine, address_type, outcome);
        actions.extend(assigned.into_iter().filter_map(event));
        if let Some(error) = &observed.failure {
            let key = Key::from_meta(&service.metadata);
            let message = format!("Error updating Endpoint Slices for Service {key}: {error}");
            actions.prepend([Action::record(
                service,
                true,
                "FailedToUpdateEndpointSlices",
                message,
            )]);
        }
    }
    if listed_ports > MAX_LISTED_PORTS {
        let message =
            format!("Some pods are left out: their slices would list more than {MAX_LISTED_PORTS} ports");
        actions.prepend([Action::record(service, true, "TooManyPorts", message)]);
    }
    let mut plan = Plan::from(actions);
    if awaits_node {
        plan.schedule_requeue(MISSING_NODE_INTERVAL);
    }
    plan
}

fn publishes_all(service: &Service) -> bool {
    service
        .spec
        .as_ref()
        .and_then(|spec| spec.publish_not_ready_addresses)
        == Some(true)
}

fn listed(endpoint: &Endpoint) -> Listed<'_> {
    let serving = endpoint
        .conditions
        .as_ref()
        .and_then(|conditions| conditions.serving);
    (endpoint.target_ref.as_ref(), serving == Some(true))
}

/// Tells why the endpoints of an address type get no hints, or that they get them for the first time.
fn topology_event(
    service: &Service,
    slices: &[Arc<EndpointSlice>],
    address_type: &str,
    outcome: Result<(), topology::NoHints>,
) -> Option<Action> {
    if let Err(why) = outcome {
        let message = format!("{why}, addressType: {address_type}");
        return Some(Action::record(
            service,
            true,
            "TopologyAwareHintsDisabled",
            message,
        ));
    }
    let mut endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    endpoints.all(|endpoint| endpoint.hints.is_none()).then(|| {
        let message = format!("Topology Aware Hints has been enabled, addressType: {address_type}");
        Action::record(service, false, "TopologyAwareHintsEnabled", message)
    })
}

/// The key of the Service that a slice belongs to.
pub fn service_of(slice: &EndpointSlice) -> Option<Key> {
    let name = slice.metadata.label(SERVICE_NAME)?;
    Some(Key::new(slice.metadata.namespace(), name))
}

fn slice_template(service: &Service, trigger_time: Option<Timestamp>) -> SliceTemplate {
    let mut labels = inherited_labels(service);
    labels.insert(SERVICE_NAME.into(), service.metadata.name().into());
    labels.insert(MANAGED_BY.into(), MANAGER.into());
    SliceTemplate {
        namespace: service.metadata.namespace().to_owned(),
        prefix: format!("{}-", service.metadata.name()),
        labels,
        annotations: None,
        trigger_time,
        capacity: MAX_ENDPOINTS,
        is_owner_terminating: service.metadata.is_terminating(),
        reference: controller_reference::<Service>(&service.metadata),
    }
}

fn families(service: &Service) -> Vec<&'static str> {
    let spec = service.spec.as_ref();
    let named: Vec<&'static str> = spec
        .and_then(|spec| spec.ip_families.as_ref())
        .into_iter()
        .flatten()
        .map(|family| if family == "IPv6" { "IPv6" } else { "IPv4" })
        .collect();
    if !named.is_empty() {
        return named;
    }
    let address = spec
        .and_then(|spec| spec.cluster_ip.as_deref())
        .unwrap_or_default();
    vec![if is_ipv6(address) { "IPv6" } else { "IPv4" }]
}

fn endpoint(observed: &Observed, pod: &Pod, address_type: &str, serving: bool) -> Option<Endpoint> {
    let service = observed.service.as_ref();
    let address = addresses(pod)
        .into_iter()
        .find(|address| is_ipv6(address) == (address_type == "IPv6"))?;
    let terminating = pod.metadata.is_terminating();
    let ready = publishes_all(service) || (serving && !terminating);
    let node = Some(pod_state::node(pod)).filter(|node| !node.is_empty());
    let zone = node.and_then(|node| observed.nodes.get(node)?.clone());
    let zone = zone.filter(|zone| !zone.is_empty());
    Some(Endpoint {
        hints: if ready && observed.shares.is_none() {
            hints(service, node, zone.as_ref())
        } else {
            None
        },
        addresses: vec![canonical(address)],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: hostname(service, pod),
        node_name: node.map(str::to_owned),
        zone,
        target_ref: Some(reference(pod)),
        ..Endpoint::default()
    })
}

/// The zones and nodes for which an endpoint is intended, if the Service prefers nearby endpoints. Source:
/// `staging/src/k8s.io/endpointslice/trafficdist` (1.36).
fn hints(service: &Service, node: Option<&str>, zone: Option<&String>) -> Option<EndpointHints> {
    let spec = service.spec.as_ref()?;
    let same_node = match spec.traffic_distribution.as_deref()? {
        "PreferClose" | "PreferSameZone" => false,
        "PreferSameNode" => true,
        _ => return None,
    };
    let for_nodes = node.filter(|_| same_node).map(|node| {
        vec![ForNode {
            name: node.to_owned(),
        }]
    });
    let for_zones = zone.map(|zone| vec![ForZone { name: zone.clone() }]);
    (for_nodes.is_some() || for_zones.is_some()).then_some(EndpointHints { for_nodes, for_zones })
}

fn capacity_urgency(change: &Change<Node>) -> Urgency {
    let [old, new] = [&change.old, &change.new].map(|node| node.as_deref().and_then(topology::capacity));
    if old == new { Urgency::Never } else { Urgency::Soon }
}

pub struct EndpointSliceController {
    services: Cache<Service>,
    pods: Cache<Pod>,
    slices: Cache<EndpointSlice>,
    nodes: Cache<Node>,
    labeled_pods: Labeled<Pod>,
    labeled_slices: Labeled<EndpointSlice>,
}

impl EndpointSliceController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            services: informers.cache(),
            pods: informers.cache(),
            slices: informers.cache(),
            nodes: informers.cache(),
            labeled_pods: Labeled::new(&informers.cache()),
            labeled_slices: Labeled::new(&informers.cache()),
        }
    }
}

/// Whether proxies send nothing to a terminating pod, whatever its `serving` condition says. They fall back
/// to such a pod if no endpoint is ready, or none on their node under a local policy. UDP flows stay with it
/// while it serves.
pub(super) fn is_bypassed(
    service: &Service,
    pod: &Pod,
    slices: &[Arc<EndpointSlice>],
    cached_pod: impl Fn(&str) -> Option<Arc<Pod>>,
) -> bool {
    let Some(spec) = &service.spec else { return false };
    let policies = [
        spec.internal_traffic_policy.as_deref(),
        spec.external_traffic_policy.as_deref(),
    ];
    let mut protocols = spec
        .ports
        .iter()
        .flatten()
        .filter_map(|port| port.protocol.as_deref());
    if policies.contains(&Some("Local")) || protocols.any(|protocol| protocol != "TCP") {
        return false;
    }
    // The endpoints of one slice have the same ports. Another pod must be ready both in the
    // slice, which proxies read, and in the cache, which is newer. If it stops being ready
    // afterwards, that causes a plan at once.
    let takes_traffic = |other: Arc<Pod>| {
        pod_state::is_active(&other) && pod_state::is_ready(&other) && selects(service, &other)
    };
    let mut listing = slices
        .iter()
        .filter(|slice| pod_names(slice, |_| true).any(|name| name == pod.metadata.name()))
        .peekable();
    let has_ready = |slice: &Arc<EndpointSlice>| {
        pod_names(slice, is_published_ready)
            .filter_map(&cached_pod)
            .any(takes_traffic)
    };
    // A pod that no cached slice lists may be part of a write that is under way.
    listing.peek().is_some() && listing.all(has_ready)
}

fn is_published_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|all| all.ready) != Some(false)
}

fn pod_names(slice: &EndpointSlice, is_wanted: fn(&Endpoint) -> bool) -> impl Iterator<Item = &str> {
    let endpoints = slice
        .endpoints
        .iter()
        .flatten()
        .filter(move |endpoint| is_wanted(endpoint));
    endpoints.filter_map(|endpoint| endpoint.target_ref.as_ref()?.name.as_deref())
}

impl Controller for EndpointSliceController {
    fn name(&self) -> &'static str {
        "endpointslice-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.services);
        let slices = self.labeled_slices.clone();
        let pods = self.pods.clone();
        watch_pods(watches, &self.pods, &self.services, move |service, pod| {
            let namespace = service.metadata.namespace();
            let slices = slices.with_label(namespace, SERVICE_NAME, service.metadata.name());
            is_bypassed(service, pod, &slices, |name| pods.get(&Key::new(namespace, name)))
        });
        // Every endpoint needs its node, and names its zone.
        let services = Selectors::new(&self.services);
        let pods = self.pods.index("node", |pod| {
            Some(pod_state::node(pod))
                .filter(|node| !node.is_empty())
                .map(str::to_owned)
                .into_iter()
                .collect::<Vec<_>>()
        });
        watches.on(&self.nodes, move |change| {
            let [old, new] =
                [&change.old, &change.new].map(|node| node.as_ref().map(|node| node.metadata.label(ZONE)));
            if old.is_none() || old == new {
                return Vec::new();
            }
            let pods = pods.get(&change.key);
            pods.iter().flat_map(|pod| services_of(&services, pod)).collect()
        });
        let with_topology = self.services.index("topology", |service| {
            topology::is_wanted(service)
                .then(String::new)
                .into_iter()
                .collect::<Vec<_>>()
        });
        watches.paced(&self.nodes, capacity_urgency, move |_| {
            let services = with_topology.get("");
            services
                .iter()
                .map(|service| Key::from_meta(&service.metadata))
                .collect()
        });
        watches.paced(&self.slices, Urgency::for_output, |change| {
            services_of_slice(change, MANAGER)
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(mut service) = self.services.get(key) else {
            return Plan::nothing();
        };
        if context.injected_bug.is(support::Bug::EndpointsAlwaysReady)
            && let Some(spec) = &mut Arc::make_mut(&mut service).spec
        {
            spec.publish_not_ready_addresses = Some(true);
        }
        let mut pods = self.labeled_pods.selected_by(service.as_ref());
        if context.injected_bug.is(support::Bug::LastEndpointsDropped) {
            pods.retain(|pod| pod_state::is_ready(pod));
        }
        let nodes = pods.iter().filter_map(|pod| {
            let node = self.nodes.get(&Key::cluster(pod_state::node(pod)))?;
            let zone = node.metadata.label(ZONE).map(str::to_owned);
            Some((node.metadata.name().to_owned(), zone))
        });
        plan(&Observed {
            shares: topology::is_wanted(&service).then(|| topology::shares(&self.nodes.list())),
            service,
            nodes: nodes.collect(),
            failure: context.failure.clone(),
            pods,
            slices: self
                .labeled_slices
                .with_label(&key.namespace, SERVICE_NAME, &key.name),
        })
    }
}
