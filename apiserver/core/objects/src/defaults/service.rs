//! Defaults of Services and EndpointSlices (`pkg/apis/core/v1/defaults.go`, 1.36).

use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{
    ClientIPConfig, EndpointPort, Endpoints, LoadBalancerIngress, Service, ServicePort, ServiceSpec,
};
use kubeview::discovery_v1::{self, EndpointSlice};

pub(super) fn service(object: &mut Value) {
    let mut service = Service::edit(object);
    let mut spec = service.spec();
    spec.set_if_zero(ServiceSpec::SESSION_AFFINITY, "None");
    spec.set_if_zero(ServiceSpec::TYPE, "ClusterIP");
    match spec.view().session_affinity() {
        "None" => drop(spec.remove(ServiceSpec::SESSION_AFFINITY_CONFIG)),
        "ClientIP" => {
            let mut config = spec.session_affinity_config();
            config
                .client_ip()
                .set_default(ClientIPConfig::TIMEOUT_SECONDS, 10800);
        }
        _ => {}
    }
    for mut port in spec.ports() {
        port.set_if_zero(ServicePort::PROTOCOL, "TCP");
        let number = port.view().port();
        port.set_if_zero(ServicePort::TARGET_PORT, number);
    }
    if is_externally_accessible(spec.view()) {
        spec.set_if_zero(ServiceSpec::EXTERNAL_TRAFFIC_POLICY, "Cluster");
    }
    if matches!(spec.view().type_(), "ClusterIP" | "NodePort" | "LoadBalancer") {
        spec.set_default(ServiceSpec::INTERNAL_TRAFFIC_POLICY, "Cluster");
    }
    let is_valid = matches!(spec.view().internal_traffic_policy(), Some("Cluster" | "Local"));
    if spec.view().type_() == "ExternalName" && is_valid {
        // Upstream hides the field whenever it reads such a Service (`defaultOnReadInternalTrafficPolicy`).
        spec.remove(ServiceSpec::INTERNAL_TRAFFIC_POLICY);
    }
    if spec.view().type_() == "LoadBalancer" {
        spec.set_default(ServiceSpec::ALLOCATE_LOAD_BALANCER_NODE_PORTS, true);
        for mut ingress in service.status().load_balancer().ingress() {
            if !ingress.view().ip().is_empty() {
                ingress.set_default(LoadBalancerIngress::IP_MODE, "VIP");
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
            port.set_if_zero(EndpointPort::PROTOCOL, "TCP");
        }
    }
}

pub(super) fn endpoint_slice(object: &mut Value) {
    for mut port in EndpointSlice::edit(object).ports() {
        port.set_default(discovery_v1::EndpointPort::NAME, "");
        port.set_default(discovery_v1::EndpointPort::PROTOCOL, "TCP");
    }
}
