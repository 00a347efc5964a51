//! Turns the selectors of a request into a filter for cached entries.

use crate::cache::{Entry, EntryPredicate, Filter, LabelPredicate};
use apiserver_core::field_selector::{FieldRequirement, FieldSelector};
use apiserver_core::options::ListOptions;
use apiserver_core::{ApiError, Resource};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Builds the filter of a list or a watch in `namespace` (empty: all). It omits the requirements of
/// [`after_conversion`].
///
/// # Errors
/// 400 for a field that can't be selected.
pub(crate) fn filter(
    resource: &Resource,
    namespace: &str,
    name: &str,
    options: &ListOptions,
) -> Result<Filter, ApiError> {
    resource.field_rule.check(&options.field_selector)?;
    let in_namespace = resource.namespaced && !namespace.is_empty();
    let labels = (!options.label_selector.is_empty()).then(|| {
        let selector = options.label_selector.clone();
        let predicate: LabelPredicate = Arc::new(move |labels: &BTreeMap<String, String>| {
            selector.matches_labels(|key| labels.get(key).map(String::as_str))
        });
        predicate
    });
    let requirements: Vec<(String, String, bool)> = options
        .field_selector
        .requirements
        .iter()
        .filter(|requirement| !needs_webhook(resource, requirement))
        .map(|requirement| {
            (
                stored_field(resource, &requirement.field),
                requirement.value.clone(),
                requirement.negated,
            )
        })
        .collect();
    let fields = (!requirements.is_empty()).then(|| {
        let predicate: EntryPredicate = Arc::new(move |entry: &Entry| {
            requirements.iter().all(|(field, wanted, negated)| {
                let actual = match field.as_str() {
                    "metadata.name" => entry.name.as_str(),
                    "metadata.namespace" => entry.namespace.as_str(),
                    field => entry.fields.get(field).map_or("", String::as_str),
                };
                (actual == wanted) != *negated
            })
        });
        predicate
    });
    Ok(Filter {
        namespace: in_namespace.then(|| namespace.to_owned()),
        name: (!name.is_empty()).then(|| name.to_owned()),
        labels,
        fields,
    })
}

/// Returns the field requirements that can only be evaluated after the conversion webhook, because cached entries have
/// the stored version.
pub(super) fn after_conversion(resource: &Resource, options: &ListOptions) -> FieldSelector {
    let requirements = options.field_selector.requirements.iter();
    FieldSelector {
        requirements: requirements
            .filter(|requirement| needs_webhook(resource, requirement))
            .cloned()
            .collect(),
    }
}

fn needs_webhook(resource: &Resource, requirement: &FieldRequirement) -> bool {
    !requirement.field.starts_with("metadata.")
        && resource.needs_conversion()
        && resource.has_conversion_webhook()
}

/// Maps a selector's field to its name in the stored version, which differs for `events.k8s.io`.
fn stored_field(resource: &Resource, field: &str) -> String {
    if resource.gvr.group != "events.k8s.io" {
        return field.to_owned();
    }
    match field.strip_prefix("regarding.") {
        Some(rest) => format!("involvedObject.{rest}"),
        None if field == "reportingController" => "reportingComponent".to_owned(),
        None => field.to_owned(),
    }
}
