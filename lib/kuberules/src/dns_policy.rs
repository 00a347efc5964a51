//! Whether an egress rule of a NetworkPolicy selects the cluster's DNS, as kubeadm and k3s deploy it.

use crate::selector::selects;
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::BTreeMap;

pub const DNS_NAMESPACE: &str = "kube-system";

/// Whether a peer of a policy in `namespace` selects the pods of DNS. `labels` are those of [`DNS_NAMESPACE`], if
/// that is known.
pub fn selects_dns_pod(
    peer: &NetworkPolicyPeer,
    namespace: &str,
    labels: Option<&BTreeMap<String, String>>,
) -> bool {
    let has_namespace = match &peer.namespace_selector {
        Some(selector) => labels.is_some() && selects(selector, labels),
        None => peer.pod_selector.is_some() && namespace == DNS_NAMESPACE,
    };
    has_namespace
        && peer.pod_selector.as_ref().is_none_or(|selector| {
            selects(
                selector,
                Some(&[("k8s-app".to_owned(), "kube-dns".to_owned())].into()),
            )
        })
}

/// Whether a rule with these ports allows queries over `protocol`, which is `UDP` or `TCP`.
pub fn opens_dns_port(ports: &[NetworkPolicyPort], protocol: &str) -> bool {
    let name = if protocol == "UDP" { "dns" } else { "dns-tcp" };
    let is_dns = |port: &NetworkPolicyPort| match &port.port {
        None => true,
        Some(IntOrString::String(given)) => given == name,
        Some(IntOrString::Int(first)) => (*first..=port.end_port.unwrap_or(*first)).contains(&53),
    };
    let mut of_protocol = ports
        .iter()
        .filter(|port| port.protocol.as_deref().unwrap_or("TCP") == protocol);
    ports.is_empty() || of_protocol.any(is_dns)
}
