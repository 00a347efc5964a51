//! Compares a pod's requests with what other pods leave of a node.

use crate::container::saturating_sum;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kuberules::resources::{self, Amounts, Options};
use std::collections::BTreeMap;
use std::sync::Arc;

/// These are checked before all other resources, in this order.
const FIRST: [&str; 4] = ["pods", "cpu", "memory", "ephemeral-storage"];

/// A resource of which the node has too little for a pod. CPU is counted in millicores.
#[derive(Debug, thiserror::Error)]
#[error("Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}")]
pub(super) struct Shortage {
    pub name: String,
    pub wanted: i64,
    pub used: i64,
    pub capacity: i64,
}

pub(super) fn shortages(
    pod: &Pod,
    others: &[Arc<Pod>],
    allocatable: &BTreeMap<String, Quantity>,
) -> Vec<Shortage> {
    let own = requests(pod);
    let allocatable = resources::parse(Some(allocatable));
    let others: Vec<Amounts> = others.iter().map(|other| requests(other)).collect();
    let further = own
        .keys()
        .map(String::as_str)
        .filter(|name| !FIRST.contains(name));
    let mut shortages = Vec::new();
    for name in FIRST.into_iter().chain(further) {
        let is_counted = allocatable.contains_key(name) || resources::is_huge_page(name);
        let wanted = amount(&own, name);
        let capacity = amount(&allocatable, name);
        let used = saturating_sum(others.iter().map(|other| amount(other, name)));
        if is_counted && wanted > 0 && used.saturating_add(wanted) > capacity {
            shortages.push(Shortage {
                name: name.to_owned(),
                wanted,
                used,
                capacity,
            });
        }
    }
    shortages
}

/// Returns the pod's total request of a resource, with its overhead. CPU is counted in millicores.
pub(super) fn request(pod: &Pod, resource: &str) -> i64 {
    amount(&requests(pod), resource)
}

fn requests(pod: &Pod) -> Amounts {
    let mut all = resources::requests(pod, Options::default());
    all.insert("pods".to_owned(), quantity::Quantity::from_int(1));
    // A ResourceClaim provides these extended resources, and not the node.
    let claim = pod
        .status
        .as_ref()
        .and_then(|status| status.extended_resource_claim_status.as_ref());
    for mapping in claim.iter().flat_map(|claim| &claim.request_mappings) {
        all.remove(&mapping.resource_name);
    }
    all
}

fn amount(amounts: &Amounts, resource: &str) -> i64 {
    amounts.get(resource).map_or(0, |amount| match resource {
        "cpu" => amount.milli_value(),
        _ => amount.value(),
    })
}
