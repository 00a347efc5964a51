//! Resolves the peers of a NetworkPolicy rule to addresses of one family.

use super::budget::Meter;
use super::selection::namespace;
use super::{LocalPod, PolicyError, PolicyInput};
use crate::family::Family;
use crate::ranges::{Range, Ranges, range_of};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicyPeer};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kuberules::address::sloppy_cidr;
use kuberules::selector::selects;
use kuberules::status::is_terminal;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// A pod with its address.
pub(super) type Member<'a> = (IpAddr, &'a Pod);

/// The known pods that have an address of the family.
pub(super) struct Peers<'a> {
    pub family: Family,
    /// The addresses of the node's name servers.
    pub dns: Vec<IpAddr>,
    by_namespace: BTreeMap<&'a str, Vec<Member<'a>>>,
    namespaces: &'a [Arc<Namespace>],
}

impl<'a> Peers<'a> {
    pub fn new(input: &'a PolicyInput, local: &'a [LocalPod], family: Family) -> Self {
        let here: BTreeSet<&IpAddr> = local.iter().flat_map(|pod| &pod.addresses).collect();
        let remote = input.pods.iter().filter_map(|pod| {
            let node = pod.spec.as_ref()?.node_name.as_ref()?;
            let address = reported_address(pod, family)?;
            (*node != input.node_name && !here.contains(&address)).then_some((address, pod.as_ref()))
        });
        let mut by_namespace: BTreeMap<&str, Vec<Member<'_>>> = BTreeMap::new();
        for (address, pod) in local.iter().filter_map(|pod| member(pod, family)).chain(remote) {
            by_namespace
                .entry(namespace(&pod.metadata))
                .or_default()
                .push((address, pod));
        }
        Self {
            family,
            dns: input
                .dns
                .iter()
                .copied()
                .filter(|server| family.has(*server))
                .collect(),
            by_namespace,
            namespaces: &input.namespaces,
        }
    }

    /// The addresses that `peers` select in a policy of the namespace `policy_namespace`.
    pub fn addresses(
        &self,
        policy_namespace: &str,
        peers: &[NetworkPolicyPeer],
        meter: &mut Meter,
    ) -> Result<Ranges, PolicyError> {
        let mut ranges = BTreeSet::new();
        for peer in peers {
            if let Some(block) = &peer.ip_block {
                ranges.extend(self.block(block).ok_or(PolicyError::Invalid("ipBlock"))?);
            }
            let names: Vec<&str> = match (&peer.namespace_selector, &peer.pod_selector) {
                (None, None) => continue,
                (None, Some(_)) => vec![policy_namespace],
                (Some(selector), _) => {
                    meter.add_comparisons(self.namespaces.len().saturating_mul(terms(selector)))?;
                    let chosen = self
                        .namespaces
                        .iter()
                        .filter(|n| selects(selector, n.metadata.labels.as_ref()));
                    chosen.filter_map(|n| n.metadata.name.as_deref()).collect()
                }
            };
            let selector = peer.pod_selector.clone().unwrap_or_default();
            for members in names.into_iter().filter_map(|name| self.by_namespace.get(name)) {
                meter.add_comparisons(members.len().saturating_mul(terms(&selector)))?;
                let chosen = members
                    .iter()
                    .filter(|(_, pod)| selects(&selector, pod.metadata.labels.as_ref()));
                ranges.extend(chosen.map(|(address, _)| range_of(*address)));
            }
        }
        Ok(ranges.into_iter().collect())
    }

    /// The addresses in the `ipBlock`s among `peers`.
    pub fn blocks(&self, peers: &[NetworkPolicyPeer]) -> Result<Ranges, PolicyError> {
        let mut ranges = Vec::new();
        for block in peers.iter().filter_map(|peer| peer.ip_block.as_ref()) {
            ranges.extend(self.block(block).ok_or(PolicyError::Invalid("ipBlock"))?);
        }
        Ok(ranges.into_iter().collect())
    }

    pub fn labels_of(&self, namespace: &str) -> Option<&'a BTreeMap<String, String>> {
        let mut all = self.namespaces.iter().map(|known| &known.metadata);
        all.find(|meta| meta.name.as_deref() == Some(namespace))?
            .labels
            .as_ref()
    }

    /// Returns the pods whose address is in `addresses`, or all pods if it is `None`.
    pub fn at(&self, addresses: Option<&Ranges>, meter: &mut Meter) -> Result<Vec<Member<'a>>, PolicyError> {
        meter.add_comparisons(self.by_namespace.values().map(Vec::len).sum())?;
        let all = self.by_namespace.values().flatten().copied();
        Ok(all
            .filter(|(address, _)| addresses.is_none_or(|set| set.contains(*address)))
            .collect())
    }

    /// Returns the ranges of an `ipBlock` minus its exceptions.
    /// `None` if any part is invalid, because ignoring an exception would allow its traffic.
    fn block(&self, block: &IPBlock) -> Option<Vec<Range>> {
        let whole = sloppy_cidr(&block.cidr)?;
        let exceptions = block.except.iter().flatten().map(|text| {
            let net = sloppy_cidr(text)?;
            (net.addr().is_ipv4() == whole.addr().is_ipv4()).then(|| range_of(net))
        });
        let exceptions: Ranges = exceptions.collect::<Option<_>>()?;
        if !self.family.has(whole.addr()) {
            return Some(Vec::new());
        }
        Some(exceptions.gaps_in(range_of(whole)))
    }
}

pub(super) fn member(local: &LocalPod, family: Family) -> Option<Member<'_>> {
    let address = local.addresses.iter().find(|address| family.has(**address))?;
    Some((*address, local.pod.as_deref()?))
}

/// Returns the pod's IP from its status. Terminated and host-network pods have none of their own.
fn reported_address(pod: &Pod, family: Family) -> Option<IpAddr> {
    let status = pod.status.as_ref()?;
    let has_ended = is_terminal(status);
    if has_ended || pod.spec.as_ref()?.host_network == Some(true) {
        return None;
    }
    let listed = status.pod_ips.iter().flatten().map(|ip| &ip.ip);
    let mut addresses = status
        .pod_ip
        .iter()
        .chain(listed)
        .filter_map(|ip| ip.parse().ok());
    addresses.find(|address| family.has(*address))
}

/// Estimates the number of comparisons that a selector needs for one object.
pub(super) fn terms(selector: &LabelSelector) -> usize {
    let expressions = selector.match_expressions.iter().flatten();
    let values = expressions.map(|expression| expression.values.as_ref().map_or(0, Vec::len).max(1));
    let labels = selector.match_labels.as_ref().map_or(0, BTreeMap::len);
    values.fold(labels, usize::saturating_add).max(1)
}
