//! Health checks for external load balancers: how many endpoints of a Service are on this node. Source:
//! `pkg/proxy/healthcheck/service_health.go` (1.36).

use super::frontends::{is_proxied, proxied_service};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The data served at a Service's `healthCheckNodePort`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    pub namespace: String,
    pub name: String,
    /// The number of ready endpoints on this node.
    pub local_endpoints: usize,
}

/// Returns the health checks of all Services, by `healthCheckNodePort`.
pub fn health_checks(
    services: &[Arc<Service>],
    slices: &[Arc<EndpointSlice>],
    node: &str,
) -> BTreeMap<u16, HealthCheck> {
    let with_port = services.iter().filter(|service| is_proxied(service));
    let with_port = with_port.filter_map(|service| {
        let port = service.spec.as_ref()?.health_check_node_port?;
        Some((u16::try_from(port).ok().filter(|port| *port != 0)?, service))
    });
    with_port
        .map(|(port, service)| {
            let meta = &service.metadata;
            // A dual-stack endpoint appears in one slice per family, so count only the primary family.
            let families = service.spec.iter().flat_map(|s| s.ip_families.iter().flatten());
            let family = families.map(String::as_str).next().unwrap_or("IPv4");
            let own = slices.iter().filter(|slice| {
                slice.metadata.namespace == meta.namespace
                    && slice.address_type == family
                    && proxied_service(slice) == meta.name.as_ref()
            });
            let endpoints = own.flat_map(|slice| slice.endpoints.iter().flatten());
            let here = endpoints.filter(|endpoint| {
                let conditions = endpoint.conditions.as_ref();
                let is_ready = conditions.and_then(|conditions| conditions.ready).unwrap_or(true);
                is_ready && endpoint.node_name.as_deref() == Some(node)
            });
            let addresses: BTreeSet<&String> = here.filter_map(|e| e.addresses.first()).collect();
            let check = HealthCheck {
                namespace: meta.namespace.clone().unwrap_or_default(),
                name: meta.name.clone().unwrap_or_default(),
                local_endpoints: addresses.len(),
            };
            (port, check)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::health_checks;
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn only_ready_endpoints_on_the_node_count() {
        let service = json!({"metadata": {"name": "web", "namespace": "ns"},
            "spec": {"type": "LoadBalancer", "healthCheckNodePort": 32000}});
        let endpoint = |address: &str, node: &str, ready: bool| json!({"addresses": [address], "nodeName": node, "conditions": {"ready": ready}});
        let slice = json!({"metadata": {"name": "web-1", "namespace": "ns",
            "labels": {"kubernetes.io/service-name": "web"}}, "addressType": "IPv4", "endpoints": [
                endpoint("10.244.1.2", "n1", true), endpoint("10.244.1.3", "n1", false),
                endpoint("10.244.2.2", "n2", true)]});
        let services = [
            Arc::new(serde_json::from_value(service).expect("a service")),
            Arc::new(
                serde_json::from_value(json!({"metadata": {"name": "other"}, "spec": {}}))
                    .expect("a service"),
            ),
        ];
        let mut six = slice.clone();
        six["addressType"] = json!("IPv6");
        six["endpoints"] = json!([endpoint("fd00::2", "n1", true)]);
        let slices = [slice, six].map(|slice| Arc::new(serde_json::from_value(slice).expect("a slice")));
        let checks = health_checks(&services, &slices, "n1");
        assert_eq!(checks.len(), 1);
        assert_eq!(checks[&32000].local_endpoints, 1);
        assert_eq!(health_checks(&services, &slices, "n3")[&32000].local_endpoints, 0);
    }
}
