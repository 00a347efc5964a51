//! Topology aware routing: gives each zone a share of a Service's endpoints that matches its share of the
//! CPUs. Source: `staging/src/k8s.io/endpointslice/topologycache` (1.36).

use super::service_slices::ZONE;
use controllers_runtime::node_state;
use controllers_runtime::object::MetaView;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointHints, ForZone};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An endpoint may get this many times its even share of the traffic.
const MAX_LOAD: f64 = 1.2;

/// Why a Service gets no hints, so that all nodes use all of its endpoints.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoHints {
    #[error("Insufficient Node information: allocatable CPU or zone not specified on one or more nodes")]
    UnknownNodes,
    #[error("Insufficient number of endpoints ({endpoints} endpoints, {zones} zones)")]
    TooFew { endpoints: usize, zones: usize },
    #[error(
        "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold \
         ({endpoints} endpoints, {zones} zones)"
    )]
    Overload { endpoints: usize, zones: usize },
    #[error("One or more endpoints do not have a zone specified")]
    UnknownZone,
}

/// Whether the Service asks for topology aware routing. That takes precedence over `trafficDistribution`.
pub fn is_wanted(service: &Service) -> bool {
    let mode = service
        .metadata
        .annotation("service.kubernetes.io/topology-aware-hints");
    let mode = mode.or(service.metadata.annotation("service.kubernetes.io/topology-mode"));
    matches!(mode, Some("Auto" | "auto"))
}

/// The zone and the allocatable millicores of a ready worker. `None` for other nodes, which don't count.
pub fn capacity(node: &Node) -> Option<(&str, i64)> {
    let roles = [
        "node-role.kubernetes.io/control-plane",
        "node-role.kubernetes.io/master",
    ];
    if roles.iter().any(|role| node.metadata.label(role).is_some()) || !node_state::is_ready(node) {
        return None;
    }
    let cpu = node
        .status
        .as_ref()
        .and_then(|status| status.allocatable.as_ref()?.get("cpu"));
    Some((
        node.metadata.label(ZONE).unwrap_or_default(),
        cpu.map_or(0, |cpu| quantity::milli(&cpu.0)),
    ))
}

/// Each zone's fraction of all CPUs. It is empty if the zone or the CPUs of a node are unknown.
pub fn shares(nodes: &[Arc<Node>]) -> BTreeMap<String, f64> {
    let mut zones: BTreeMap<String, f64> = BTreeMap::new();
    for (zone, cpu) in nodes.iter().filter_map(|node| capacity(node)) {
        if zone.is_empty() || cpu <= 0 {
            return BTreeMap::new();
        }
        *zones.entry(zone.to_owned()).or_default() += cpu as f64;
    }
    let total: f64 = zones.values().sum();
    zones.into_iter().map(|(zone, cpu)| (zone, cpu / total)).collect()
}

/// Assigns each of the ready endpoints of one address type to a zone, if possible to its own.
///
/// # Errors
/// Fails without setting any hint if the endpoints can't be divided safely.
pub fn assign(shares: &BTreeMap<String, f64>, ready: Vec<&mut Endpoint>) -> Result<(), NoHints> {
    let endpoints = ready.len();
    let zones = shares.len();
    if zones < 2 {
        return Err(NoHints::UnknownNodes);
    }
    if endpoints < zones {
        return Err(NoHints::TooFew { endpoints, zones });
    }
    let even = |share: f64| share * endpoints as f64;
    let minimum = |share: f64| (even(share) * (1.0 / MAX_LOAD)).ceil();
    if shares.values().map(|share| minimum(*share)).sum::<f64>() > endpoints as f64 {
        return Err(NoHints::Overload { endpoints, zones });
    }
    // How many endpoints each zone has beyond those that it should get.
    let mut surplus: BTreeMap<&str, f64> = shares
        .iter()
        .map(|(zone, share)| (zone.as_str(), -even(*share).max(minimum(*share))))
        .collect();
    for endpoint in &ready {
        let zone = endpoint.zone.as_deref().filter(|zone| !zone.is_empty());
        if let Some(count) = surplus.get_mut(zone.ok_or(NoHints::UnknownZone)?) {
            *count += 1.0;
        }
    }
    let mut transfers = transfers(surplus);
    for endpoint in ready {
        let own = endpoint.zone.clone().unwrap_or_default();
        let other = transfers.get_mut(own.as_str()).and_then(Vec::pop);
        endpoint.hints = Some(EndpointHints {
            for_zones: Some(vec![ForZone {
                name: other.map_or(own, str::to_owned),
            }]),
            for_nodes: None,
        });
    }
    Ok(())
}

/// For each zone with a surplus, the zones to which it gives an endpoint.
fn transfers(mut surplus: BTreeMap<&str, f64>) -> BTreeMap<&str, Vec<&str>> {
    let mut transfers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    loop {
        let all = || surplus.iter().map(|(zone, count)| (*zone, *count));
        let most = all().max_by(|a, b| a.1.total_cmp(&b.1));
        let least = all().min_by(|a, b| a.1.total_cmp(&b.1));
        let Some(((giver, spare), (taker, lack))) = most.zip(least) else {
            return transfers;
        };
        if spare.min(-lack) < 0.5 || spare.max(-lack) < 1.0 {
            return transfers;
        }
        transfers.entry(giver).or_default().push(taker);
        surplus.extend([(giver, spare - 1.0), (taker, lack + 1.0)]);
    }
}

#[cfg(test)]
mod tests {
    use super::{NoHints, assign, shares};
    use controllers_runtime::testing::object;
    use k8s_openapi::api::discovery::v1::Endpoint;
    use serde_json::json;

    /// The zones for which endpoints are meant. Each letter is the zone of one node or endpoint.
    fn hints(nodes: &str, endpoints: &str) -> Result<String, NoHints> {
        let node = |zone| {
            object(
                json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}},
                "status": {"allocatable": {"cpu": "2"}, "conditions": [{"type": "Ready", "status": "True"}]}}),
            )
        };
        let endpoint = |zone: char| Endpoint {
            zone: Some(zone.into()),
            ..Endpoint::default()
        };
        let mut all: Vec<Endpoint> = endpoints.chars().map(endpoint).collect();
        assign(
            &shares(&nodes.chars().map(node).collect::<Vec<_>>()),
            all.iter_mut().collect(),
        )?;
        let zones = all
            .into_iter()
            .flat_map(|endpoint| endpoint.hints.unwrap().for_zones.unwrap());
        Ok(zones.map(|zone| zone.name).collect())
    }

    #[test]
    fn zones_get_endpoints_in_proportion_to_their_cpus_or_none_has_hints() {
        assert_eq!(hints("ab", "abab").unwrap(), "abab");
        assert_eq!(hints("ab", "aaaa").unwrap(), "bbaa");
        assert_eq!(hints("aab", "abb").unwrap(), "aab");
        assert_eq!(hints("a", "aa"), Err(NoHints::UnknownNodes));
        std::assert_matches!(hints("abc", "ab"), Err(NoHints::TooFew { .. }));
        std::assert_matches!(hints("ab", "aab"), Err(NoHints::Overload { .. }));
    }
}
