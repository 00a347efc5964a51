//! Health checks for external load balancers: how many endpoints of a Service are on this node. Source:
//! `pkg/proxy/healthcheck/service_health.go` (1.36).

use super::frontends::is_proxied;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The data served at a Service's `healthCheckNodePort`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    pub namespace: String,
    pub name: String,
    /// The number of ready endpoints on this node.
    pub local_endpoints: usize,
}

/// Returns the Service's `healthCheckNodePort`, if this proxy serves one for it.
pub(super) fn health_port(service: &Service) -> Option<u16> {
    let port = u16::try_from(service.spec.as_ref()?.health_check_node_port?).ok()?;
    (port != 0 && is_proxied(service)).then_some(port)
}

/// Returns the health check of a Service with these EndpointSlices.
pub(super) fn health_check<'a>(
    service: &Service,
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>>,
    node: &str,
) -> HealthCheck {
    // A dual-stack endpoint appears in one slice per family, so count only the primary family.
    let families = service.spec.iter().flat_map(|s| s.ip_families.iter().flatten());
    let family = families.map(String::as_str).next().unwrap_or("IPv4");
    let own = slices.filter(|slice| slice.address_type == family);
    let endpoints = own.flat_map(|slice| slice.endpoints.iter().flatten());
    let here = endpoints.filter(|endpoint| {
        let conditions = endpoint.conditions.as_ref();
        let is_ready = conditions.and_then(|conditions| conditions.ready).unwrap_or(true);
        is_ready && endpoint.node_name.as_deref() == Some(node)
    });
    let addresses: BTreeSet<&String> = here.filter_map(|e| e.addresses.first()).collect();
    HealthCheck {
        namespace: service.metadata.namespace.clone().unwrap_or_default(),
        name: service.metadata.name.clone().unwrap_or_default(),
        local_endpoints: addresses.len(),
    }
}

#[cfg(test)]
mod tests {
    use crate::proxy::{ProxySettings, Ruleset};
    use nodeagent_network_core::Family;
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
        let rules = |family, node: &str| {
            let mut rules = Ruleset::new(ProxySettings {
                family,
                node_name: node.to_owned(),
                ..ProxySettings::default()
            });
            for (key, service) in ["ns/web", "other"].into_iter().zip(&services) {
                rules.set_service(key, Some(Arc::clone(service)));
            }
            for (key, slice) in ["ns/four", "ns/six"].into_iter().zip(&slices) {
                rules.set_slice(key, None, Some(Arc::clone(slice)));
            }
            rules
        };
        let counts = |rules: &Ruleset| {
            let checks = rules.health_checks();
            checks
                .map(|(port, check)| (port, check.local_endpoints))
                .collect::<Vec<_>>()
        };
        assert_eq!(counts(&rules(Family::V4, "n3")), [(32000, 0)]);
        assert_eq!(counts(&rules(Family::V6, "n1")), [(32000, 0)]);
        let mut rules = rules(Family::V4, "n1");
        assert_eq!(counts(&rules), [(32000, 1)]);
        assert!(rules.take_health_change());
        rules.set_service("ns/unrelated", Some(Arc::default()));
        assert!(!rules.take_health_change());
        rules.set_slice("ns/four", Some(&slices[0]), None);
        assert!(rules.take_health_change());
        assert_eq!(counts(&rules), [(32000, 0)]);
        rules.set_service("ns/web", None);
        assert!(rules.take_health_change());
        assert!(counts(&rules).is_empty());
    }
}
