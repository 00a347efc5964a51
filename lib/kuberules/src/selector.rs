//! Label selectors. Source: apimachinery's `labels.Selector` and `metav1.LabelSelectorAsSelector`.
//!
//! A [`Selector`] is built once and matched often.
//! [`selects`] matches the API's `LabelSelector` without allocating.

mod parser;
#[cfg(test)]
mod tests;

pub use parser::{ParseError, parse};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use std::collections::BTreeMap;
use std::fmt;

pub type Labels = BTreeMap<String, String>;

/// The operator of a requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operator {
    Equals,
    DoubleEquals,
    NotEquals,
    In,
    NotIn,
    Exists,
    DoesNotExist,
    GreaterThan,
    LessThan,
}

/// One requirement of a selector, such as `env in (a,b)`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Requirement {
    pub key: String,
    pub operator: Operator,
    /// The values, sorted and deduplicated.
    pub values: Vec<String>,
}

/// A label selector. All requirements must hold, so the default selector matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector {
    pub requirements: Vec<Requirement>,
    matches_nothing: bool,
}

impl Operator {
    /// Returns the operator of this name in `matchExpressions`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "In" => Some(Self::In),
            "NotIn" => Some(Self::NotIn),
            "Exists" => Some(Self::Exists),
            "DoesNotExist" => Some(Self::DoesNotExist),
            _ => None,
        }
    }

    /// Whether a label's `value` meets the requirement. `is_listed` tests whether `values` contains a string.
    #[inline]
    fn holds(self, value: Option<&str>, values: &[String], is_listed: impl Fn(&str) -> bool) -> bool {
        let order = || {
            let [bound] = values else { return None };
            Some(value?.parse::<i64>().ok()?.cmp(&bound.parse().ok()?))
        };
        match self {
            Self::Equals | Self::DoubleEquals | Self::In => value.is_some_and(is_listed),
            Self::NotEquals | Self::NotIn => !value.is_some_and(is_listed),
            Self::Exists => value.is_some(),
            Self::DoesNotExist => value.is_none(),
            Self::GreaterThan => order().is_some_and(|order| order.is_gt()),
            Self::LessThan => order().is_some_and(|order| order.is_lt()),
        }
    }
}

impl Requirement {
    pub fn new(key: &str, operator: Operator, values: impl IntoIterator<Item: Into<String>>) -> Self {
        let mut values: Vec<String> = values.into_iter().map(Into::into).collect();
        values.sort_unstable();
        values.dedup();
        Self {
            key: key.to_owned(),
            operator,
            values,
        }
    }

    /// Whether the requirement holds for a label with this value, or for an absent label.
    #[inline]
    pub fn matches(&self, value: Option<&str>) -> bool {
        self.operator
            .holds(value, &self.values, |value| match self.values.as_slice() {
                [only] => only == value,
                sorted => sorted.binary_search_by(|other| other.as_str().cmp(value)).is_ok(),
            })
    }
}

impl Selector {
    /// Returns the selector that matches no object, as an absent `LabelSelector` does.
    pub fn nothing() -> Self {
        Self {
            requirements: Vec::new(),
            matches_nothing: true,
        }
    }

    /// Converts a map of labels, such as the selector of a Service.
    pub fn from_labels(labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> Self {
        let mut selector = Self::default();
        for (key, value) in labels {
            selector.add(key.as_ref(), Some(Operator::Equals), [value.as_ref()]);
        }
        selector
    }

    pub fn from_label_selector(source: &LabelSelector) -> Self {
        let mut selector = Self::from_labels(source.match_labels.iter().flatten());
        for expression in source.match_expressions.iter().flatten() {
            let operator = Operator::from_name(&expression.operator);
            selector.add(&expression.key, operator, expression.values.iter().flatten());
        }
        selector
    }

    /// Adds a requirement. With an unknown operator, which validation rejects, the selector matches nothing.
    pub fn add(
        &mut self,
        key: &str,
        operator: Option<Operator>,
        values: impl IntoIterator<Item: Into<String>>,
    ) {
        match operator {
            Some(operator) => self.requirements.push(Requirement::new(key, operator, values)),
            None => self.matches_nothing = true,
        }
    }

    /// Adds the requirements of `other`.
    pub fn extend(&mut self, other: Self) {
        self.requirements.extend(other.requirements);
        self.matches_nothing |= other.matches_nothing;
    }

    /// Returns the number of requirements, as a measure of what a match costs.
    pub fn size(&self) -> usize {
        self.requirements.len()
    }

    /// Whether the selector has no requirements, and so matches every object.
    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.matches_nothing && self.requirements.is_empty()
    }

    #[inline]
    pub fn matches(&self, labels: &Labels) -> bool {
        self.matches_labels(|key| labels.get(key).map(String::as_str))
    }

    /// Whether a set of labels matches. `get` returns the value of a label.
    #[inline]
    pub fn matches_labels<'a>(&self, get: impl Fn(&str) -> Option<&'a str>) -> bool {
        let holds = |requirement: &Requirement| requirement.matches(get(&requirement.key));
        !self.matches_nothing && self.requirements.iter().all(holds)
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let values = self.values.join(",");
        match self.operator {
            Operator::Equals => write!(f, "{key}={values}"),
            Operator::DoubleEquals => write!(f, "{key}=={values}"),
            Operator::NotEquals => write!(f, "{key}!={values}"),
            Operator::In => write!(f, "{key} in ({values})"),
            Operator::NotIn => write!(f, "{key} notin ({values})"),
            Operator::Exists => write!(f, "{key}"),
            Operator::DoesNotExist => write!(f, "!{key}"),
            Operator::GreaterThan => write!(f, "{key}>{values}"),
            Operator::LessThan => write!(f, "{key}<{values}"),
        }
    }
}

/// Prints the syntax that [`parse`] reads, with the requirements sorted by key.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut sorted: Vec<_> = self.requirements.iter().collect();
        sorted.sort_by_key(|requirement| &requirement.key);
        let texts: Vec<_> = sorted.iter().map(ToString::to_string).collect();
        f.write_str(&texts.join(","))
    }
}

/// Whether `selector` selects an object with these labels. An empty selector selects everything.
pub fn selects(selector: &LabelSelector, labels: Option<&Labels>) -> bool {
    let mut expressions = selector.match_expressions.iter().flatten();
    selector
        .match_labels
        .iter()
        .all(|wanted| includes(labels, wanted))
        && expressions.all(|expression| {
            let value = labels.and_then(|labels| labels.get(&expression.key));
            let values = expression.values.as_deref().unwrap_or_default();
            expression_holds(&expression.operator, values, value.map(String::as_str))
        })
}

/// Whether a label's `value` meets an entry of `matchExpressions`. An unknown operator matches nothing.
pub(crate) fn expression_holds(operator: &str, values: &[String], value: Option<&str>) -> bool {
    let is_listed = |value: &str| values.iter().any(|listed| listed == value);
    Operator::from_name(operator).is_some_and(|operator| operator.holds(value, values, is_listed))
}

/// Whether the selector is empty, and so selects everything.
pub fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_none_or(BTreeMap::is_empty)
        && selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
}

/// Whether the labels contain all `wanted` pairs, as the selectors of Services and
/// ReplicationControllers require.
pub fn includes(labels: Option<&Labels>, wanted: &Labels) -> bool {
    let has = |(key, value)| labels.and_then(|labels| labels.get::<String>(key)) == Some(value);
    wanted.iter().all(has)
}
