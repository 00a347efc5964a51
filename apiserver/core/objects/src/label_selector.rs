//! Reads and validates label selectors in JSON. `kuberules::selector` parses and matches them.

use std::ops::Deref;

use jsontree::Value;
use kuberules::selector::Selector;
use kubeview::{Map, Object, Read, View, meta_v1};

use crate::field_error::{ErrorList, FieldError, FieldPath, invalid};
use crate::names;

pub use kuberules::selector::{Operator, ParseError, Requirement};

/// A [`Selector`] that is read from JSON and matched against JSON.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct LabelSelector(Selector);

/// Parses the text form: `a=b,c!=d,e in (f,g),h,!i`.
///
/// # Errors
/// Fails with upstream's message for a 400 response if the selector is malformed.
pub fn parse(text: &str) -> Result<LabelSelector, ParseError> {
    kuberules::selector::parse(text).map(LabelSelector)
}

impl LabelSelector {
    pub fn everything() -> Self {
        Self::default()
    }

    /// Converts a `LabelSelector` object. An absent one matches nothing, and an empty one matches everything.
    pub fn from_object(source: Option<&Value>) -> Self {
        let source = source.filter(|source| source.is_object());
        let Some(source) = source.map(meta_v1::LabelSelector::new) else {
            return Self(Selector::nothing());
        };
        let mut selector = Selector::from_labels(source.match_labels().iter());
        for expression in source.match_expressions() {
            let operator = Operator::from_name(expression.operator());
            selector.add(expression.key(), operator, expression.values());
        }
        Self(selector)
    }

    /// Converts a plain map of labels, such as the `spec.selector` of a Service.
    pub fn from_map(labels: &Value) -> Self {
        Self(Selector::from_labels(Map::<&str>::read(Some(labels)).iter()))
    }

    /// Whether the object's `metadata.labels` match.
    pub fn matches(&self, object: &Value) -> bool {
        self.matches_map(Object::new(object).metadata().labels().raw())
    }

    /// Whether a map of labels matches.
    pub fn matches_map(&self, labels: Option<&Value>) -> bool {
        self.matches_labels(|key| labels?.get(key)?.as_str())
    }
}

impl Deref for LabelSelector {
    type Target = Selector;

    fn deref(&self) -> &Selector {
        &self.0
    }
}

/// Validates a `LabelSelector` object (`ValidateLabelSelector`).
pub fn validate(selector: meta_v1::LabelSelector<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let labels = path.child("matchLabels");
    for (key, value) in selector.match_labels().iter() {
        errors.extend(invalid(&labels, key, names::qualified_name(key)));
        errors.extend(invalid(&labels, value, names::label_value(value)));
    }
    for (i, expression) in selector.match_expressions().iter().enumerate() {
        let path = path.child("matchExpressions").index(i);
        let key = expression.key();
        let operator = expression.operator();
        let values = expression.values();
        match Operator::from_name(operator) {
            Some(Operator::In | Operator::NotIn) if values.is_empty() => {
                let why = "must be specified when `operator` is 'In' or 'NotIn'";
                errors.push(FieldError::required(&path.child("values"), why));
            }
            Some(Operator::Exists | Operator::DoesNotExist) if !values.is_empty() => {
                let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                errors.push(FieldError::forbidden(&path.child("values"), why));
            }
            Some(_) => {}
            None => {
                let why = "not a valid selector operator";
                errors.push(FieldError::invalid(&path.child("operator"), operator, why));
            }
        }
        errors.extend(invalid(&path.child("key"), key, names::qualified_name(key)));
        for (j, value) in values.iter().enumerate() {
            errors.extend(invalid(
                &path.child("values").index(j),
                value,
                names::label_value(value),
            ));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

    #[test]
    fn object_selectors_match_as_upstream() {
        let pod = json!({"metadata": {"labels": {"app": "web"}}});
        let selector = |value: Value| LabelSelector::from_object(Some(&value)).matches(&pod);
        assert!(selector(json!({})));
        assert!(!LabelSelector::from_object(None).matches(&pod));
        assert!(selector(json!({"matchLabels": {"app": "web"}})));
        assert!(selector(
            json!({"matchExpressions": [{"key": "app", "operator": "In", "values": ["web", "x"]}]})
        ));
        assert!(selector(
            json!({"matchExpressions": [{"key": "x", "operator": "DoesNotExist"}]})
        ));
        assert!(!selector(
            json!({"matchExpressions": [{"key": "x", "operator": "Exists"}]})
        ));
        let bad =
            json!({"matchExpressions": [{"key": "x", "operator": "In"}, {"key": "y", "operator": "Huh"}]});
        let errors = validate(View::new(&bad), &FieldPath::new("spec.selector"));
        assert_eq!(errors.len(), 2, "{errors:?}");
    }
}
