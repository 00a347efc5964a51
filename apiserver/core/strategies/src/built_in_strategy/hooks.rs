//! The resource-specific parts of a built-in strategy. Each `Area` implements them in its own file.

use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Field, Object, View};

/// A resource's group and plural name.
pub(super) type Resource<'a> = (&'a str, &'a str);

pub(super) type MetadataFields = &'static [Field<ObjectMeta<'static>>];

/// The metadata that `ResetObjectMetaForStatus` restores.
pub(super) const ALL_METADATA: MetadataFields = &[
    ObjectMeta::LABELS,
    ObjectMeta::ANNOTATIONS,
    ObjectMeta::FINALIZERS,
    ObjectMeta::OWNER_REFERENCES,
    ObjectMeta::DELETION_TIMESTAMP,
];

pub(super) trait Hooks: Sync {
    /// Whether only the status subresource may write `status`.
    /// It is then cleared on create and preserved on update.
    fn has_status(&self, resource: Resource<'_>) -> bool;

    /// Whether the server maintains `metadata.generation`.
    fn counts_generation(&self, resource: Resource<'_>) -> bool;

    /// Modifies an object before it is created.
    fn prepare_create(&self, resource: Resource<'_>, object: &mut Value);

    /// Modifies an updated object, given the old one. The generation is counted afterwards.
    fn prepare_update(&self, _resource: Resource<'_>, _new: &mut Value, _old: &Value) {}

    /// Restores the fields that an update of a subresource may not change, except the metadata.
    fn prepare_subresource(&self, resource: Resource<'_>, subresource: &str, new: &mut Value, old: &Value);

    /// Returns the metadata fields that an update of a subresource may not change. Most kinds have none:
    /// agents, CSI drivers and cloud controllers label nodes through `status`. Follows `PrepareForUpdate` of
    /// the status strategies.
    fn kept_metadata(&self, resource: Resource<'_>, subresource: &str) -> MetadataFields;

    /// Returns the reasons why `name` is invalid, if any. `prefix` is true for a `generateName`.
    fn validate_name(&self, resource: Resource<'_>, name: &str, prefix: bool) -> Vec<String>;
}

/// Resets everything in `new` except the metadata and the status to the values in `old`.
pub(super) fn keep_all_but_status(new: &mut Value, old: &Value) {
    let (Value::Object(fields), Value::Object(stored)) = (&mut *new, old) else {
        return;
    };
    let is_kept = |name: &str| matches!(name, "metadata" | "status");
    fields.retain(|name, _| is_kept(name) || stored.contains_key(name));
    for name in stored.keys().filter(|name| !is_kept(name)) {
        tree::restore(new, old, &[name]);
    }
}

/// Resets everything in `new` except the metadata to the values in `old`.
/// Returns the previous contents of `new`.
pub(super) fn reset(new: &mut Value, old: &Value) -> Value {
    let mut wanted = std::mem::replace(new, old.clone());
    if let Some(metadata) = Object::edit(&mut wanted).remove(Object::METADATA) {
        Object::edit(new).metadata().set(metadata);
    }
    wanted
}
