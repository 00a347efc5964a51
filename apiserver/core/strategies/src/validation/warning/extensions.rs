//! Warnings about CRDs, APIServices, webhook configurations and admission policies.

use apiserver_objects_core::field_error::quote;
use jsontree::Value;

use super::super::crd::unknown_formats;

pub(super) fn for_object(_group: &str, plural: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    if plural != "customresourcedefinitions" {
        return Vec::new();
    }
    let before = old.map(unknown_formats).unwrap_or_default();
    unknown_formats(new)
        .difference(&before)
        .map(|format| format!("unrecognized format {}", quote(format)))
        .collect()
}
