//! Reads from a request which cached entries the client wants, and which parts of them.

use crate::cache::{Entry, EntryPredicate, Filter, Form, LabelPredicate, NODE_NAME};
use crate::call::Call;
use apiserver_core::authorization::node_name_of;
use apiserver_core::field_selector::{FieldRequirement, FieldSelector};
use apiserver_core::label_selector::Operator;
use apiserver_core::options::ListOptions;
use apiserver_core::{ApiError, Resource};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A longer `Trireme-Namespaces` is ignored, because it is searched for every object.
const MAX_NAMESPACES_BYTES: usize = 8192;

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
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let exact = |field| options.field_selector.exact(field).and_then(given);
    let name = given(name).or_else(|| exact("metadata.name"));
    let namespace = if resource.namespaced {
        given(namespace).or_else(|| exact("metadata.namespace"))
    } else {
        name.as_ref().map(|_| String::new())
    };
    let label = options
        .label_selector
        .requirements
        .iter()
        .find_map(
            |requirement| match (requirement.operator, requirement.values.as_slice()) {
                (Operator::Equals | Operator::DoubleEquals | Operator::In, [value]) => {
                    Some((requirement.key.clone(), value.clone()))
                }
                _ => None,
            },
        );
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
    let node = requirements
        .iter()
        .find(|(field, _, negated)| field == NODE_NAME && !negated);
    let node = node.and_then(|(_, node, _)| given(node));
    let fields = (!requirements.is_empty()).then(|| {
        let predicate: EntryPredicate = Arc::new(move |entry: &Entry| {
            requirements.iter().all(|(field, wanted, negated)| {
                let actual = match field.as_str() {
                    "metadata.name" => entry.name.as_str(),
                    "metadata.namespace" => entry.namespace.as_str(),
                    field => entry.fields.get(field).unwrap_or_default(),
                };
                (actual == wanted) != *negated
            })
        });
        predicate
    });
    Ok(Filter {
        namespace,
        name,
        labels,
        fields,
        node,
        label,
        is_reduced: false,
    })
}

/// Restricts a list or a watch to the namespaces in the header `Trireme-Namespaces`.
/// No selector can name several.
pub(super) fn narrow(filter: &mut Filter, call: &Call, resource: &Resource) {
    let names = call.header("trireme-namespaces");
    let applies = resource.namespaced && call.parts.method.is_safe();
    if !applies || names.is_empty() || names.len() > MAX_NAMESPACES_BYTES {
        return;
    }
    let names = names.to_owned();
    let fields = filter.fields.take();
    let predicate: EntryPredicate = Arc::new(move |entry: &Entry| {
        names.split(',').any(|name| name == entry.namespace)
            && fields.as_ref().is_none_or(|fields| fields(entry))
    });
    filter.fields = Some(predicate);
}

/// Reads the headers with which Trireme's own clients ask for less of each object.
/// Unknown values are ignored, as other servers ignore the headers.
pub(super) fn form(call: &Call, resource: &Resource) -> Form {
    let view = (resource.gvr.resource.as_str(), call.header("trireme-view"));
    Form {
        omits_managed_fields: call.header("trireme-omit") == "managedFields",
        is_reduced: resource.gvr.group.is_empty()
            && (matches!(view, ("nodes", "node-routes") | ("pods", "pod-peers"))
                || view.0 == "pods" && reaches_other_nodes(call)),
        metadata_version: None,
    }
}

/// Whether a node asks for more pods than its own. It needs only their addresses, labels and ports, for NetworkPolicies.
fn reaches_other_nodes(call: &Call) -> bool {
    node_name_of(call.user.subject()).is_some_and(|node| {
        let options = ListOptions::from_query(call.query());
        !options.is_ok_and(|options| options.field_selector.exact(NODE_NAME) == Some(node))
    })
}

/// Returns the field requirements that can only be evaluated after the conversion webhook, because cached
/// entries have the stored version.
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
