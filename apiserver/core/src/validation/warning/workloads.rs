//! Warnings about pods and the kinds that create them (the strategies' `WarningsOnCreate` and `WarningsOnUpdate`).

use kubeview::View;
use kubeview::apps_v1::StatefulSet;
use kubeview::core_v1::PodTemplateSpec;
use serde_json::Value;

use super::pod;
use crate::field_error::FieldPath;
use crate::pod::template_path;
use crate::{names, tree};

/// Returns the warnings for a created or updated object. As in upstream, workloads get warnings on update only if their
/// template changes, and pods never do.
pub(super) fn for_object(group: &str, plural: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::from_iter(name(group, plural, new).filter(|_| old.is_none()));
    let Some(at) = template_path(group, plural) else {
        if plural == "pods" && old.is_none() {
            warnings.extend(pod::for_pod(PodTemplateSpec::new(new), &FieldPath::default()));
        }
        return warnings;
    };
    if let Some(template) = tree::at(new, at)
        && !old.is_some_and(|old| tree::same(Some(template), tree::at(old, at)))
    {
        let path = FieldPath::new(&at.join("."));
        warnings.extend(pod::for_pod(PodTemplateSpec::new(template), &path));
    }
    if plural == "statefulsets" && matches!(StatefulSet::new(new).spec().revision_history_limit(), Some(..0))
    {
        let why = "a negative value retains all historical revisions; a value >= 0 is recommended";
        warnings.push(format!("spec.revisionHistoryLimit: {why}"));
    }
    warnings
}

/// Warns if a name that ends up in pod host names isn't a DNS label.
fn name(group: &str, plural: &str, object: &Value) -> Option<String> {
    let used = match (group, plural) {
        ("", "pods") => "the Pod's hostname",
        ("apps", "deployments" | "replicasets")
        | ("batch", "jobs" | "cronjobs")
        | ("", "replicationcontrollers") => "Pod names and hostnames",
        _ => return None,
    };
    let why = names::dns1123_label(tree::name(object), false);
    (!why.is_empty()).then(|| {
        let why = why.join(" ");
        format!(
            "metadata.name: this is used in {used}, which can result in surprising behavior; a DNS label is recommended: \
             [{why}]"
        )
    })
}
