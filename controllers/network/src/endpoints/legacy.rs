//! Endpoints: one object for each Service, for older clients. Source:
//! `pkg/controller/endpoint/endpoints_controller.go`, `pkg/api/v1/endpoints/util.go` (1.36).

use super::pods::{
    MAX_LISTED_PORTS, Port, addresses, canonical, has_selector, hostname, inherited_labels, is_ipv6,
    is_offered, ports, reference, selects,
};
use super::serving::Serving;
use super::subsets::{Subset, ports_of, repack};
use super::trigger_time::{self, Listed};
use super::watch_pods;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Labeled, Urgency, Watches};
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeMap;
use std::sync::Arc;

const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// The maximum number of addresses in an Endpoints object. Further addresses appear only in EndpointSlices.
const CAPACITY: usize = 1000;

pub struct Observed {
    pub service: Option<Arc<Service>>,
    /// The pods that the Service may select.
    pub pods: Vec<Arc<Pod>>,
    pub endpoints: Option<Arc<Endpoints>>,
    /// Why the last write failed, if it did.
    pub failure: Option<String>,
}

pub fn plan(observed: &Observed) -> Plan {
    let current = observed.endpoints.as_deref();
    let Some(service) = observed.service.as_deref() else {
        // Other Endpoints may wait for their Service. The API server deletes them with it.
        let ours = current.filter(|endpoints| endpoints.metadata.label(MANAGED_BY) == Some(MANAGER));
        return ours
            .map(|endpoints| vec![Action::delete(endpoints)])
            .unwrap_or_default()
            .into();
    };
    let Some(spec) = service.spec.as_ref().filter(|spec| has_selector(spec)) else {
        return Plan::nothing();
    };
    let publish = spec.publish_not_ready_addresses.unwrap_or(false);
    let mut groups: BTreeMap<Vec<Port>, Vec<(EndpointAddress, bool)>> = BTreeMap::new();
    let mut over = false;
    let mut listed_ports = 0;
    let mut ready = 0;
    let serving = Serving::new(service, &observed.pods);
    for pod in &observed.pods {
        if !is_offered(pod, publish) || !selects(service, pod) {
            continue;
        }
        let ports = ports(service, pod);
        if ports.is_empty() && spec.ports.as_ref().is_some_and(|ports| !ports.is_empty()) {
            continue;
        }
        let Some(address) = address(service, pod) else {
            continue;
        };
        if !groups.contains_key(&ports) {
            listed_ports += ports.len();
            if listed_ports > MAX_LISTED_PORTS {
                over = true;
                continue;
            }
        }
        let is_ready = publish || serving.contains(pod);
        groups.entry(ports).or_default().push((address, is_ready));
        ready += usize::from(is_ready);
        // The ready addresses alone exceed the capacity, so a large Service's other pods needn't be read.
        if ready > CAPACITY {
            break;
        }
    }
    let subsets = groups
        .into_iter()
        .map(|(ports, addresses)| Subset { ports, addresses });
    let mut subsets = repack(subsets.collect());
    over |= truncate(&mut subsets);
    let mut wanted = assemble(service, subsets, over, current);
    if current.is_some_and(|current| is_same(current, &wanted)) {
        return Plan::nothing();
    }
    let time = trigger_time::compute(service, &observed.pods, current.map(listed), listed(&wanted));
    trigger_time::annotate(&mut wanted.metadata, time);
    let (write, reason, what) = match current {
        None => (
            Action::create(&wanted),
            "FailedToCreateEndpoint",
            "create endpoint for service",
        ),
        Some(_) => (
            Action::update(&wanted),
            "FailedToUpdateEndpoint",
            "update endpoint",
        ),
    };
    let mut plan = Plan::nothing();
    if let Some(error) = &observed.failure {
        let message = format!("Failed to {what} {}: {error}", Key::from_meta(&service.metadata));
        plan.push(Action::record(&wanted, true, reason, message));
    }
    plan.push(write);
    plan
}

/// Keeps [`CAPACITY`] addresses, the ready ones first, and gives each subset its share of them.
/// Returns whether any was dropped.
fn truncate(subsets: &mut Vec<Subset>) -> bool {
    let mut room = CAPACITY;
    let mut over = false;
    for is_ready in [true, false] {
        let total: usize = subsets.iter().map(|subset| subset.count(is_ready)).sum();
        let available = room;
        over |= total > available;
        for subset in subsets.iter_mut() {
            let count = subset.count(is_ready);
            let share = (count * available).div_ceil(total.max(1)).min(count).min(room);
            room -= share;
            let mut seen = 0;
            subset.addresses.retain(|entry| {
                seen += usize::from(entry.1 == is_ready);
                entry.1 != is_ready || seen <= share
            });
        }
    }
    subsets.retain(|subset| !subset.addresses.is_empty());
    over
}

