//! The strategy of custom resources (`pkg/registry/customresource/strategy.go`, 1.36).

use std::collections::BTreeSet;

use jsontree::Value;
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Object, View};

use super::crd::CustomVersion;
use super::{embedded, lists, rules, validation};
use crate::field_error::{ErrorList, FieldError, FieldErrorKind, FieldPath, quote};
use crate::strategy::{Strategy, count_generation, first_generation};
use crate::{names, object_meta, tree};

/// The strategy for one version of a custom resource.
pub(super) struct CustomStrategy {
    pub version: CustomVersion,
}

impl CustomStrategy {
    /// Runs the checks that follow schema validation, whose result is `errors`: replica counts, embedded
    /// resources, duplicate list items and, unless the object is malformed, the CEL validation rules.
    fn check_rest(
        &self,
        new: &Value,
        old: Option<&Value>,
        status_only: bool,
        mut errors: ErrorList,
    ) -> ErrorList {
        let root = self.version.root();
        if let Some(scale) = self.version.scale() {
            errors.extend(scale.validate(new, status_only));
        }
        let mut embedded_errors = embedded::validate(root, new, &FieldPath::default());
        if let Some(old) = old.filter(|_| !embedded_errors.is_empty()) {
            // A stored object may have invalid metadata here, and may keep those errors.
            let known = embedded::validate(root, old, &FieldPath::default());
            let known: BTreeSet<_> = known.iter().map(FieldError::to_string).collect();
            embedded_errors.retain(|error| !known.contains(&error.to_string()));
        }
        errors.extend(embedded_errors);
        let repeated = |object| lists::repeated_items(root, object, &FieldPath::default());
        // An object that already had duplicate items may keep them.
        if old.is_none_or(|old| repeated(old).is_empty()) {
            errors.extend(repeated(new));
        }
        if !root.below.rules {
            return errors;
        }
        if has_blocking_error(&errors) || (old.is_none() && has_blocking_metadata(new)) {
            let why = "some validation rules were not checked because the object was invalid; correct the existing \
                       errors to complete validation";
            errors.push(FieldError::invalid(&FieldPath::default(), Value::Null, why));
        } else {
            errors.extend(rules::evaluate(root, new, old));
        }
        errors
    }
}

/// Whether an error means that CEL rules can't be evaluated safely, such as a wrong type or a missing field.
fn has_blocking_error(errors: &[FieldError]) -> bool {
    use FieldErrorKind as Kind;
    errors.iter().any(|error| {
        matches!(
            error.kind,
            Kind::NotSupported | Kind::Required | Kind::TooLong | Kind::TooMany | Kind::TypeInvalid
        )
    })
}

/// Whether the metadata of a new object, which the caller validates, has such an error.
fn has_blocking_metadata(object: &Value) -> bool {
    let metadata = Object::new(object).metadata();
    metadata.name().is_empty()
        || has_blocking_error(&object_meta::validate_common(metadata, &FieldPath::default()))
}

/// Returns the fields of an object other than its metadata.
fn contents(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let fields = object.as_object().into_iter().flatten();
    fields.filter(|(name, _)| *name != "metadata")
}

impl Strategy for CustomStrategy {
    fn default(&self, object: &mut Value) {
        self.version.fill(object);
    }

    fn prepare_for_create(&self, object: &mut Value) {
        if self.version.has_status() {
            tree::remove(object, &["status"]);
        }
        first_generation(object);
    }

    fn prepare_for_update(&self, new: &mut Value, old: &Value) {
        if self.version.has_status() {
            match old.get("status") {
                Some(status) => tree::set(new, &["status"], status.clone()),
                None => drop(tree::remove(new, &["status"])),
            }
        }
        let changed = contents(new).ne(contents(old));
        count_generation(new, old, changed);
    }

    fn prepare_for_subresource_update(&self, subresource: &str, new: &mut Value, old: &Value) {
        if subresource != "status" {
            return self.prepare_for_update(new, old);
        }
        let sent = std::mem::replace(new, old.clone());
        match sent.get("status") {
            Some(status) => tree::set(new, &["status"], status.clone()),
            None => drop(tree::remove(new, &["status"])),
        }
        Object::edit(new)
            .metadata()
            .copy_from(Object::new(&sent).metadata(), ObjectMeta::MANAGED_FIELDS);
    }

    fn validate(&self, object: &Value) -> ErrorList {
        let errors = validation::validate(self.version.root(), object, None, "");
        self.check_rest(object, None, false, errors)
    }

    fn validate_update(&self, new: &Value, old: &Value) -> ErrorList {
        // As upstream, what a schema demands of these two fields applies even if they are unchanged.
        let mut kept = old.clone();
        for field in ["apiVersion", "kind"] {
            tree::remove(&mut kept, &[field]);
        }
        let errors = validation::validate(self.version.root(), new, Some(&kept), "");
        self.check_rest(new, Some(old), false, errors)
    }

    fn validate_subresource_update(&self, subresource: &str, new: &Value, old: &Value) -> ErrorList {
        if subresource != "status" {
            return self.validate_update(new, old);
        }
        let errors = match (self.version.root().property("status"), new.get("status")) {
            (Some(schema), Some(status)) => validation::validate(schema, status, old.get("status"), "status"),
            _ => ErrorList::new(),
        };
        self.check_rest(new, Some(old), true, errors)
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let before = old.map(Object::new).unwrap_or_default().metadata().finalizers();
        let finalizers = Object::new(new).metadata().finalizers().iter();
        let kept = old.map(|old| rules::ratcheted(self.version.root(), new, old));
        finalizers
            .filter(|name| !before.contains(name))
            .flat_map(finalizer_warnings)
            .chain(kept.iter().flatten().map(FieldError::to_string))
            .collect()
    }

    fn allow_unconditional_update(&self) -> bool {
        false
    }
}

/// Warns about finalizer names that are invalid or not domain-qualified (`validateKubeFinalizerName`).
fn finalizer_warnings(name: &str) -> Vec<String> {
    const STANDARD: [&str; 3] = ["orphan", "foregroundDeletion", "kubernetes"];
    let path = format!("metadata.finalizers: {}", quote(name));
    let mut warnings: Vec<String> = names::qualified_name(name)
        .into_iter()
        .map(|why| format!("{path}: {why}"))
        .collect();
    if !name.contains('/') && !STANDARD.contains(&name) {
        let path_too = if name.contains('.') {
            " including a path (/)"
        } else {
            ""
        };
        warnings.push(format!(
            "{path}: prefer a domain-qualified finalizer name{path_too} to avoid accidental conflicts with other \
             finalizer writers"
        ));
    }
    warnings
}
