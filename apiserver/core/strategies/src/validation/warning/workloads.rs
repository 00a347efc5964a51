//! Warnings about pods and the kinds that create them (the strategies' `WarningsOnCreate` and
//! `WarningsOnUpdate`).

use apiserver_objects_core::field_error::FieldPath;
use apiserver_objects_core::pod::template_path;
use apiserver_objects_core::zero_values::same_as;
use apiserver_objects_core::{names, tree};
use jsontree::Value;
use kubeview::apps_v1::{StatefulSet, StatefulSetSpec};
use kubeview::batch_v1::JobSpec;
use kubeview::core_v1::PodTemplateSpec;
use kubeview::{Object, Read, View};

use super::{fractional_storage, pod};
use crate::validation::check::items;

/// Returns the warnings for a created or updated object.
/// As in upstream, workloads get warnings on update only if their generation changes, and pods never do.
pub(super) fn for_object(group: &str, plural: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut warnings: Vec<_> = name(group, plural, new)
        .filter(|_| old.is_none())
        .into_iter()
        .collect();
    let Some(at) = template_path(group, plural) else {
        if plural == "pods" && old.is_none() {
            warnings.extend(pod::for_pod(PodTemplateSpec::new(new), &FieldPath::default()));
        }
        return warnings;
    };
    let template = PodTemplateSpec::read(tree::at(new, at));
    let has_changed = old.is_none_or(|old| match plural {
        "daemonsets" => !same_as(template, tree::at(old, at)),
        _ => Object::new(new).metadata().generation() != Object::new(old).metadata().generation(),
    });
    if has_changed {
        if let ("batch", [spec @ .., _]) = (group, at) {
            warnings.extend(many_indexes(JobSpec::read(tree::at(new, spec)), spec));
        }
        // Upstream warns about the template that an update of a ReplicationController replaces.
        let template = match old {
            Some(old) if plural == "replicationcontrollers" => PodTemplateSpec::read(tree::at(old, at)),
            _ => template,
        };
        warnings.extend(pod::for_pod(template, &FieldPath::new(&at.join("."))));
    }
    if plural == "statefulsets" {
        warnings.extend(stateful_set(StatefulSet::new(new).spec(), old.is_some()));
    }
    warnings
}

fn many_indexes(spec: JobSpec<'_>, at: &[&str]) -> Option<String> {
    let is_large = spec.completions() > Some(100_000) && spec.parallelism() > Some(10_000);
    (is_large && spec.completion_mode() == Some("Indexed")).then(|| {
        format!(
            "{}: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, \
             Kubernetes might not be able to track completedIndexes when a big number of indexes fail",
            at.join(".")
        )
    })
}

fn stateful_set(spec: StatefulSetSpec<'_>, is_update: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    for (claim, path) in items(
        spec.volume_claim_templates(),
        &FieldPath::new("spec.volumeClaimTemplates"),
    ) {
        // These paths are upstream's.
        let path = if is_update { path.child("Spec") } else { path };
        warnings.extend(fractional_storage(claim.spec(), &path));
    }
    if let Some(..0) = spec.revision_history_limit() {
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
