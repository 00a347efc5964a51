//! Matches tolerations against the taints of nodes and devices. Source: `Toleration.ToleratesTaint`, in
//! `api/core/v1` and `dynamic-resource-allocation/resourceclaim`. The operators `Gt` and `Lt` are alpha, and
//! tolerate nothing.

use k8s_openapi::api::core::v1::{Taint, Toleration};
use k8s_openapi::api::resource::v1::{DeviceTaint, DeviceToleration};

/// Whether the toleration matches the node's taint.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    covers(&toleration.key, &taint.key)
        && covers(&toleration.effect, &taint.effect)
        && accepts(&toleration.operator, &toleration.value, &taint.value)
}

/// Whether the toleration matches the device's taint.
pub fn tolerates_device(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    covers(&toleration.key, &taint.key)
        && covers(&toleration.effect, &taint.effect)
        && accepts(&toleration.operator, &toleration.value, &taint.value)
}

/// Whether a toleration's key or effect matches the taint's. An empty one matches any value.
fn covers(tolerated: &Option<String>, of_taint: &str) -> bool {
    text(tolerated).is_empty() || text(tolerated) == of_taint
}

fn accepts(operator: &Option<String>, tolerated: &Option<String>, of_taint: &Option<String>) -> bool {
    match text(operator) {
        "" | "Equal" => text(tolerated) == text(of_taint),
        "Exists" => true,
        _ => false,
    }
}

fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{tolerates, tolerates_device};
    use crate::decode;
    use serde_json::json;

    #[test]
    fn key_effect_and_value_must_all_match() {
        let taint = json!({"key": "k", "value": "5", "effect": "NoSchedule"});
        for (toleration, expected) in [
            (json!({"operator": "Exists"}), true),
            (json!({"key": "k", "operator": "Exists"}), true),
            (json!({"key": "other", "operator": "Exists"}), false),
            (
                json!({"key": "k", "operator": "Exists", "effect": "NoExecute"}),
                false,
            ),
            (json!({"key": "k", "value": "5"}), true),
            (
                json!({"key": "k", "operator": "Equal", "value": "5", "effect": "NoSchedule"}),
                true,
            ),
            (json!({"key": "k", "value": "6"}), false),
            (json!({"key": "k"}), false),
            (json!({"value": "5"}), true),
            (json!({"key": "k", "operator": "Gt", "value": "1"}), false),
        ] {
            let on_node = tolerates(&decode(toleration.clone()), &decode(taint.clone()));
            let on_device = tolerates_device(&decode(toleration.clone()), &decode(taint.clone()));
            assert_eq!((on_node, on_device), (expected, expected), "{toleration}");
        }
    }
}
