//! Applies egress rules to the built-in DNS, which runs in no pod.
//!
//! It is judged as the pod that serves DNS in other clusters, so the policies that are written for them work here.
//! That pod is in `kube-system`, has the label `k8s-app: kube-dns`, and calls its ports `dns` and `dns-tcp`.

use super::PolicyError;
use super::peers::Peers;
use crate::host_ports::DNS_LISTEN_PORT;
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort};
use kuberules::dns_policy::{DNS_NAMESPACE, opens_dns_port, selects_dns_pod};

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
