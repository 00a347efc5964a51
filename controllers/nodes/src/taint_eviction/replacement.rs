//! Whether a ReplicaSet could run a pod's replacement on another node.
//!
//! This is an estimate of the scheduler's decision. It considers taints, node affinity, volumes, requests,
//! host ports and the pod's own anti-affinity. It evaluates each pod alone, and ignores spread constraints
//! and ResourceClaims. In case of doubt the answer is no, which only delays the eviction to upstream's 300 s.

use crate::node_lifecycle;
use controllers_runtime::object::MetaView;
use controllers_runtime::{placement, pod_state, trimming};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Container, Node, PersistentVolume, Pod, PodAffinityTerm, PodSpec};
use kuberules::node_affinity;
use kuberules::resources::{self, Amounts, Options};
use kuberules::selector::Selector;
use parking_lot::Mutex;
use quantity::Quantity;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The cluster state that the estimate needs.
pub struct ReplacementContext<'a> {
    pub nodes: &'a [Arc<Node>],
    pub loads: &'a Loads,
    /// Looks up the PV that is bound to a PVC in the pod's namespace.
    pub volume_of: &'a dyn Fn(&str) -> Option<Arc<PersistentVolume>>,
    /// Lists the pods of a node.
    pub pods_on: &'a dyn Fn(&str) -> Pods,
    /// Lists the pods of a namespace that match a selector.
    pub pods_in: &'a dyn Fn(&str, &Selector) -> Pods,
}

type Pods = Vec<Arc<Pod>>;

/// The requests and host ports in use, by node name and pod priority.
/// A node is added when it is first examined.
#[derive(Default)]
pub struct Loads(Mutex<BTreeMap<String, BTreeMap<i32, Load>>>);

#[derive(Default)]
struct Load {
    requests: Amounts,
    host_ports: BTreeSet<(String, i32)>,
}

/// Whether `owner` would replace the pod, and some other ready node could take the replacement.
pub fn is_possible(pod: &Pod, owner: &ReplicaSet, cluster: &ReplacementContext<'_>) -> bool {
    let template = || owner.spec.as_ref()?.template.as_ref()?.spec.as_ref();
    let Some(spec) = pod.spec.as_ref().filter(|_| !owner.metadata.is_terminating()) else {
        return false;
    };
    let Some(volumes) = movable_volumes(spec, cluster) else {
        return false;
    };
    let unbound = PodSpec {
        node_name: template().and_then(|spec| spec.node_name.clone()),
        ..spec.clone()
    };
    let taken = taken_domains(pod, spec, cluster);
    let load = Load::from_pod(pod, spec);
    cluster.nodes.iter().any(|node| {
        let is_taken = |(key, value): &(String, String)| node.metadata.label(key) == Some(value);
        node.metadata.name() != pod_state::node(pod)
            && is_open(node)
            && placement::place(&unbound, node).starts
            && volumes.iter().all(|volume| reaches(node, volume))
            && !taken.iter().any(is_taken)
            && cluster.loads.has_room(node, spec, &load, cluster)
    })
}

fn is_open(node: &Node) -> bool {
    node_lifecycle::is_ready(node)
        && !node.metadata.is_terminating()
        && node.spec.as_ref().and_then(|spec| spec.unschedulable) != Some(true)
}

/// The pod's PVs. Returns `None` if it mounts a writable `hostPath` volume, or if a PV isn't found.
fn movable_volumes(spec: &PodSpec, cluster: &ReplacementContext<'_>) -> Option<Vec<Arc<PersistentVolume>>> {
    let is_written = |volume: &str| {
        let mut mounts = containers(spec).flat_map(|container| container.volume_mounts.iter().flatten());
        mounts.any(|mount| mount.name == volume && mount.read_only != Some(true))
    };
    let volumes = || spec.volumes.iter().flatten();
    if volumes().any(|volume| volume.host_path.is_some() && is_written(&volume.name)) {
        return None;
    }
    volumes()
        .filter_map(|volume| volume.persistent_volume_claim.as_ref())
        .map(|claim| (cluster.volume_of)(&claim.claim_name))
        .collect()
}

/// Whether the volume's data is accessible from the node.
fn reaches(node: &Node, volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| {
        match spec
            .node_affinity
            .as_ref()
            .and_then(|affinity| affinity.required.as_ref())
        {
            Some(required) => node_affinity::selector_matches(required, node),
            None => spec.host_path.is_none(),
        }
    })
}

