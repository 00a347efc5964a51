//! Selects the validation of a resource. Each `Area` has its own file.

pub(super) mod extensions;
pub(super) mod infrastructure;
pub(super) mod workloads;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::{GroupVersionKind, defaults, field_validation};
use jsontree::Value;
use kubeview::core_v1::PersistentVolumeClaim;
use kubeview::{Field, Object, View};

use super::check;

/// Checks that top-level `fields` are unchanged.
fn immutable<'a, V: View<'a>>(new: &'a Value, old: &'a Value, fields: &[Field<V>]) -> ErrorList {
    check::immutable(V::new(new), V::new(old), fields, &FieldPath::default())
}

/// Checks that `fields` of the spec are unchanged.
fn immutable_in_spec<'a, V: View<'a>>(new: &'a Value, old: &'a Value, fields: &[Field<V>]) -> ErrorList {
    let [new, old] = [new, old].map(|object| V::read(object.get("spec")));
    check::immutable(new, old, fields, &FieldPath::new("spec"))
}

/// Calls `validate` with the stored object, and if that fails, again with the defaults that it may
/// lack. The last attempt also drops the stored fields that the schema doesn't have, as a
/// PUT does and a patch doesn't. Otherwise these differences would count as a change of an immutable field.
fn with_current_defaults(
    group: &str,
    plural: &str,
    old: &Value,
    validate: impl Fn(&Value) -> ErrorList,
) -> ErrorList {
    let errors = validate(old);
    if errors.is_empty() {
        return errors;
    }
    let mut old = old.clone();
    defaults::apply(group, plural, &mut old);
    if plural == "persistentvolumeclaims" {
        defaults::copy_data_source(PersistentVolumeClaim::edit(&mut old).spec());
    }
    let errors = validate(&old);
    if errors.is_empty() {
        return errors;
    }
    let stored = Object::new(&old);
    let kind = GroupVersionKind::from_api_version(stored.api_version(), stored.kind());
    if let Some(schema) = kubeschema::schema_for(&kind.group, &kind.version, &kind.kind)
        && field_validation::normalize(&mut old, schema).is_ok()
        && validate(&old).is_empty()
    {
        return ErrorList::new();
    }
    errors
}

fn finalizers(object: &Value) -> ErrorList {
    let names = Object::new(object).metadata().finalizers();
    check::each(names, &FieldPath::new("metadata.finalizers"), finalizer)
}

/// Checks that a finalizer is a standard one or has a domain prefix (`validateKubeFinalizerName`).
pub(super) fn finalizer(name: &str, path: &FieldPath) -> Option<FieldError> {
    let is_valid = name.contains('/') || matches!(name, "kubernetes" | "orphan" | "foregroundDeletion");
    let why = "name is neither a standard finalizer name nor is it fully qualified";
    (!is_valid).then(|| FieldError::invalid(path, name, why))
}
