//! The quality of service (QoS) class of a pod.

use quantity::Quantity;
use serde_json::Value;

use crate::tree;

/// Computes a pod's QoS class from its pod-level or container CPU and memory (`ComputePodQOS`).
pub(crate) fn qos_class(pod: &Value) -> &'static str {
    let (mut any, mut guaranteed) = (false, true);
    let mut visit = |resources: Option<&Value>| {
        for name in ["cpu", "memory"] {
            let amount = |side: &str| {
                resources
                    .and_then(|resources| tree::at(resources, &[side, name]))
                    .and_then(|value| Quantity::from_value(value).ok())
                    .filter(|quantity| !quantity.is_zero())
            };
            let (request, limit) = (amount("requests"), amount("limits"));
            any |= request.is_some() || limit.is_some();
            guaranteed &= limit.is_some() && (request.is_none() || request == limit);
        }
    };
    let of_pod = tree::at(pod, &["spec", "resources"]).filter(|value| !tree::is_empty(value));
    if of_pod.is_some() {
        visit(of_pod);
    } else {
        for list in ["initContainers", "containers"] {
            for container in tree::list(pod, &["spec", list]) {
                visit(tree::at(container, &["resources"]));
            }
        }
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}
