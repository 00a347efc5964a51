//! The ports that are in use on a node: by its own programs, by pods and by other Services.

use crate::endpoints;
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::{BTreeMap, BTreeSet};

/// The node annotation in which the agent lists the host's listening ports, such as `tcp/22,tcp/10250`.
pub const HOST_PORTS: &str = "trireme.io/host-ports";

/// The protocol in lower case and the port number.
pub type Port = (String, i32);

/// The ports at which clients outside of the cluster reach a Service.
pub fn service_ports(service: &Service) -> BTreeSet<Port> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports
        .map(|port| (protocol(port.protocol.as_ref()), port.port))
        .collect()
}

/// The ports that a Service was given, as its status records them. Its author can't write there.
pub fn held_ports(service: &Service) -> BTreeSet<Port> {
    let balancer = service.status.as_ref().and_then(|s| s.load_balancer.as_ref());
    let ingress = balancer.into_iter().flat_map(|b| b.ingress.iter().flatten());
    let ports = ingress.flat_map(|ingress| ingress.ports.iter().flatten());
    ports
        .map(|port| (protocol(Some(&port.protocol)), port.port))
        .collect()
}

/// Describes an object to those who can read `reader`. They learn no names from other namespaces.
pub fn describe(kind: &str, object: &ObjectMeta, reader: &Service) -> String {
    if object.namespace() == reader.metadata.namespace() {
        format!("{kind} {}/{}", object.namespace(), object.name())
    } else {
        format!("a {kind} of another namespace")
    }
}

/// The node ports of a Service. Those of an ExternalName Service are neither allocated nor served.
pub fn node_ports(service: &Service) -> impl Iterator<Item = Port> {
    let spec = service
        .spec
        .iter()
        .filter(|spec| spec.type_.as_deref() != Some("ExternalName"));
    let ports = spec.flat_map(|spec| spec.ports.iter().flatten());
    ports.filter_map(|port| Some((protocol(port.protocol.as_ref()), port.node_port?)))
}

/// The ports of the node that a pod uses: through the host network or as `hostPort`.
pub fn host_ports(pod: &Pod) -> Vec<Port> {
    let Some(spec) = &pod.spec else {
        return Vec::new();
    };
    let shares_network = spec.host_network == Some(true);
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports
        .filter_map(|port| {
            let own = shares_network.then_some(port.container_port);
            let number = port.host_port.filter(|port| *port != 0).or(own)?;
            Some((protocol(port.protocol.as_ref()), number))
        })
        .collect()
}

fn protocol(text: Option<&String>) -> String {
    text.map_or_else(|| "tcp".to_owned(), |text| text.to_ascii_lowercase())
}

/// The host ports that pods use on each node, for finding conflicts with one Service.
pub struct Taken<'a> {
    by_pods: BTreeMap<&'a str, BTreeMap<Port, &'a Pod>>,
    service: &'a Service,
}

impl<'a> Taken<'a> {
    pub fn new(service: &'a Service, pods: impl Iterator<Item = &'a Pod>) -> Self {
        let mut by_pods: BTreeMap<&str, BTreeMap<Port, &Pod>> = BTreeMap::new();
        for pod in pods.filter(|pod| !pod_state::is_finished(pod)) {
            for port in host_ports(pod) {
                by_pods.entry(pod_state::node(pod)).or_default().insert(port, pod);
            }
        }
        Self { by_pods, service }
    }

    /// Returns the lowest `wanted` port that is in use on this node, with a description of what uses it.
    pub fn first(&self, node: &Node, wanted: &BTreeSet<Port>) -> Option<(Port, String)> {
        let listed = node.metadata.annotation(HOST_PORTS).unwrap_or_default();
        let machine_ports = listed.split(',').filter_map(|text| {
            let (protocol, number) = text.trim().split_once('/')?;
            Some((protocol.to_owned(), number.parse().ok()?))
        });
        let pod_ports = self
            .by_pods
            .get(node.metadata.name())
            .into_iter()
            .flat_map(BTreeMap::keys);
        let used: BTreeSet<Port> = machine_ports.chain(pod_ports.cloned()).collect();
        used.intersection(wanted)
            .find_map(|port| Some((port.clone(), self.by(node, port)?)))
    }

    /// Describes what uses a port on this node: a pod or the machine.
    /// Returns `None` if the Service can share the port.
    fn by(&self, node: &Node, port: &Port) -> Option<String> {
        let pods = self.by_pods.get(node.metadata.name());
        if let Some(pod) = pods.and_then(|ports| ports.get(port)) {
            // The pod that holds the port is a backend of the Service, so there is no conflict.
            if self.is_behind(pod) {
                return None;
            }
            return Some(describe("pod", &pod.metadata, self.service));
        }
        Some("the machine itself".to_owned())
    }

    fn is_behind(&self, pod: &Pod) -> bool {
        endpoints::selects(self.service, pod) && pod.metadata.namespace() == self.service.metadata.namespace()
    }
}
