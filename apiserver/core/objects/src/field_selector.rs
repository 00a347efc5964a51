//! Field selectors: `metadata.name=x,status.phase!=Running`.
//!
//! The grammar follows `apimachinery/pkg/fields/selector.go`; which fields a resource has follows the label
//! conversion functions of each group (`pkg/apis/*/v1/conversion.go`, 1.36).

use jsontree::Value;
use kubeview::View;
use kubeview::batch_v1::Job;
use kubeview::core_v1::{Event, Node, Pod, ReplicationController};

use crate::status::ApiError;
use crate::tree;

/// One requirement of a field selector, such as `status.phase!=Running`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldRequirement {
    pub field: String,
    pub value: String,
    /// True for `!=`, false for `=` and `==`.
    pub negated: bool,
}

/// A field selector. An object must meet all of its requirements.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct FieldSelector {
    pub requirements: Vec<FieldRequirement>,
}

impl FieldSelector {
    pub fn is_empty(&self) -> bool {
        self.requirements.is_empty()
    }

    /// The value that a field must have, if the selector fixes it.
    pub fn exact(&self, field: &str) -> Option<&str> {
        self.requirements
            .iter()
            .find(|req| req.field == field && !req.negated)
            .map(|req| req.value.as_str())
    }

    /// Whether the object matches. `rule` must be the one that the selector was validated with.
    pub fn matches(&self, object: &Value, rule: &FieldRule) -> bool {
        self.requirements
            .iter()
            .all(|req| (rule.value_of(&req.field, object) == req.value) != req.negated)
    }
}

/// A field selector is malformed. The messages are upstream's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("invalid selector: '{selector}'; can't understand '{term}'")]
    NoOperator { selector: String, term: String },
    #[error("invalid field selector: invalid escape sequence: \\{0}")]
    InvalidEscape(String),
    #[error("invalid field selector: unescaped character in value: {0}")]
    Unescaped(char),
}

/// Parses the text form of a field selector.
pub fn parse(text: &str) -> Result<FieldSelector, ParseError> {
    let mut requirements = Vec::new();
    for term in split_terms(text) {
        if term.is_empty() {
            continue;
        }
        let (field, negated, value) = split_term(term).ok_or_else(|| ParseError::NoOperator {
            selector: text.to_owned(),
            term: term.to_owned(),
        })?;
        let value = unescape(value)?;
        requirements.push(FieldRequirement {
            field: field.to_owned(),
            value,
            negated,
        });
    }
    Ok(FieldSelector { requirements })
}

/// Splits the selector at unescaped commas.
fn split_terms(text: &str) -> Vec<&str> {
    let mut terms = Vec::new();
    let mut start = 0;
    let mut escaped = false;
    for (i, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            ',' => {
                terms.push(&text[start..i]);
                start = i + 1;
            }
            _ => {}
        }
    }
    terms.push(&text[start..]);
    terms
}

fn split_term(term: &str) -> Option<(&str, bool, &str)> {
    for (i, _) in term.char_indices() {
        let rest = &term[i..];
        for (operator, negated) in [("!=", true), ("==", false), ("=", false)] {
            if let Some(value) = rest.strip_prefix(operator) {
                return Some((&term[..i], negated, value));
            }
        }
    }
    None
}

fn unescape(value: &str) -> Result<String, ParseError> {
    let mut text = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some(c @ ('\\' | ',' | '=')) => text.push(c),
                other => return Err(ParseError::InvalidEscape(other.into_iter().collect())),
            },
            ',' | '=' => return Err(ParseError::Unescaped(c)),
            c => text.push(c),
        }
    }
    Ok(text)
}

/// The fields of a resource that selectors support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldRule {
    namespaced: bool,
    /// The supported fields besides name and namespace. Most are the dotted path of their value.
    extra: Vec<String>,
    /// Whether upstream has a field label conversion function for this resource.
    /// If so, the error for an unknown field has a different message.
    has_label_conversion: bool,
}

impl FieldRule {
    /// Returns the selectable fields of a built-in resource.
    pub fn built_in(group: &str, plural: &str, namespaced: bool) -> Self {
        let fields: &[&str] = match (group, plural) {
            ("", "pods") => &[
                "spec.nodeName",
                "spec.restartPolicy",
                "spec.schedulerName",
                "spec.serviceAccountName",
                "spec.hostNetwork",
                "status.phase",
                "status.podIP",
                "status.podIPs",
                "status.nominatedNodeName",
            ],
            ("", "namespaces") => &["status.phase"],
            ("", "nodes") => &["spec.unschedulable"],
            ("", "secrets") => &["type"],
            ("", "services") => &["spec.clusterIP", "spec.type"],
            ("", "replicationcontrollers") | ("apps", "replicasets") => &["status.replicas"],
            ("batch", "jobs") => &["status.successful"],
            ("certificates.k8s.io", "certificatesigningrequests") => &["spec.signerName"],
            ("resource.k8s.io", "resourceslices") => &["spec.nodeName", "spec.driver"],
            ("", "events") => &[
                "involvedObject.kind",
                "involvedObject.namespace",
                "involvedObject.name",
                "involvedObject.uid",
                "involvedObject.apiVersion",
                "involvedObject.resourceVersion",
                "involvedObject.fieldPath",
                "reason",
                "reportingComponent",
                "source",
                "type",
            ],
            ("events.k8s.io", "events") => &[
                "regarding.kind",
                "regarding.namespace",
                "regarding.name",
                "regarding.uid",
                "regarding.apiVersion",
                "regarding.resourceVersion",
                "regarding.fieldPath",
                "reason",
                "reportingController",
                "type",
            ],
            _ => &[],
        };
        let mut rule = Self::custom(
            namespaced,
            fields.iter().map(|field| (*field).to_owned()).collect(),
        );
        rule.has_label_conversion = !fields.is_empty() && (group, plural) != ("apps", "replicasets");
        rule
    }

