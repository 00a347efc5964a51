//! Recognises Services that ask for an address which the nodes don't have: a fixed one, one from a pool, or
//! an internal one.

use k8s_openapi::api::core::v1::Service;
use std::net::IpAddr;

/// The annotations of MetalLB, kube-vip and Cilium for addresses and pools.
const ADDRESSES: [&str; 7] = [
    "metallb.io/address-pool",
    "metallb.io/loadBalancerIPs",
    "metallb.universe.tf/address-pool",
    "metallb.universe.tf/loadBalancerIPs",
    "kube-vip.io/loadbalancerIPs",
    "lbipam.cilium.io/ips",
    "io.cilium/lb-ipam-ips",
];

/// Returns the field or annotation with which a Service asks for such an address.
pub fn address_request<'a>(service: &'a Service, is_of_node: &dyn Fn(IpAddr) -> bool) -> Option<&'a str> {
    let fixed = service
        .spec
        .as_ref()
        .and_then(|spec| spec.load_balancer_ip.as_ref());
    if fixed.is_some_and(|address| !address.is_empty() && !address.parse::<IpAddr>().is_ok_and(is_of_node)) {
        return Some("spec.loadBalancerIP");
    }
    let mut annotations = service.metadata.annotations.iter().flatten();
    let found = annotations.find(|(key, _)| ADDRESSES.contains(&key.as_str()));
    found.map(|(key, _)| key.as_str())
}

/// Returns the annotation with which a Service asks not to be public.
pub fn internal_request(service: &Service) -> Option<&str> {
    let mut annotations = service.metadata.annotations.iter().flatten();
    annotations
        .find(|(key, value)| is_internal(key, value))
        .map(|(key, _)| key.as_str())
}

/// Each cloud has its own annotation, such as `azure-load-balancer-internal: "true"` or
/// `load-balancer-type: Internal`.
fn is_internal(key: &str, value: &str) -> bool {
    key.contains("load-balancer")
        && (value.eq_ignore_ascii_case("internal") || (key.contains("internal") && value != "false"))
}