/// The topology domains that the pod's anti-affinity excludes.
/// The evicted pod's own domain is included, because that pod stays terminating until its node returns.
fn taken_domains(pod: &Pod, spec: &PodSpec, cluster: &ReplacementContext<'_>) -> BTreeSet<(String, String)> {
    let terms = || {
        let rules = spec.affinity.as_ref()?.pod_anti_affinity.as_ref()?;
        rules.required_during_scheduling_ignored_during_execution.as_ref()
    };
    let mut taken = BTreeSet::new();
    for term in terms().into_iter().flatten() {
        let hosts = hosts_of(term, pod.metadata.namespace(), cluster);
        let nodes = cluster
            .nodes
            .iter()
            .filter(|node| hosts.contains(node.metadata.name()));
        let values = nodes.filter_map(|node| node.metadata.label(&term.topology_key));
        taken.extend(values.map(|value| (term.topology_key.clone(), value.to_owned())));
    }
    taken
}

/// The nodes with a pod that the term selects.
fn hosts_of(term: &PodAffinityTerm, own: &str, cluster: &ReplacementContext<'_>) -> BTreeSet<String> {
    let namespaces = term.namespaces.clone().filter(|named| !named.is_empty());
    let Some(selector) = term.label_selector.as_ref().map(Selector::from_label_selector) else {
        return BTreeSet::new();
    };
    namespaces
        .unwrap_or_else(|| vec![own.to_owned()])
        .iter()
        .flat_map(|namespace| (cluster.pods_in)(namespace, &selector))
        .filter(|pod| !pod_state::is_finished(pod))
        .map(|pod| pod_state::node(&pod).to_owned())
        .collect()
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers
        .iter()
        .chain(spec.init_containers.iter().flatten())
}

impl Loads {
    fn by_priority(pods: &[Arc<Pod>]) -> BTreeMap<i32, Load> {
        let mut loads = BTreeMap::<i32, Load>::new();
        for pod in pods.iter().filter(|pod| !pod_state::is_finished(pod)) {
            if let Some(spec) = &pod.spec {
                let sum = loads.entry(spec.priority.unwrap_or(0)).or_default();
                sum.add(&Load::from_pod(pod, spec));
            }
        }
        loads
    }

    /// Whether the node has the resources and host ports for `wanted`, ignoring pods that could be preempted.
    fn has_room(&self, node: &Node, spec: &PodSpec, wanted: &Load, cluster: &ReplacementContext<'_>) -> bool {
        let lowest = match spec.preemption_policy.as_deref() {
            Some("Never") => i32::MIN,
            _ => spec.priority.unwrap_or(0),
        };
        let mut load = Load::default();
        let mut loads = self.0.lock();
        let name = node.metadata.name();
        let present = loads
            .entry(name.to_owned())
            .or_insert_with(|| Self::by_priority(&(cluster.pods_on)(name)));
        for (_, of_priority) in present.range(lowest..) {
            load.add(of_priority);
        }
        let has_ports = load.host_ports.is_disjoint(&wanted.host_ports);
        load.add(wanted);
        let zero = Quantity::from_int(0);
        let allocatable = |name: &str| {
            node.status
                .as_ref()?
                .allocatable
                .as_ref()?
                .get(name)?
                .0
                .parse()
                .ok()
        };
        let mut asked = wanted.requests.iter().filter(|(_, amount)| **amount > zero);
        has_ports && asked.all(|(name, _)| load.requests[name] <= allocatable(name).unwrap_or(zero))
    }
}

impl Load {
    fn from_pod(pod: &Pod, spec: &PodSpec) -> Self {
        let options = Options {
            use_status: true,
            use_pod_level_status: true,
            ..Options::default()
        };
        let mut requests = resources::requests(trimming::with_containers(pod).as_ref(), options);
        requests.insert("pods".to_owned(), Quantity::from_int(1));
        let ports = containers(spec).flat_map(|container| container.ports.iter().flatten());
        let host_ports = ports.filter_map(|port| {
            let protocol = port.protocol.as_deref().unwrap_or("TCP");
            Some((protocol.to_owned(), port.host_port.filter(|port| *port > 0)?))
        });
        Self {
            requests,
            host_ports: host_ports.collect(),
        }
    }

    fn add(&mut self, more: &Self) {
        resources::add(&mut self.requests, more.requests.clone());
        self.host_ports.extend(more.host_ports.iter().cloned());
    }
}
