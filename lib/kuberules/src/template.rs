//! Equality of pod templates, which decides whether a workload rolls out.
//! Source: `deployment/util.EqualIgnoreHash`.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::Value;

/// The label that the Deployment controller adds to a template. It is ignored when templates are compared.
pub const POD_TEMPLATE_HASH: &str = "pod-template-hash";

/// The fields that hold a label selector. An empty selector selects everything, so it differs
/// from an absent one.
const SELECTORS: [&str; 3] = ["labelSelector", "namespaceSelector", "selector"];

/// Normalizes a template, so that equivalent templates compare as equal.
/// The hash label and empty fields are removed, but empty selectors are kept.
pub fn canonical(template: &PodTemplateSpec) -> Value {
    pruned(template, &SELECTORS)
}

/// Returns the bytes that a template's hash is computed from. The names of stored objects contain the hash,
/// so this encoding must never change. The encoding omits even empty selectors, so different templates can
/// have the same bytes.
pub fn hash_input(template: &PodTemplateSpec) -> Vec<u8> {
    pruned(template, &[]).to_string().into_bytes()
}

fn pruned(template: &PodTemplateSpec, keep: &[&str]) -> Value {
    let mut value = serde_json::to_value(template).expect("API types have string keys only");
    if let Some(Value::Object(labels)) = value.pointer_mut("/metadata/labels") {
        labels.retain(|key, _| key != POD_TEMPLATE_HASH);
    }
    prune(&mut value, keep);
    value
}

/// Removes nulls, empty lists and empty maps, except for the fields in `keep`.
fn prune(value: &mut Value, keep: &[&str]) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            prune(value, keep);
            match value {
                Value::Null => false,
                Value::Array(items) => !items.is_empty(),
                Value::Object(fields) => !fields.is_empty() || keep.contains(&name.as_str()),
                _ => true,
            }
        }),
        Value::Array(items) => items.iter_mut().for_each(|item| prune(item, keep)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::{canonical, hash_input};
    use crate::decode;
    use k8s_openapi::api::core::v1::PodTemplateSpec;
    use serde_json::{Value, json};

    #[test]
    fn the_hash_label_and_empty_fields_make_no_difference() {
        let plain = decode(json!({"spec": {"containers": [{"name": "c"}]}}));
        let hashed = decode(json!({"metadata": {"labels": {"pod-template-hash": "x"}},
            "spec": {"containers": [{"name": "c", "resources": {}}], "volumes": []}}));
        let other = decode(json!({"spec": {"containers": [{"name": "d"}]}}));
        assert_eq!(canonical(&plain), canonical(&hashed));
        assert_ne!(canonical(&plain), canonical(&other));
        assert_eq!(hash_input(&hashed), br#"{"spec":{"containers":[{"name":"c"}]}}"#);
    }

    #[test]
    fn an_empty_selector_differs_from_an_absent_one_but_keeps_the_hash() {
        for field in ["labelSelector", "namespaceSelector"] {
            let template = |selector: Value| -> PodTemplateSpec {
                let terms = json!([{"topologyKey": "zone", field: selector}]);
                let rules = json!({"requiredDuringSchedulingIgnoredDuringExecution": terms});
                decode(json!({"spec": {"affinity": {"podAntiAffinity": rules}}}))
            };
            let absent = template(Value::Null);
            let empty = template(json!({}));
            assert_ne!(canonical(&absent), canonical(&empty));
            assert_eq!(
                canonical(&empty),
                canonical(&template(json!({"matchLabels": {}})))
            );
            assert_eq!(hash_input(&absent), hash_input(&empty));
        }
    }
}
