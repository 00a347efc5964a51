//! The strategies of custom resources and of CRDs (`pkg/registry/{customresource,
//! customresourcedefinition}/strategy.go`, 1.36).

use std::sync::Arc;

use kubeview::meta_v1::ObjectMeta;
use kubeview::{Object, View};
use serde_json::Value;

use super::conditions::{begin_deletion, remember_storage_version};
use super::crd::CustomVersion;
use super::{lists, rules, validation};
use crate::field_error::{ErrorList, FieldError, FieldErrorKind, FieldPath, quote};
use crate::strategy::{DefaultPropagation, DeleteStyle, Strategy, count_generation, first_generation};
use crate::{names, tree};

/// The strategy for one version of a custom resource.
pub(super) struct CustomStrategy {
    version: CustomVersion,
}

impl CustomStrategy {
    pub(super) fn new(version: CustomVersion) -> Self {
        Self { version }
    }

    /// Appends the errors of the CEL validation rules, unless `errors` shows that the object is malformed.
    fn rules(&self, new: &Value, old: Option<&Value>, mut errors: ErrorList) -> ErrorList {
        let root = self.version.root();
        if !root.below.rules {
            return errors;
        }
        if has_blocking_error(&errors) {
            let why = "some validation rules were not checked because the object was invalid; correct the existing \
                       errors to complete validation";
            errors.push(FieldError::invalid(&FieldPath::default(), Value::Null, why));
        } else {
            errors.extend(rules::evaluate(root, new, old));
        }
        errors
    }

    /// Validates embedded resources and the uniqueness of list items.
    fn whole_object(&self, new: &Value, old: Option<&Value>) -> ErrorList {
        let root = self.version.root();
        let mut errors = ErrorList::new();
        lists::embedded(root, new, &FieldPath::default(), &mut errors);
        let repeated = |object: &Value| {
            let mut errors = ErrorList::new();
            lists::repeated_items(root, object, &FieldPath::default(), &mut errors);
            errors
        };
        // An object that already had duplicate items may keep them.
        if old.is_none_or(|old| repeated(old).is_empty()) {
            errors.extend(repeated(new));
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
        let mut errors = validation::validate(self.version.root(), object, None, "");
        if let Some(scale) = self.version.scale() {
            errors.extend(scale.validate(object, false));
        }
        errors.extend(self.whole_object(object, None));
        self.rules(object, None, errors)
    }

    fn validate_update(&self, new: &Value, old: &Value) -> ErrorList {
        let mut errors = validation::validate(self.version.root(), new, Some(old), "");
        if let Some(scale) = self.version.scale() {
            errors.extend(scale.validate(new, false));
        }
        errors.extend(self.whole_object(new, Some(old)));
        self.rules(new, Some(old), errors)
    }

    fn validate_subresource_update(&self, subresource: &str, new: &Value, old: &Value) -> ErrorList {
        if subresource != "status" {
            return self.validate_update(new, old);
        }
        let mut errors = match (self.version.root().property("status"), new.get("status")) {
            (Some(schema), Some(status)) => validation::validate(schema, status, old.get("status"), "status"),
            _ => ErrorList::new(),
        };
        if let Some(scale) = self.version.scale() {
            errors.extend(scale.validate(new, true));
        }
        errors.extend(self.whole_object(new, Some(old)));
        self.rules(new, Some(old), errors)
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let before = old.map(Object::new).unwrap_or_default().metadata().finalizers();
        let finalizers = Object::new(new).metadata().finalizers().iter();
        finalizers
            .filter(|name| !before.contains(name))
            .flat_map(finalizer_warnings)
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

/// Wraps the `general` strategy with the behaviour that is specific to CRDs.
pub fn crd_strategy(general: Arc<dyn Strategy>) -> Arc<dyn Strategy> {
    Arc::new(CrdStrategy(general))
}

struct CrdStrategy(Arc<dyn Strategy>);

impl Strategy for CrdStrategy {
    fn default(&self, object: &mut Value) {
        self.0.default(object);
    }

    fn prepare_for_create(&self, object: &mut Value) {
        self.0.prepare_for_create(object);
        remember_storage_version(object);
    }

    fn prepare_for_update(&self, new: &mut Value, old: &Value) {
        self.0.prepare_for_update(new, old);
        remember_storage_version(new);
    }

    fn prepare_for_subresource_update(&self, subresource: &str, new: &mut Value, old: &Value) {
        self.0.prepare_for_subresource_update(subresource, new, old);
    }

    fn prepare_for_deletion(&self, object: &mut Value, now: &str) {
        begin_deletion(object, now);
    }

    fn validate(&self, object: &Value) -> ErrorList {
        self.0.validate(object)
    }

    fn validate_update(&self, new: &Value, old: &Value) -> ErrorList {
        self.0.validate_update(new, old)
    }

    fn validate_subresource_update(&self, subresource: &str, new: &Value, old: &Value) -> ErrorList {
        self.0.validate_subresource_update(subresource, new, old)
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        self.0.warnings(new, old)
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        self.0.validate_name(name, prefix)
    }

    fn allow_create_on_update(&self) -> bool {
        self.0.allow_create_on_update()
    }

    fn allow_unconditional_update(&self) -> bool {
        false
    }

    fn delete_style(&self) -> DeleteStyle {
        self.0.delete_style()
    }

    fn default_propagation(&self) -> DefaultPropagation {
        self.0.default_propagation()
    }
}
