//! A deleted CustomResourceDefinition takes its objects along, and none of the next definition with its name.
//!
//! Source: `docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions` of Kubernetes, "Delete
//! a CustomResourceDefinition". The tenant deletes no object itself.

use super::Judged as _;
use super::{Change, is_terminating};
use chaos_store::Violation;
use std::collections::BTreeSet;

const DEFINITION: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/oars.gear.example.com";
const OARS: &str = "/registry/gear.example.com/oars/";

pub(super) fn check(changes: &[Change]) -> Result<(), Violation> {
    let mut is_defined = false;
    // The objects that were created before the deletion of their definition began.
    let mut objects = BTreeSet::new();
    for change in changes {
        if change.key == DEFINITION {
            is_defined = change
                .after
                .as_ref()
                .is_some_and(|definition| !is_terminating(definition));
            change.require(
                change.after.is_some() || objects.is_empty(),
                "a definition goes after its objects",
            )?;
        } else if change.is_of(OARS) {
            let is_lost = is_defined && change.begins_deletion() && objects.contains(&change.key);
            change.require(!is_lost, "the objects of a new definition stay")?;
            if change.after.is_none() {
                objects.remove(&change.key);
            } else if change.before.is_none() && is_defined {
                objects.insert(&change.key);
            }
        }
    }
    Ok(())
}