    /// Returns the selectable fields of a custom resource, given its `selectableFields` without leading dots.
    pub fn custom(namespaced: bool, fields: Vec<String>) -> Self {
        Self {
            namespaced,
            extra: fields,
            has_label_conversion: false,
        }
    }

    /// Whether selectors may use `field`.
    pub fn supports(&self, field: &str) -> bool {
        field == "metadata.name"
            || (field == "metadata.namespace" && (self.namespaced || !self.has_label_conversion))
            || self.extra.iter().any(|known| known == field)
    }

    /// Every field that can be selected.
    pub fn fields(&self) -> Vec<&str> {
        let mut fields = vec!["metadata.name"];
        if self.namespaced {
            fields.push("metadata.namespace");
        }
        fields.extend(self.extra.iter().map(String::as_str));
        fields
    }

    /// # Errors
    /// 400 for the first field that cannot be selected.
    pub fn check(&self, selector: &FieldSelector) -> Result<(), ApiError> {
        match selector
            .requirements
            .iter()
            .find(|req| !self.supports(&req.field))
        {
            None => Ok(()),
            Some(req) if self.has_label_conversion || !self.extra.is_empty() => Err(ApiError::bad_request(
                format!("field label not supported: {}", req.field),
            )),
            Some(req) => Err(ApiError::bad_request(format!(
                "{} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"",
                crate::field_error::quote(&req.field)
            ))),
        }
    }

    /// Returns a field's value as the string that selectors compare, with upstream's defaults for
    /// missing fields.
    pub fn value_of(&self, field: &str, object: &Value) -> String {
        match field {
            "metadata.name" => return tree::name(object).to_owned(),
            "metadata.namespace" => return tree::namespace(object).to_owned(),
            // Upstream accepts this field, but gives it no value.
            "status.podIPs" => return String::new(),
            "status.successful" => return Job::new(object).status().succeeded().to_string(),
            "status.replicas" => return ReplicationController::new(object).status().replicas().to_string(),
            "source" => {
                return match Event::new(object).source().component() {
                    "" => Event::new(object).reporting_component().to_owned(),
                    component => component.to_owned(),
                };
            }
            "spec.unschedulable" => return Node::new(object).spec().unschedulable().to_string(),
            "spec.hostNetwork" => return Pod::new(object).spec().host_network().to_string(),
            _ => {}
        }
        if !self.extra.iter().any(|known| known == field) {
            return String::new();
        }
        let path: Vec<&str> = field.split('.').collect();
        match tree::at(object, &path) {
            Some(Value::String(text)) => text.clone(),
            Some(Value::Bool(flag)) => flag.to_string(),
            Some(Value::Number(number)) => number.to_string(),
            _ => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

    #[test]
    fn selectors_parse_match_and_reject() {
        let rule = FieldRule::built_in("", "pods", true);
        let pod = json!({"metadata": {"name": "a", "namespace": "d"}, "spec": {"nodeName": "n"}, "status": {"phase": "Running"}});
        let matches = |text: &str| parse(text).unwrap().matches(&pod, &rule);
        assert!(matches(""));
        assert!(matches(
            "spec.nodeName=n,status.phase!=Succeeded,status.phase!=Failed"
        ));
        assert!(!matches("spec.nodeName=m"));
        assert!(matches("metadata.name==a"));
        assert!(matches("spec.hostNetwork=false"));
        assert!(
            parse("a")
                .unwrap_err()
                .to_string()
                .contains("can't understand 'a'")
        );
        assert_eq!(parse(r"a=b\,c").unwrap().exact("a"), Some("b,c"));

        let refused = rule.check(&parse("foo=bar").unwrap()).unwrap_err();
        assert_eq!(
            (refused.code, refused.message.as_str()),
            (400, "field label not supported: foo")
        );
        let plain = FieldRule::built_in("", "configmaps", true);
        assert_eq!(
            plain.check(&parse("foo=bar").unwrap()).unwrap_err().message,
            "\"foo\" is not a known field selector: only \"metadata.name\", \"metadata.namespace\""
        );
    }

    #[test]
    fn events_are_found_by_their_object() {
        let rule = FieldRule::built_in("", "events", true);
        let event = json!({"involvedObject": {"name": "n1", "kind": "Node"}, "reason": "Ready"});
        let selector = parse(
            "involvedObject.uid=,involvedObject.name=n1,involvedObject.namespace=,involvedObject.kind=Node",
        )
        .unwrap();
        rule.check(&selector).unwrap();
        assert!(selector.matches(&event, &rule));
    }
}
