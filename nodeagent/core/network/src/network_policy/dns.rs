//! Applies egress rules to the built-in DNS, which runs in no pod.
//!
//! It is judged as the pod that serves DNS in other clusters, so the policies that are written for them work here.
//! That pod is in `kube-system`, has the label `k8s-app: kube-dns`, and calls its ports `dns` and `dns-tcp`.

use super::PolicyError;
use super::peers::Peers;
use crate::host_ports::DNS_LISTEN_PORT;
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kuberules::selector::selects;
use std::collections::BTreeMap;

const DNS_NAMESPACE: &str = "kube-system";

/// Returns the nftables rules by which one egress rule of a policy in `namespace` allows queries.
pub(super) fn rules(
    namespace: &str,
    to: &[NetworkPolicyPeer],
    ports: &[NetworkPolicyPort],
    peers: &Peers<'_>,
) -> Result<Vec<String>, PolicyError> {
    let selects_pod = |peer| selects_dns_pod(peer, namespace, peers.labels_of(DNS_NAMESPACE));
    let is_selected = to.is_empty() || to.iter().any(selects_pod);
    let blocks = peers.blocks(to)?;
    let ip = peers.family.header();
    let mut rules = Vec::new();
    for server in peers
        .dns
        .iter()
        .filter(|server| is_selected || blocks.contains(**server))
    {
        for (protocol, keyword) in [("UDP", "udp"), ("TCP", "tcp")] {
            if opens_dns_port(ports, protocol) {
                // Queries to port 53 may have been redirected by now.
                rules.push(format!(
                    "{ip} daddr {server} {keyword} dport {{ 53, {DNS_LISTEN_PORT} }} accept\n"
                ));
            }
        }
    }
    Ok(rules)
}

/// Whether a peer of a policy in `namespace` selects the pods of DNS. `labels` are those of [`DNS_NAMESPACE`], if
/// that is known.
fn selects_dns_pod(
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
fn opens_dns_port(ports: &[NetworkPolicyPort], protocol: &str) -> bool {
    let name = if protocol == "UDP" { "dns" } else { "dns-tcp" };
    let is_dns = |port: &NetworkPolicyPort| match &port.port {
        None => true,
        Some(IntOrString::String(given)) => given == name,
        Some(IntOrString::Int(first)) => (*first..=port.end_port.unwrap_or(*first)).contains(&53),
    };
    let mut same_protocol = ports
        .iter()
        .filter(|port| port.protocol.as_deref().unwrap_or("TCP") == protocol);
    ports.is_empty() || same_protocol.any(is_dns)
}
