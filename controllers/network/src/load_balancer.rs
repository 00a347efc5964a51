//! Gives Services of type LoadBalancer the virtual IP and the addresses of nodes, for clusters without an
//! external load balancer.
//!
//! Each node's service proxy serves the Service's ports at the node's address, so clients reach the Service
//! as they would through a cloud load balancer.
//!
//! Invariants:
//! - A Service never takes over a port that is in use by the node's own programs, a pod or another Service.
//! - Addresses that other controllers assigned are left alone.
//!   So is a Service that asks for a certain address, or whose addresses another controller keeps removing.
//! - When the part `load-balancer` is turned off, only this controller's addresses and conditions
//!   are removed.
//!
//! Follows the rules for nodes and classes of `cloud-provider/controllers/service/controller.go` (1.36).

mod plan;
mod ports;
mod requests;
#[cfg(test)]
mod tests;

use crate::endpoints::service_of;
use crate::switches;
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView, Object};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kubeclient::Index;
use kuberules::built_in::{NAMESPACE, Part};
use plan::{Observed, claimed_ports, depends_on, is_balanced, node_matters, plan};
use ports::{Port, host_ports, service_ports};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// The name and the only value of the index of balanced Services.
const BALANCED: &str = "balanced";

pub struct LoadBalancerController {
    virtual_ip: Option<SocketAddr>,
    services: Cache<Service>,
    namespaces: Cache<Namespace>,
    nodes: Cache<Node>,
    slices: Cache<EndpointSlice>,
    pods: Cache<Pod>,
    balanced: Index<Service>,
    services_by_port: Index<Service>,
    slices_by_service: Index<EndpointSlice>,
    pods_by_port: Index<Pod>,
}

impl LoadBalancerController {
    pub fn new(informers: &Informers, virtual_ip: Option<SocketAddr>) -> Self {
        let services = informers.cache::<Service>();
        let pods = informers.cache::<Pod>();
        let slices = informers.cache::<EndpointSlice>();
        Self {
            virtual_ip,
            balanced: services.index(BALANCED, |service| {
                is_balanced(service)
                    .then(|| BALANCED.to_owned())
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            services_by_port: services.index("port-on-nodes", |service| values(claimed_ports(service))),
            slices_by_service: slices.index("service-key", |slice| {
                service_of(slice)
                    .map(|key| key.to_string())
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            pods_by_port: pods.index("host-port", |pod| values(host_ports(pod))),
            services,
            namespaces: informers.cache(),
            nodes: informers.cache(),
            slices,
            pods,
        }
    }
}

/// The values under which ports are indexed.
fn values(ports: impl IntoIterator<Item = Port>) -> Vec<String> {
    let ports = ports.into_iter();
    ports
        .map(|(protocol, number)| format!("{protocol}/{number}"))
        .collect()
}

/// The objects that have any of the ports, by their keys.
fn with_ports<K: Object>(index: &Index<K>, ports: impl IntoIterator<Item = Port>) -> BTreeMap<Key, Arc<K>> {
    let objects = values(ports).into_iter().flat_map(|port| index.get(&port));
    objects
        .map(|object| (Key::from_meta(object.meta()), object))
        .collect()
}

impl Controller for LoadBalancerController {
    fn name(&self) -> &'static str {
        "service-lb-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        let services = self.services.clone();
        watches.related(&self.namespaces, move |namespace| {
            match namespace.metadata.name() {
                NAMESPACE => services.keys_where(is_balanced),
                _ => Vec::new(),
            }
        });
        // A change to a Service or a pod may take or free ports that other Services want.
        let by_port = self.services_by_port.clone();
        watches.on(&self.services, move |change| {
            let ports = change
                .old
                .iter()
                .chain(&change.new)
                .flat_map(|service| claimed_ports(service));
            let own = change
                .new
                .iter()
                .filter(|service| is_balanced(service) || plan::is_marked(service));
            let own = own.map(|service| Key::from_meta(&service.metadata));
            own.chain(with_ports(&by_port, ports).into_keys()).collect()
        });
        let balanced = self.balanced.clone();
        watches.on(&self.nodes, move |change| {
            if let (Some(old), Some(new)) = (&change.old, &change.new)
                && !node_matters(old, new)
            {
                return Vec::new();
            }
            let mut services = balanced.get(BALANCED);
            services.retain(|service| {
                change
                    .old
                    .iter()
                    .chain(&change.new)
                    .any(|node| depends_on(service, node))
            });
            services
                .iter()
                .map(|service| Key::from_meta(&service.metadata))
                .collect()
        });
        let by_port = self.services_by_port.clone();
        watches.on(&self.pods, move |change| {
            if let (Some(old), Some(new)) = (&change.old, &change.new)
                && old.metadata.uid() == new.metadata.uid()
                && old.metadata.labels == new.metadata.labels
                && pod_state::node(old) == pod_state::node(new)
                && pod_state::is_finished(old) == pod_state::is_finished(new)
            {
                return Vec::new();
            }
            let ports = change
                .old
                .iter()
                .chain(&change.new)
                .flat_map(|pod| host_ports(pod));
            with_ports(&by_port, ports).into_keys().collect()
        });
        let services = self.services.clone();
        watches.related(&self.slices, move |slice| {
            service_of(slice).filter(|key| services.get(key).is_some_and(|s| plan::is_local(&s)))
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(service) = self.services.get(key) else {
            return Plan::nothing();
        };
        let is_on = switches::runs(&self.namespaces, Part::LoadBalancer);
        if !is_balanced(&service) || is_on == Some(false) {
            return plan::withdraw(&service);
        }
        if is_on.is_none() {
            return Plan::nothing();
        }
        plan(&Observed {
            services: with_ports(&self.services_by_port, service_ports(&service))
                .into_values()
                .collect(),
            nodes: self.nodes.list(),
            slices: self.slices_by_service.get(&key.to_string()),
            pods: with_ports(&self.pods_by_port, service_ports(&service))
                .into_values()
                .collect(),
            virtual_ip: self.virtual_ip,
            now: context.now,
            service,
        })
    }
}
