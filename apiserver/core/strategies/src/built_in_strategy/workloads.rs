//! The strategy hooks of pods, and of the kinds that create, scale and protect them.

mod disabled_fields;
mod file_keys;
mod pod;

use apiserver_objects_core::conversion::autoscaler::{SPEC_ANNOTATIONS, STATUS_ANNOTATIONS};
use apiserver_objects_core::zero_values::same_as;
use apiserver_objects_core::{names, tree};
use jsontree::Value;
use kuberules::well_known::SCHEDULE_CHANGED;
use kubeview::apps_v1::DaemonSet;
use kubeview::batch_v1::{CronJob, Job};
use kubeview::meta_v1::{LabelSelector, ObjectMeta};
use kubeview::{Object, View};

use super::hooks::{ALL_METADATA, Hooks, MetadataFields, Resource, keep_all_but_status};

pub(super) use pod::set_condition_times;

pub(super) struct Workloads;

impl Hooks for Workloads {
    fn has_status(&self, (_, plural): Resource<'_>) -> bool {
        !matches!(plural, "podtemplates" | "controllerrevisions")
    }

    fn counts_generation(&self, (_, plural): Resource<'_>) -> bool {
        !matches!(plural, "controllerrevisions" | "horizontalpodautoscalers")
    }

    fn prepare_create(&self, resource: Resource<'_>, object: &mut Value) {
        disabled_fields::remove(resource, object, None);
        match resource.1 {
            "pods" => pod::create(object),
            "jobs" => {
                let template = Job::new(object).spec().template();
                let had_labels = !template.metadata().labels().is_empty();
                generate_selector(object);
                // Upstream validates the inherited labels only if the request had some.
                if had_labels || names::label_value(tree::name(object)).is_empty() {
                    inherit_labels(object);
                }
            }
            "daemonsets" => set_template_generation(object, template_generation(object)),
            "horizontalpodautoscalers" => keep_annotations(object, &Value::Null, STATUS_ANNOTATIONS),
            _ => {}
        }
    }

    fn prepare_update(&self, resource: Resource<'_>, new: &mut Value, old: &Value) {
        disabled_fields::remove(resource, new, Some(old));
        file_keys::keep_spelling(resource, new, old);
        match resource.1 {
            "jobs" => inherit_labels(new),
            "horizontalpodautoscalers" => keep_annotations(new, old, STATUS_ANNOTATIONS),
            "daemonsets" => {
                let [now, before] = [&*new, old].map(|set| DaemonSet::new(set).spec().template());
                let added = i64::from(!same_as(now, before.raw()));
                set_template_generation(new, template_generation(old).saturating_add(added));
            }
            _ => {}
        }
    }

    fn prepare_subresource(&self, resource: Resource<'_>, subresource: &str, new: &mut Value, old: &Value) {
        match (resource.1, subresource) {
            ("pods", _) => {
                pod::update_subresource(subresource, new, old);
                disabled_fields::remove(resource, new, Some(old));
                if subresource == "ephemeralcontainers" {
                    file_keys::keep_spelling(resource, new, old);
                }
            }
            ("daemonsets", "status") => {
                keep_all_but_status(new, old);
                set_template_generation(new, template_generation(old));
            }
            ("horizontalpodautoscalers", "status") => {
                keep_all_but_status(new, old);
                keep_annotations(new, old, SPEC_ANNOTATIONS);
            }
            (_, "status") => keep_all_but_status(new, old),
            _ => {}
        }
    }

    fn kept_metadata(&self, (_, plural): Resource<'_>, subresource: &str) -> MetadataFields {
        match (plural, subresource) {
            ("pods", "status") => &[ObjectMeta::OWNER_REFERENCES, ObjectMeta::DELETION_TIMESTAMP],
            ("pods", "ephemeralcontainers" | "resize") => ALL_METADATA,
            ("deployments", "status") => &[ObjectMeta::LABELS],
            _ => &[],
        }
    }

    fn validate_name(&self, (_, plural): Resource<'_>, name: &str, prefix: bool) -> Vec<String> {
        match plural {
            // A StatefulSet's name must be a DNS label, because it is the prefix of its pods' host names.
            "statefulsets" => names::dns1123_label(name, prefix),
            "poddisruptionbudgets" => names::path_segment(name, prefix),
            _ => names::dns1123_subdomain(name, prefix),
        }
    }
}

/// Records when a CronJob's schedule changes, so that the controller doesn't apply the new one to the past.
/// The record survives a writer that doesn't know it. One that empties it asks for the missed run.
pub(super) fn note_schedule_change(new: &mut Value, old: &Value, now: &str) {
    let [after, before] = [&*new, old].map(|cron| CronJob::new(cron).spec());
    let changed = match (after.schedule(), after.time_zone()) == (before.schedule(), before.time_zone()) {
        true if tree::annotation(new, SCHEDULE_CHANGED) == Some("") => None,
        true => tree::annotation(old, SCHEDULE_CHANGED),
        false => Some(now),
    };
    if let Some(time) = changed.filter(|time| tree::annotation(new, SCHEDULE_CHANGED) != Some(time)) {
        tree::set(new, &["metadata", "annotations", SCHEDULE_CHANGED], time);
    }
}

/// Generates a Job's selector and pod labels from its UID (`generateSelector` in `job/strategy.go`).
/// Validation rejects other values that the request has for them.
fn generate_selector(job: &mut Value) {
    const UID_LABEL: &str = "batch.kubernetes.io/controller-uid";
    let uid = Value::from(tree::uid(job));
    let name = Value::from(tree::name(job));
    let mut job = Job::edit(job);
    let mut spec = job.spec();
    if spec.view().manual_selector() == Some(true) {
        return;
    }
    for (key, value) in [
        (UID_LABEL, &uid),
        ("controller-uid", &uid),
        ("batch.kubernetes.io/job-name", &name),
        ("job-name", &name),
    ] {
        spec.template()
            .metadata()
            .map_mut(ObjectMeta::LABELS)
            .entry(key)
            .or_insert_with(|| value.clone());
    }
    spec.selector()
        .map_mut(LabelSelector::MATCH_LABELS)
        .entry(UID_LABEL)
        .or_insert(uid);
}

/// Gives a Job without labels those of its pods. This is a default, but it includes the generated labels.
fn inherit_labels(job: &mut Value) {
    let given = Job::new(job);
    let labels = given.spec().template().metadata().labels().raw();
    if let Some(labels) = labels.filter(|_| given.metadata().labels().is_empty()).cloned() {
        Job::edit(job).metadata().labels().set(labels);
    }
}

/// Restores the annotations that stand for fields of an autoscaler which the request may not change.
fn keep_annotations(new: &mut Value, old: &Value, keys: [&str; 2]) {
    for key in keys {
        tree::restore(new, old, &["metadata", "annotations", key]);
    }
    if Object::new(new).metadata().annotations().is_empty() {
        Object::edit(new).metadata().remove(ObjectMeta::ANNOTATIONS);
    }
}

/// The annotation that counts the changes of a DaemonSet's pod template (`daemonset/strategy.go`).
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

fn template_generation(set: &Value) -> i64 {
    let number = tree::annotation(set, TEMPLATE_GENERATION).and_then(|text| text.parse().ok());
    number.unwrap_or(1).max(1)
}

fn set_template_generation(set: &mut Value, generation: i64) {
    let text = generation.to_string().into();
    Object::edit(set)
        .metadata()
        .map_mut(ObjectMeta::ANNOTATIONS)
        .insert(TEMPLATE_GENERATION.to_owned(), text);
}

#[cfg(test)]
mod tests;
