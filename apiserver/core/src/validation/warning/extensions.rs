//! Warnings about CRDs, APIServices, webhook configurations and admission policies.

use serde_json::Value;

pub(super) fn for_object(_group: &str, _plural: &str, _new: &Value, _old: Option<&Value>) -> Vec<String> {
    Vec::new()
}
