//! Which claims a StatefulSet uses. Its controller replaces a missing one with an empty one at once.

use super::case::{Case, Extent};
use super::manifest::built_in_kind;
use crate::subject::{items, text};
use serde_json::Value;
use std::ops::Range;

/// The claims of further pods aren't looked for.
const MAX_PODS: usize = 10_000;

pub fn ordinals(set: &Value) -> Range<i64> {
    let start = set["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
    start..start + set["spec"]["replicas"].as_i64().unwrap_or(1)
}

/// Names the claims of the pods that return with a StatefulSet's earlier state.
pub fn returning_claims(case: &Case) -> Vec<String> {
    let Some(set) = case
        .earlier
        .as_ref()
        .filter(|set| built_in_kind(set) == "StatefulSet")
    else {
        return Vec::new();
    };
    let stayed = match (&case.extent, &case.present) {
        (Extent::Fields(_), None) => return Vec::new(),
        (Extent::Fields(after), _) => ordinals(after),
        (_, Some(present)) if case.deleted().is_none() => ordinals(present),
        _ => 0..0,
    };
    let mut names = Vec::new();
    for ordinal in ordinals(set)
        .take(MAX_PODS)
        .filter(|ordinal| !stayed.contains(ordinal))
    {
        for template in items(&set["spec"]["volumeClaimTemplates"]) {
            names.push(format!(
                "{}-{}-{ordinal}",
                text(&template["metadata"]["name"]),
                case.name
            ));
        }
    }
    names
}
