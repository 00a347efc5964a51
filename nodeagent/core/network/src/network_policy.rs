//! Translates NetworkPolicies into nftables rules for the pods of one node.
//!
//! Invariants:
//! - The addresses of this node's pods come from the container runtime, never from their status.
//! - A selected pod opens and accepts only the connections that a policy allows. Replies are always accepted.
//! - The node always reaches its own pods, because probes come from there.
//! - The node's DNS server counts as a pod of `kube-system` (`dns`).
//! - In the built-in network, an address that belongs to no known pod neither opens nor accepts connections.
//! - A policy that is invalid or too large isolates its pods and allows nothing.
//!   Only checked values reach `nft`.
//! - A cluster without policies has no rules.
//!
//! Follows the API's description of `NetworkPolicy` (`networking.k8s.io/v1`).
//! Each address family has its own table.

mod allow_rules;
mod bridge;
mod budget;
mod dns;
mod interest;
mod peers;
mod routed;
mod selection;
mod table;
#[cfg(test)]
mod tests;

pub use allow_rules::container_ports;
pub use bridge::bridge_rules_removal;
pub use interest::{MAX_PEER_WATCHES, NamedPeers, PeerInterest, PeerWatch, peer_interest};
pub use selection::PolicyScope;
pub use table::{exemption_rules, policy_rules_probe};

use crate::family::Family;
use crate::pod_port::PodPort;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The name of the table in each family.
pub const TABLE: &str = "trireme-policies";

/// The node, and the objects that policies refer to.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PolicyInput {
    pub node_name: String,
    pub families: Vec<Family>,
    /// Whether pods are in the built-in network, and not in that of a third-party CNI plugin.
    pub has_built_in_network: bool,
    /// The node-local name servers.
    pub dns: Vec<IpAddr>,
    /// The sandboxes on this node. If two have the same address, the first one owns it.
    pub local: Vec<LocalPod>,
    pub policies: Vec<Arc<NetworkPolicy>>,
    /// Whether the cluster has policies. If so, `policies` may leave out those that select no pod
    /// of this node.
    pub is_enforced: bool,
    /// At least the pods that [`peer_interest`] selects. Those of this node are ignored.
    pub pods: Vec<Arc<Pod>>,
    pub namespaces: Vec<Arc<Namespace>>,
}

impl PolicyInput {
    /// Returns the UIDs of the local pods whose namespace has none of the `policies`.
    pub fn unisolated_pods(&self) -> BTreeSet<String> {
        let namespaces = self
            .policies
            .iter()
            .filter_map(|policy| policy.metadata.namespace.as_deref());
        let restricted: BTreeSet<_> = namespaces.into_iter().collect();
        let open = self
            .local
            .iter()
            .filter(|local| !restricted.contains(local.namespace.as_str()));
        open.filter_map(|local| local.pod.as_ref()?.metadata.uid.clone())
            .collect()
    }

    /// Whether the cluster has any policy.
    pub fn has_policies(&self) -> bool {
        self.is_enforced || !self.policies.is_empty()
    }
}

/// A sandbox on this node.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalPod {
    pub namespace: String,
    /// The Pod object, if it is known. An unknown pod is isolated by every policy of its
    /// namespace, with no exceptions.
    pub pod: Option<Arc<Pod>>,
    pub addresses: Vec<IpAddr>,
    pub port: Option<PodPort>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyPlan {
    /// The script for `nft`. It can be applied regardless of which rules the kernel currently has.
    pub text: String,
    /// The rejected policies by `namespace/name`. They isolate their pods and allow nothing.
    pub rejected: BTreeMap<String, PolicyError>,
}

/// Why a policy is rejected. It then isolates its pods and allows no traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("it has an invalid {0}")]
    Invalid(&'static str),
    #[error("its rules need more than the {0} entries that are available to it")]
    TooLarge(usize),
    #[error("its selectors need more than the {0} comparisons that are available to it")]
    TooSlow(usize),
}

/// Generates the rules that enforce the policies on this node.
pub fn plan(input: &PolicyInput) -> PolicyPlan {
    let mut plan = PolicyPlan::default();
    if !input.has_policies() {
        plan.text
            .extend(input.families.iter().map(|family| removal(family.header())));
        if input.has_built_in_network {
            plan.text.push_str(&removal(routed::BOTH_FAMILIES));
        }
        return plan;
    }
    let mut local = input.local.clone();
    let mut taken = BTreeSet::new();
    for pod in &mut local {
        let has_table = |address: IpAddr| input.families.iter().any(|family| family.has(address));
        pod.addresses
            .retain(|address| has_table(*address) && taken.insert(*address));
    }
    let selection = selection::Selection::new(&input.policies, &local);
    for family in &input.families {
        table::write(&mut plan, input, &selection, *family);
    }
    if input.has_built_in_network {
        plan.text.push_str(&routed::table(&local));
    }
    plan.text.push_str(&bridge::table(&selection));
    plan
}

fn removal(family: &str) -> String {
    format!("add table {family} {TABLE}\ndelete table {family} {TABLE}\n")
}

/// Replaces all rules but keeps the chains. If the table were replaced, a packet could pass the new hook just
/// before the commit and the old hook just after it, and meet no rule in either. Chains are numbered, so
/// unused ones don't pile up.
fn replacement(family: &str, chains: &str) -> String {
    format!(
        "add table {family} {TABLE}\nflush table {family} {TABLE}\ntable {family} {TABLE} {{\n{chains}}}\n"
    )
}

/// Generates rules that look up a packet's `field` in a verdict map. While nftables commits a
/// change, the old rule can still run with an empty map. A second rule drops the packets that
/// would escape their policy in that moment.
fn dispatch(field: &str, verdicts: &BTreeMap<String, String>) -> String {
    if verdicts.is_empty() {
        return String::new();
    }
    let keys: Vec<&str> = verdicts.keys().map(String::as_str).collect();
    let pairs: Vec<String> = verdicts
        .iter()
        .map(|(key, verdict)| format!("{key} : {verdict}"))
        .collect();
    format!(
        "{field} vmap {{ {} }}\n{field} {{ {} }} drop\n",
        pairs.join(", "),
        keys.join(", ")
    )
}
