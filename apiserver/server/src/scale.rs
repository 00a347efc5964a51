//! Converts between a workload and its `autoscaling/v1` Scale.

use apiserver_core::label_selector::LabelSelector;
use apiserver_core::{ApiError, FieldError, FieldPath, Resource, tree};
use jsontree::{Value, json};
use kubeview::apps_v1::ReplicaSet;
use kubeview::autoscaling_v1::Scale;
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Object, View};

/// Builds the `Scale` of a workload.
pub(crate) fn scale_of(object: &Value, resource: &Resource) -> Value {
    // All built-in workloads have these fields of a ReplicaSet.
    let workload = ReplicaSet::new(object);
    let mut scale = json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": {}, "spec": {}});
    let mut edit = Scale::edit(&mut scale);
    for field in [
        ObjectMeta::NAME,
        ObjectMeta::NAMESPACE,
        ObjectMeta::UID,
        ObjectMeta::RESOURCE_VERSION,
        ObjectMeta::CREATION_TIMESTAMP,
    ] {
        edit.metadata().copy_from(workload.metadata(), field);
    }
    let paths = resource.defined_by.as_ref().and_then(|version| version.scale());
    // A ReplicationController's selector is a plain map, a custom resource's is a string, and all others are
    // label selectors.
    let labels = workload.spec().selector();
    let is_label_selector =
        labels.match_labels().raw().is_some() || labels.match_expressions().raw().is_some();
    let selector = match labels.raw() {
        _ if paths.is_some() => paths.map_or("", |paths| paths.selector(object)).to_owned(),
        None => String::new(),
        Some(selector) if is_label_selector => LabelSelector::from_object(Some(selector)).to_string(),
        Some(selector) => LabelSelector::from_map(selector).to_string(),
    };
    let (wanted, present) = match paths {
        Some(paths) => (paths.spec_replicas(object), paths.status_replicas(object)),
        None => (workload.spec().replicas(), workload.status().replicas()),
    };
    edit.status().replicas().set(present);
    if !selector.is_empty() {
        edit.status().selector().set(selector);
    }
    if let Some(replicas) = wanted.filter(|replicas| *replicas != 0) {
        edit.spec().replicas().set(replicas);
    }
    scale
}

/// Returns the workload with the replica count of `scale`.
///
/// # Errors
/// When the `Scale` is invalid or belongs to another object.
pub(crate) fn scaled(
    current: &Value,
    scale: &Value,
    name: &str,
    resource: &Resource,
) -> Result<Value, ApiError> {
    let given = tree::name(scale);
    if !given.is_empty() && given != name {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({given}) does not match the name on the URL ({name})"
        )));
    }
    let replicas = Scale::new(scale).spec().replicas();
    // The validation of a custom resource reports the field that holds its count.
    if replicas < 0 && !resource.custom {
        let error = FieldError::invalid(
            &FieldPath::new("spec.replicas"),
            replicas,
            "must be greater than or equal to 0",
        );
        return Err(ApiError::invalid("autoscaling", "Scale", name, &[error]));
    }
    let uid = tree::uid(scale);
    if !uid.is_empty() && uid != tree::uid(current) {
        return Err(ApiError::conflict(
            &resource.group_resource(),
            name,
            format!(
                "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
                tree::uid(current)
            ),
        ));
    }
    let mut new = current.clone();
    match resource.defined_by.as_ref().and_then(|version| version.scale()) {
        Some(paths) => paths.set_replicas(&mut new, replicas),
        None => ReplicaSet::edit(&mut new).spec().replicas().set(replicas),
    }
    let version = tree::resource_version(scale);
    if !version.is_empty() {
        Object::edit(&mut new).metadata().resource_version().set(version);
    }
    Ok(new)
}
