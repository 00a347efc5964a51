//! Builds a claim's `AllocationResult` from the devices that the search chose.

use super::requests::{Alternative, PendingClaim, base};
use super::search::Chosen;
use super::shares;
use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceRequestAllocationResult,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeSet;

/// The caller adds the allocation's timestamp.
pub(super) fn result(pending: &PendingClaim<'_>, chosen: &[Chosen<'_>], node: &str) -> AllocationResult {
    let uid = pending.claim.metadata.uid.as_deref().unwrap_or_default();
    let results = chosen.iter().map(|chosen| device_result(uid, chosen));
    AllocationResult {
        allocation_timestamp: None,
        devices: Some(DeviceAllocationResult {
            config: Some(configurations(pending, chosen)).filter(|all| !all.is_empty()),
            results: Some(results.collect()),
        }),
        node_selector: node_selector(chosen, node),
    }
}

fn device_result(claim_uid: &str, chosen: &Chosen<'_>) -> DeviceRequestAllocationResult {
    let (alternative, candidate) = (chosen.alternative, &chosen.candidate);
    let mut result = DeviceRequestAllocationResult {
        request: alternative.name.clone(),
        driver: candidate.pool.driver.clone(),
        pool: candidate.pool.pool.clone(),
        device: candidate.device.name.clone(),
        admin_access: alternative.admin.then_some(true),
        tolerations: Some(alternative.tolerations.to_vec()).filter(|all| !all.is_empty()),
        binding_conditions: candidate.device.binding_conditions.clone(),
        binding_failure_conditions: candidate.device.binding_failure_conditions.clone(),
        ..DeviceRequestAllocationResult::default()
    };
    if shares::is_shared(candidate, alternative) {
        result.share_id = Some(shares::share_id(claim_uid, &alternative.name, candidate));
        let consumed = shares::consumption(candidate, alternative).filter(|all| !all.is_empty());
        result.consumed_capacity = consumed.map(|all| {
            all.into_iter()
                .map(|(name, amount)| (name, Quantity(amount.to_stable_string())))
                .collect()
        });
    }
    result
}

/// Collects the device configuration: first that of each class, then the claim's entries for the
/// chosen requests.
fn configurations(pending: &PendingClaim<'_>, chosen: &[Chosen<'_>]) -> Vec<DeviceAllocationConfiguration> {
    let mut alternatives: Vec<&Alternative<'_>> = Vec::new();
    for chosen in chosen {
        if alternatives
            .iter()
            .all(|alternative| alternative.name != chosen.alternative.name)
        {
            alternatives.push(chosen.alternative);
        }
    }
    let mut all = Vec::new();
    for (index, alternative) in alternatives.iter().enumerate() {
        let name = &alternative.class.metadata.name;
        let is_same = |other: &&&Alternative<'_>| other.class.metadata.name == *name;
        if alternatives[..index].iter().any(|other| is_same(&other)) {
            continue;
        }
        let requests = alternatives
            .iter()
            .filter(is_same)
            .map(|alternative| alternative.name.clone());
        let requests: Vec<String> = requests.collect();
        let class_configs = alternative.class.spec.config.iter().flatten();
        all.extend(class_configs.map(|config| DeviceAllocationConfiguration {
            source: "FromClass".to_owned(),
            requests: Some(requests.clone()),
            opaque: config.opaque.clone(),
        }));
    }
    let devices = pending.claim.spec.devices.as_ref();
    let claim_configs = devices
        .and_then(|devices| devices.config.as_ref())
        .into_iter()
        .flatten();
    let claim_configs = claim_configs.filter(|config| {
        let requests = config.requests.as_deref().unwrap_or_default();
        let concerns = |alternative: &&Alternative<'_>| {
            let mut requests = requests.iter();
            requests.any(|request| *request == alternative.name || request == base(&alternative.name))
        };
        requests.is_empty() || alternatives.iter().any(concerns)
    });
    all.extend(claim_configs.map(|config| DeviceAllocationConfiguration {
        source: "FromClaim".to_owned(),
        requests: config.requests.clone(),
        opaque: config.opaque.clone(),
    }));
    all
}

/// Selects the nodes that can access all chosen devices; `None` if every node can.
/// Source: `createNodeSelector` (1.36).
fn node_selector(chosen: &[Chosen<'_>], node: &str) -> Option<NodeSelector> {
    let mut term = NodeSelectorTerm::default();
    for chosen in chosen {
        let slice = &chosen.candidate.slice.object.spec;
        let device = chosen.candidate.device;
        let (name, selector) = if slice.per_device_node_selection == Some(true) {
            (&device.node_name, &device.node_selector)
        } else {
            (&slice.node_name, &slice.node_selector)
        };
        if name.is_some() || device.binds_to_node == Some(true) {
            let only = NodeSelectorRequirement {
                key: "metadata.name".to_owned(),
                operator: "In".to_owned(),
                values: Some(vec![node.to_owned()]),
            };
            term = NodeSelectorTerm {
                match_expressions: None,
                match_fields: Some(vec![only]),
            };
            break;
        }
        let terms = selector.iter().flat_map(|selector| &selector.node_selector_terms);
        for other in terms {
            add(&mut term.match_fields, other.match_fields.as_deref());
            add(&mut term.match_expressions, other.match_expressions.as_deref());
        }
    }
    let restricts = term.match_fields.is_some() || term.match_expressions.is_some();
    restricts.then(|| NodeSelector {
        node_selector_terms: vec![term],
    })
}

fn add(into: &mut Option<Vec<NodeSelectorRequirement>>, from: Option<&[NodeSelectorRequirement]>) {
    for requirement in from.unwrap_or_default() {
        let all = into.get_or_insert_default();
        let values = |of: &NodeSelectorRequirement| -> BTreeSet<String> {
            of.values.iter().flatten().cloned().collect()
        };
        let is_same = |other: &NodeSelectorRequirement| {
            other.key == requirement.key
                && other.operator == requirement.operator
                && values(other) == values(requirement)
        };
        if !all.iter().any(is_same) {
            all.push(requirement.clone());
        }
    }
}
