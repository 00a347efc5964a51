//! Endpoints: one object for each Service, for older clients. Source:
//! `pkg/controller/endpoint/endpoints_controller.go`, `pkg/api/v1/endpoints/util.go` (1.36).

use super::pods::{
    MAX_LISTED_PORTS, Port, addresses, has_selector, hostname, inherited_labels, is_ipv6, is_offered, ports,
    reference, selects,
};
use super::serving::Serving;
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
}

pub fn plan(observed: &Observed) -> Plan {
    let current = observed.endpoints.as_deref();
    let Some(service) = observed.service.as_deref() else {
        // Only objects that this controller created are deleted with the Service.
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
    let mut subsets: BTreeMap<Vec<Port>, Subset> = BTreeMap::new();
    let mut room = CAPACITY;
    let mut over = false;
    let mut listed_ports = 0;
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
        if room == 0 {
            over = true;
            break;
        }
        if !subsets.contains_key(&ports) {
            listed_ports += ports.len();
            if listed_ports > MAX_LISTED_PORTS {
                over = true;
                continue;
            }
        }
        room -= 1;
        let subset = subsets.entry(ports).or_default();
        if publish || serving.contains(pod) {
            subset.ready.push(address);
        } else {
            subset.not_ready.push(address);
        }
    }
    let mut wanted = assemble(service, subsets, over, current);
    if current.is_some_and(|current| is_same(current, &wanted)) {
        return Plan::nothing();
    }
    let time = trigger_time::of(service, &observed.pods, current.map(listed), listed(&wanted));
    trigger_time::annotate(&mut wanted.metadata, time);
    match current {
        None => vec![Action::create(&wanted)].into(),
        Some(_) => vec![Action::update(&wanted)].into(),
    }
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

#[derive(Default)]
struct Subset {
    ready: Vec<EndpointAddress>,
    not_ready: Vec<EndpointAddress>,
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
        ip: ip.to_owned(),
        hostname: hostname(service, pod),
        node_name: Some(pod_state::node(pod).to_owned()).filter(|node| !node.is_empty()),
        target_ref: Some(reference(pod)),
    })
}

fn assemble(
    service: &Service,
    subsets: BTreeMap<Vec<Port>, Subset>,
    over: bool,
    current: Option<&Endpoints>,
) -> Endpoints {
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
    let some = |mut list: Vec<EndpointAddress>| {
        list.sort_by(|a, b| a.ip.cmp(&b.ip));
        Some(list).filter(|list| !list.is_empty())
    };
    let subsets: Vec<EndpointSubset> = subsets
        .into_iter()
        .map(|(ports, subset)| EndpointSubset {
            addresses: some(subset.ready),
            not_ready_addresses: some(subset.not_ready),
            ports: Some(ports.into_iter().map(endpoint_port).collect::<Vec<_>>())
                .filter(|ports| !ports.is_empty()),
        })
        .collect();
    Endpoints {
        metadata: meta,
        subsets: Some(subsets).filter(|subsets| !subsets.is_empty()),
    }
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
    current.subsets.as_deref().unwrap_or_default() == wanted.subsets.as_deref().unwrap_or_default()
        && current.metadata.labels == wanted.metadata.labels
        && current.metadata.annotation(OVER_CAPACITY) == wanted.metadata.annotation(OVER_CAPACITY)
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
            services: informers.of(),
            pods: informers.of(),
            labeled_pods: Labeled::new(&informers.of()),
            endpoints: informers.of(),
        }
    }
}

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        "endpoints-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.services);
        watches.objects_paced(&self.endpoints, Urgency::of_output);
        // Endpoints don't list terminating pods.
        watch_pods(watches, &self.pods, &self.services, |_, _| true);
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let service = self.services.get(key);
        let pods = service
            .as_deref()
            .map(|service| self.labeled_pods.selected_by(service));
        plan(&Observed {
            service,
            pods: pods.unwrap_or_default(),
            endpoints: self.endpoints.get(key),
        })
    }
}
