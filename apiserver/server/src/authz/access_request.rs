//! The input and the result of an authorization check.

use crate::user::UserInfo;
use apiserver_core::authorization::Attributes;
use apiserver_core::label_selector::Operator;
use apiserver_core::request_info::query_value;
use apiserver_core::{RequestInfo, field_selector, label_selector};
use jsontree::{Value, json};

/// The attributes of a request to authorize. This is the owned form of `Attributes`, without the user.
#[derive(Debug, Clone, Default)]
pub(crate) struct AccessRequest {
    pub verb: String,
    /// The non-resource URL. Empty for a resource request.
    pub path: String,
    pub group: String,
    /// The API version, which only webhooks use. May be empty.
    pub version: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
    pub field_equals: Vec<(String, String)>,
    /// The request's selectors, as lists of requirements in the form of a `SubjectAccessReview`.
    pub field_selector: Vec<Value>,
    pub label_selector: Vec<Value>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct AccessDecision {
    pub allowed: bool,
    pub denied: bool,
    pub reason: String,
    /// The errors of authorizers that failed, or empty.
    pub error: String,
}

impl AccessRequest {
    pub(crate) fn resource(
        verb: &str,
        group: &str,
        resource: &str,
        subresource: &str,
        namespace: &str,
        name: &str,
    ) -> Self {
        Self {
            verb: verb.to_owned(),
            group: group.to_owned(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..Self::default()
        }
    }

    pub(crate) fn from_attributes(attributes: &Attributes<'_>) -> Self {
        Self {
            path: attributes.path.to_owned(),
            field_equals: attributes.field_equals.to_vec(),
            ..Self::resource(
                attributes.verb,
                attributes.api_group,
                attributes.resource,
                attributes.subresource,
                attributes.namespace,
                attributes.name,
            )
        }
    }

    pub(crate) fn from_request(info: &RequestInfo, query: &str) -> Self {
        let selects = matches!(info.verb.as_str(), "list" | "watch" | "deletecollection");
        let selector = |name: &str| query_value(query, name).filter(|_| selects).unwrap_or_default();
        Self {
            verb: info.verb.clone(),
            path: if info.is_resource_request {
                String::new()
            } else {
                info.path.clone()
            },
            group: info.api_group.clone(),
            version: info.api_version.clone(),
            resource: info.resource.clone(),
            subresource: info.subresource.clone(),
            namespace: info.namespace.clone(),
            // A rule with `resourceNames` must not allow `deletecollection`, even if the selector
            // names one object.
            name: if info.verb == "deletecollection" {
                String::new()
            } else {
                info.name.clone()
            },
            field_equals: super::field_equals(&query_value(query, "fieldSelector").unwrap_or_default()),
            field_selector: field_requirements(&selector("fieldSelector")),
            label_selector: label_requirements(&selector("labelSelector")),
        }
    }

    pub(crate) fn attributes<'a>(&'a self, user: &'a UserInfo) -> Attributes<'a> {
        Attributes {
            user: user.subject(),
            verb: &self.verb,
            resource_request: self.path.is_empty(),
            path: &self.path,
            api_group: &self.group,
            resource: &self.resource,
            subresource: &self.subresource,
            namespace: &self.namespace,
            name: &self.name,
            field_equals: &self.field_equals,
        }
    }
}

/// Converts a field selector to requirements. An invalid selector yields none; the request itself
/// is rejected later.
pub(crate) fn field_requirements(selector: &str) -> Vec<Value> {
    let selector = field_selector::parse(selector).unwrap_or_default();
    let requirements = selector.requirements.iter().map(|requirement| {
        let operator = if requirement.negated { "NotIn" } else { "In" };
        json!({"key": requirement.field, "operator": operator, "values": [requirement.value]})
    });
    requirements.collect()
}

pub(crate) fn label_requirements(selector: &str) -> Vec<Value> {
    let selector = label_selector::parse(selector).unwrap_or_default();
    let requirements = selector.requirements.iter().filter_map(|requirement| {
        let operator = match requirement.operator {
            Operator::Equals | Operator::DoubleEquals | Operator::In => "In",
            Operator::NotEquals | Operator::NotIn => "NotIn",
            Operator::Exists => "Exists",
            Operator::DoesNotExist => "DoesNotExist",
            // A `SubjectAccessReview` can't express these operators.
            Operator::GreaterThan | Operator::LessThan => return None,
        };
        let mut shown = json!({"key": requirement.key, "operator": operator});
        if !requirement.values.is_empty() {
            shown["values"] = json!(requirement.values);
        }
        Some(shown)
    });
    requirements.collect()
}
