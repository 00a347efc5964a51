//! The labels and annotations that upstream's field manager sees in a written object, where they differ from
//! ours at that step of a write.

use jsontree::Value;
use kubeview::batch_v1::Job;
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Object, View};

/// The length of the random part of a generated name.
const GENERATED: usize = 5;

/// Adjusts `object`, a copy of the built-in object `whole` that is only used to find the changed fields.
pub(super) fn adjust(object: &mut Value, whole: &Value, is_new: bool) {
    let given = Object::new(whole);
    match given.kind() {
        // The conversion always writes this annotation (`pkg/apis/apps/v1/conversion.go`).
        "DaemonSet" => {
            Object::edit(object)
                .metadata()
                .map_mut(ObjectMeta::ANNOTATIONS)
                .entry("deprecated.daemonset.template.generation")
                .or_insert_with(|| "0".into());
        }
        // The labels are a default (`pkg/apis/batch/v1/defaults.go`).
        "Job" if given.metadata().labels().is_empty() => {
            let labels = Job::new(whole).spec().template().metadata().labels().raw();
            if let Some(labels) = labels.cloned() {
                Object::edit(object).metadata().labels().set(labels);
            }
        }
        // Defaulting sets the label before a name is generated (`pkg/apis/core/v1/defaults.go`).
        "Namespace" if is_new && has_generated_name(given.metadata()) => {
            apiserver_objects_core::tree::remove(
                object,
                &["metadata", "labels", "kubernetes.io/metadata.name"],
            );
            if Object::new(object).metadata().labels().is_empty() {
                Object::edit(object).metadata().remove(ObjectMeta::LABELS);
            }
        }
        _ => {}
    }
}

fn has_generated_name(metadata: ObjectMeta<'_>) -> bool {
    let prefix = metadata.generate_name();
    let suffix = metadata.name().strip_prefix(prefix);
    !prefix.is_empty() && suffix.is_some_and(|suffix| suffix.len() == GENERATED)
}
