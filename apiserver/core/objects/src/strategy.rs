//! Strategies: the resource-specific hooks of the write pipeline.
//!
//! A create calls `default`, `prepare_for_create`, admission and `validate`, in this order. An update calls
//! `default`, `prepare_for_update`, admission and `validate_update`. Subresources such as `status` have their
//! own hooks. Follows the strategies in `pkg/registry/*/*/strategy.go` (1.36).

use jsontree::Value;
use kubeview::{Object, View};

use crate::field_error::ErrorList;

/// How the objects of a resource are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteStyle {
    /// The object is removed immediately, unless it has finalizers.
    Immediate,
    /// The node agent removes the pod within its grace period.
    Pod,
    /// The namespace is removed once the namespace controller has cleared `spec.finalizers`.
    Namespace,
}

/// The propagation policy for delete requests that don't specify one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultPropagation {
    Background,
    Orphan,
}

/// The resource-specific hooks for writes. The default methods suit a resource without special behaviour.
pub trait Strategy: Send + Sync {
    /// Sets default values.
    fn default(&self, _object: &mut Value) {}

    /// Like [`Self::default`], for an update. It may skip what `new` shares with `old`.
    fn default_update(&self, new: &mut Value, _old: &Value) {
        self.default(new);
    }

    /// Clears the fields that a user may not set on create, and sets the first generation.
    fn prepare_for_create(&self, _object: &mut Value) {}

    /// Restores the fields that an update of the main resource may not change, and increments the
    /// generation if needed.
    fn prepare_for_update(&self, _new: &mut Value, _old: &Value) {}

    /// Restores the fields that an update of `subresource`, such as `status` or `approval`, may not change.
    fn prepare_for_subresource_update(&self, _subresource: &str, _new: &mut Value, _old: &Value) {}

    /// Sets server-generated timestamps, such as `lastPhaseTransitionTime`. `now` is in RFC 3339 format.
    fn set_timestamps(&self, _new: &mut Value, _old: Option<&Value>, _now: &str) {}

    /// Runs on the first delete request for an object. `now` is in RFC 3339 format.
    fn prepare_for_deletion(&self, _object: &mut Value, _now: &str) {}

    fn validate(&self, _object: &Value) -> ErrorList {
        ErrorList::new()
    }

    fn validate_update(&self, _new: &Value, _old: &Value) -> ErrorList {
        ErrorList::new()
    }

    fn validate_subresource_update(&self, _subresource: &str, _new: &Value, _old: &Value) -> ErrorList {
        ErrorList::new()
    }

    /// Returns the messages for `Warning` headers about a created or updated object.
    fn warnings(&self, _new: &Value, _old: Option<&Value>) -> Vec<String> {
        Vec::new()
    }

    /// Returns the messages for `Warning` headers about an update of the `status` subresource.
    fn status_warnings(&self, new: &Value, old: &Value) -> Vec<String> {
        self.warnings(new, Some(old))
    }

    /// Returns the reasons why `name` is invalid, if any. `prefix` is true for a `generateName`.
    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        crate::names::dns1123_subdomain(name, prefix)
    }

    /// Whether a PUT of a missing object creates it.
    fn allow_create_on_update(&self) -> bool {
        false
    }

    /// Whether a PUT without `resourceVersion` is allowed.
    fn allow_unconditional_update(&self) -> bool {
        true
    }

    fn delete_style(&self) -> DeleteStyle {
        DeleteStyle::Immediate
    }

    fn default_propagation(&self) -> DefaultPropagation {
        DefaultPropagation::Background
    }
}

/// The strategy of a resource without special behaviour.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plain;

impl Strategy for Plain {}

/// Sets `metadata.generation` at creation.
pub fn first_generation(object: &mut Value) {
    Object::edit(object).metadata().generation().set(1);
}

/// Adds one to the generation if `changed`.
pub fn count_generation(new: &mut Value, old: &Value, changed: bool) {
    // A client chooses the first generation of a CSIDriver.
    let before = Object::new(old).metadata().generation();
    let generation = before.saturating_add(i64::from(changed));
    if changed || generation > 0 {
        Object::edit(new).metadata().generation().set(generation);
    }
}
