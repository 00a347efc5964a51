//! Defaults of Services and EndpointSlices (`pkg/apis/core/v1/defaults.go`, 1.36).

use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Endpoints, Service, ServiceSpec};
use kubeview::discovery_v1::EndpointSlice;

pub(super) fn service(object: &mut Value) {
    let mut service = Service::edit(object);
    let mut spec = service.spec();
    spec.session_affinity().set_if_zero("None");
    spec.type_().set_if_zero("ClusterIP");
    match spec.view().session_affinity() {
        "None" => drop(spec.remove(ServiceSpec::SESSION_AFFINITY_CONFIG)),
        "ClientIP" => {
            let mut config = spec.session_affinity_config();
            config.client_ip().timeout_seconds().set_default(10800);
        }
        _ => {}
    }
    for mut port in spec.ports() {
        port.protocol().set_if_zero("TCP");
        let number = port.view().port();
        port.target_port().set_if_zero(number);
    }
    if is_externally_accessible(spec.view()) {
        spec.external_traffic_policy().set_if_zero("Cluster");
    }
    if matches!(spec.view().type_(), "ClusterIP" | "NodePort" | "LoadBalancer") {
        spec.internal_traffic_policy().set_default("Cluster");
    }
    let is_valid = matches!(spec.view().internal_traffic_policy(), Some("Cluster" | "Local"));
    if spec.view().type_() == "ExternalName" && is_valid {
        // Upstream hides the field whenever it reads such a Service (`defaultOnReadInternalTrafficPolicy`).
        spec.remove(ServiceSpec::INTERNAL_TRAFFIC_POLICY);
    }
    if spec.view().type_() == "LoadBalancer" {
        spec.allocate_load_balancer_node_ports().set_default(true);
        for mut ingress in service.status().load_balancer().ingress() {
            if !ingress.view().ip().is_empty() {
                ingress.ip_mode().set_default("VIP");
            }
        }
    }
}

/// Whether the Service can receive traffic from outside the cluster (`ExternallyAccessible`).
pub fn is_externally_accessible(spec: ServiceSpec<'_>) -> bool {
    match spec.type_() {
        "NodePort" | "LoadBalancer" => true,
        "ClusterIP" | "" => !spec.external_ips().is_empty(),
        _ => false,
    }
}

pub(super) fn endpoints(object: &mut Value) {
    for mut subset in Endpoints::edit(object).subsets() {
        for mut port in subset.ports() {
            port.protocol().set_if_zero("TCP");
        }
    }
}

pub(super) fn endpoint_slice(object: &mut Value) {
    for mut port in EndpointSlice::edit(object).ports() {
        port.name().set_default("");
        port.protocol().set_default("TCP");
    }
}
