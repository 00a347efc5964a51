//! Gives Services of type LoadBalancer the addresses of nodes, for clusters without an external load balancer.
//!
//! Each node's service proxy serves the Service's ports at the node's address, so clients reach the Service as they
//! would through a cloud load balancer.
//!
//! Invariants:
//! - A Service never takes over a port that is in use by the node's own programs, a pod or another Service.
//! - Addresses that other controllers assigned are left alone, so MetalLB works without configuration.
//!
//! Follows the rules for nodes and classes of `cloud-provider/controllers/service/controller.go` (1.36).

mod plan;
mod ports;
#[cfg(test)]
mod tests;

use crate::action::Plan;
use crate::endpoints::service_of;
use crate::object::Key;
use crate::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use plan::{Observed, is_balanced, node_matters, plan};
use ports::host_ports;

pub struct LoadBalancerController {
    services: Cache<Service>,
    nodes: Cache<Node>,
    slices: Cache<EndpointSlice>,
    pods: Cache<Pod>,
}

impl LoadBalancerController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            services: informers.of(),
            nodes: informers.of(),
            slices: informers.of(),
            pods: informers.of(),
        }
    }
}

impl Controller for LoadBalancerController {
    fn name(&self) -> &'static str {
        "service-lb-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        let services = self.services.clone();
        let balanced = move || services.keys_where(is_balanced);
        // A change to one Service may free ports that others are waiting for, so all are requeued.
        let all = balanced.clone();
        watches.on(&self.services, move |change| {
            let concerns = |service: &Service| is_balanced(service) || plan::is_marked(service);
            let mut keys = Vec::new();
            if [&change.old, &change.new]
                .into_iter()
                .flatten()
                .any(|s| concerns(s))
            {
                keys = all();
            }
            keys.extend(change.new.iter().map(|service| Key::of(&service.metadata)));
            keys.dedup();
            keys
        });
        let all = balanced.clone();
        watches.on(&self.nodes, move |change| match (&change.old, &change.new) {
            (Some(old), Some(new)) if !node_matters(old, new) => Vec::new(),
            _ => all(),
        });
        watches.on(&self.pods, move |change| {
            let has_ports = |pod: &Pod| !host_ports(pod).is_empty();
            let pods = [&change.old, &change.new];
            if pods.into_iter().flatten().any(|pod| has_ports(pod)) {
                balanced()
            } else {
                Vec::new()
            }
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
        if !is_balanced(&service) {
            return plan::withdraw(&service);
        }
        plan(&Observed {
            services: self.services.list(),
            nodes: self.nodes.list(),
            slices: self.slices.list_namespace(&key.namespace),
            pods: self.pods.list(),
            now: context.now,
            service,
        })
    }
}
