//! Validates access reviews (`pkg/apis/authorization/validation`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::View;
use kubeview::authorization_v1::{LabelSelectorAttributes, ResourceAttributes, SubjectAccessReview};
use kubeview::meta_v1::LabelSelectorRequirement;

use super::check;

/// Validates a review of the resource `plural`, such as `subjectaccessreviews`.
/// `namespace` is that of the request. Objects of other resources have no errors.
pub fn access_review(plural: &str, namespace: &str, object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    if !plural.ends_with("accessreviews") {
        return errors;
    }
    // The three kinds share these fields.
    let review = SubjectAccessReview::new(object);
    let spec = review.spec();
    let path = FieldPath::new("spec");
    let resource = spec.resource_attributes();
    let other = spec.non_resource_attributes();
    let mut fail = |field: &str, value: Option<&Value>, why: &str| {
        errors.push(FieldError::invalid(&FieldPath::new(field), value.cloned(), why));
    };
    if resource.is_set() && other.is_set() {
        fail(
            "spec.nonResourceAttributes",
            other.raw(),
            "cannot be specified in combination with resourceAttributes",
        );
    } else if !resource.is_set() && !other.is_set() {
        let why = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
        fail("spec.resourceAttributes", None, why);
    }
    if plural != "selfsubjectaccessreviews" && spec.user().is_empty() && spec.groups().is_empty() {
        fail(
            "spec.user",
            Some(&"".into()),
            "at least one of user or group must be specified",
        );
    }
    let is_local = plural == "localsubjectaccessreviews";
    let mut metadata = review
        .metadata()
        .raw()
        .and_then(Value::as_object)
        .into_iter()
        .flatten();
    // The server clears or sets these fields before upstream validates.
    let ignored = [
        "creationTimestamp",
        "deletionGracePeriodSeconds",
        "deletionTimestamp",
        "managedFields",
        "namespace",
        "selfLink",
        "uid",
    ];
    if metadata.any(|(name, value)| {
        !ignored.contains(&name.as_str()) && !tree::is_empty(value) && value != "" && *value != 0
    }) {
        let why = if is_local {
            "must be empty except for namespace"
        } else {
            "must be empty"
        };
        fail("metadata", review.metadata().raw(), why);
    }
    if is_local && resource.is_set() && resource.namespace() != namespace {
        fail(
            "spec.resourceAttributes.namespace",
            Some(&resource.namespace().into()),
            "must match metadata.namespace",
        );
    }
    if is_local && other.is_set() {
        fail(
            "spec.nonResourceAttributes",
            other.raw(),
            "disallowed on this kind of request",
        );
    }
    let path = path.child("resourceAttributes");
    errors.extend(selector(
        resource.field_selector().cast(),
        &path.child("fieldSelector"),
        field_requirement,
    ));
    errors.extend(selector(
        resource.label_selector(),
        &path.child("labelSelector"),
        label_requirement,
    ));
    errors
}

/// Validates a label selector or a field selector, which have the same fields. Unknown operators are allowed.
fn selector(
    selector: LabelSelectorAttributes<'_>,
    path: &FieldPath,
    validate: fn(LabelSelectorRequirement<'_>, &FieldPath) -> ErrorList,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let text = selector.raw_selector();
    let requirements = selector.requirements();
    let at = path.child("requirements");
    if !text.is_empty() && !requirements.is_empty() {
        let why = "may not specified at the same time as requirements";
        errors.push(FieldError::invalid(&path.child("rawSelector"), text, why));
    } else if selector.is_set() && text.is_empty() && requirements.is_empty() {
        let why = format!("when {path} is specified, requirements or rawSelector is required");
        errors.push(FieldError::required(&at, why));
    }
    for (requirement, path) in check::items(requirements, &at) {
        errors.extend(validate(requirement, &path));
        let at = path.child("values");
        errors.extend(match (requirement.operator(), requirement.values().is_empty()) {
            ("In" | "NotIn", true) => Some(FieldError::required(
                &at,
                "must be specified when `operator` is 'In' or 'NotIn'",
            )),
            ("Exists" | "DoesNotExist", false) => Some(FieldError::forbidden(
                &at,
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            )),
            _ => None,
        });
    }
    errors
}

fn field_requirement(requirement: LabelSelectorRequirement<'_>, path: &FieldPath) -> ErrorList {
    let missing = || FieldError::required(&path.child("key"), "must be specified");
    requirement.key().is_empty().then(missing).into_iter().collect()
}

fn label_requirement(requirement: LabelSelectorRequirement<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::qualified_name(requirement.key(), &path.child("key"));
    errors.extend(check::each(
        requirement.values(),
        &path.child("values"),
        check::label_value,
    ));
    errors
}

/// Returns the messages for `status.evaluationError` about the requirements of selectors that authorizers
/// can't use (`BuildEvaluationError` in `pkg/registry/authorization/util`).
pub fn ignored_selectors(attributes: ResourceAttributes<'_>) -> Vec<String> {
    let fields = attributes.field_selector().requirements().iter();
    let fields = fields.map(|field| matches!(field.operator(), "In" | "NotIn") && field.values().len() == 1);
    let labels = attributes.label_selector().requirements().iter();
    let labels = labels.map(|label| matches!(label.operator(), "In" | "NotIn" | "Exists" | "DoesNotExist"));
    let message = |(name, usable): (&str, Vec<bool>)| {
        let extent = if usable.contains(&true) {
            "partially ignored"
        } else {
            "ignored"
        };
        usable
            .contains(&false)
            .then(|| format!("spec.resourceAttributes.{name} {extent} due to parse error"))
    };
    [
        ("fieldSelector", fields.collect()),
        ("labelSelector", labels.collect()),
    ]
    .into_iter()
    .filter_map(message)
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

    fn fields(plural: &str, review: &Value) -> Vec<String> {
        access_review(plural, "own", review)
            .iter()
            .map(|error| error.field.to_string())
            .collect()
    }

    #[test]
    fn a_review_asks_one_question_and_has_no_name() {
        let review = json!({"metadata": {"name": "a"}, "spec": {"nonResourceAttributes": {}, "resourceAttributes": {
            "fieldSelector": {}, "labelSelector": {"requirements": [{"key": "a", "operator": "In"}]}}}});
        assert_eq!(
            fields("subjectaccessreviews", &review),
            [
                "spec.nonResourceAttributes",
                "spec.user",
                "metadata",
                "spec.resourceAttributes.fieldSelector.requirements",
                "spec.resourceAttributes.labelSelector.requirements[0].values",
            ]
        );
        let review = json!({"metadata": {"creationTimestamp": null}, "spec": {"resourceAttributes": {}}});
        assert_eq!(fields("selfsubjectaccessreviews", &review), [""; 0]);
        assert_eq!(
            fields("localsubjectaccessreviews", &review),
            ["spec.user", "spec.resourceAttributes.namespace"]
        );
    }

    #[test]
    fn unknown_operators_are_ignored_with_a_message() {
        let requirements = json!([{"key": "a", "operator": "Exists"}, {"key": "a", "operator": "Other"}]);
        let attributes = json!({"fieldSelector": {"requirements": requirements}, "labelSelector": {"requirements": requirements}});
        assert_eq!(
            ignored_selectors(ResourceAttributes::new(&attributes)),
            [
                "spec.resourceAttributes.fieldSelector ignored due to parse error",
                "spec.resourceAttributes.labelSelector partially ignored due to parse error",
            ]
        );
    }
}