fn listed(endpoints: &Endpoints) -> impl Iterator<Item = Listed<'_>> {
    let subsets = endpoints.subsets.iter().flatten();
    let lists = subsets.flat_map(|subset| [(&subset.addresses, true), (&subset.not_ready_addresses, false)]);
    lists.flat_map(|(list, is_ready)| {
        list.iter()
            .flatten()
            .map(move |address| (address.target_ref.as_ref(), is_ready))
    })
}

fn address(service: &Service, pod: &Pod) -> Option<EndpointAddress> {
    let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
    let v6 = families
        .and_then(|families| families.first())
        .is_some_and(|family| family == "IPv6");
    let ip = addresses(pod)
        .into_iter()
        .find(|address| is_ipv6(address) == v6)?;
    Some(EndpointAddress {
        ip: canonical(ip),
        hostname: hostname(service, pod),
        node_name: Some(pod_state::node(pod).to_owned()).filter(|node| !node.is_empty()),
        target_ref: Some(reference(pod)),
    })
}

fn assemble(service: &Service, subsets: Vec<Subset>, over: bool, current: Option<&Endpoints>) -> Endpoints {
    let mut labels = inherited_labels(service);
    labels.insert(MANAGED_BY.into(), MANAGER.into());
    let mut meta = current.map_or_else(
        || ObjectMeta {
            name: service.metadata.name.clone(),
            namespace: service.metadata.namespace.clone(),
            ..ObjectMeta::default()
        },
        |current| current.metadata.clone(),
    );
    meta.labels = Some(labels);
    if over {
        meta.annotations
            .get_or_insert_default()
            .insert(OVER_CAPACITY.into(), "truncated".into());
    } else if let Some(annotations) = &mut meta.annotations {
        annotations.remove(OVER_CAPACITY);
    }
    let subsets: Vec<_> = subsets.into_iter().map(endpoint_subset).collect();
    Endpoints {
        metadata: meta,
        subsets: Some(subsets).filter(|subsets| !subsets.is_empty()),
    }
}

fn endpoint_subset(subset: Subset) -> EndpointSubset {
    let mut stored = EndpointSubset::default();
    for (address, is_ready) in subset.addresses {
        let list = if is_ready {
            &mut stored.addresses
        } else {
            &mut stored.not_ready_addresses
        };
        list.get_or_insert_default().push(address);
    }
    for port in subset.ports {
        stored.ports.get_or_insert_default().push(endpoint_port(port));
    }
    stored
}

fn endpoint_port(port: Port) -> EndpointPort {
    EndpointPort {
        name: Some(port.name).filter(|name| !name.is_empty()),
        port: port.port,
        protocol: Some(port.protocol),
        app_protocol: port.app_protocol,
    }
}

fn is_same(current: &Endpoints, wanted: &Endpoints) -> bool {
    // kube-controller-manager orders subsets and ports by their hashes.
    let [have, want] = [current, wanted].map(by_ports);
    let is_equal = |a: &EndpointSubset, b: &EndpointSubset| {
        a.addresses == b.addresses && a.not_ready_addresses == b.not_ready_addresses
    };
    have.len() == want.len()
        && have
            .iter()
            .zip(&want)
            .all(|(a, b)| a.0 == b.0 && is_equal(a.1, b.1))
        && current.metadata.labels == wanted.metadata.labels
        && current.metadata.annotation(OVER_CAPACITY) == wanted.metadata.annotation(OVER_CAPACITY)
}

fn by_ports(endpoints: &Endpoints) -> Vec<(Vec<Port>, &EndpointSubset)> {
    let subsets = endpoints.subsets.iter().flatten();
    let mut subsets: Vec<_> = subsets.map(|subset| (ports_of(subset), subset)).collect();
    subsets.sort_by(|a, b| a.0.cmp(&b.0));
    subsets
}

pub struct EndpointsController {
    services: Cache<Service>,
    pods: Cache<Pod>,
    labeled_pods: Labeled<Pod>,
    endpoints: Cache<Endpoints>,
}

impl EndpointsController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            services: informers.cache(),
            pods: informers.cache(),
            labeled_pods: Labeled::new(&informers.cache()),
            endpoints: informers.cache(),
        }
    }
}

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        "endpoints-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.services);
        watches.objects_paced(&self.endpoints, Urgency::for_output);
        // Endpoints don't list terminating pods.
        watch_pods(watches, &self.pods, &self.services, |_, _| true);
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let service = self.services.get(key);
        let pods = service
            .as_deref()
            .map(|service| self.labeled_pods.selected_by(service));
        plan(&Observed {
            service,
            pods: pods.unwrap_or_default(),
            endpoints: self.endpoints.get(key),
            failure: context.failure.clone(),
        })
    }
}
