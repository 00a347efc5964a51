//! One way in which a state isn't the expected one.

use crate::operator::state::{Name, SECRETS};
use serde::Serialize;
use std::fmt;

const MAX_VALUE_CHARS: usize = 200;
/// Long values are shown from this far before their first difference.
const CONTEXT_CHARS: usize = 40;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub resource: String,
    pub name: String,
    /// Empty if the whole object differs.
    pub path: String,
    pub expected: String,
    pub found: String,
}

impl Difference {
    pub(super) fn new((resource, name): &Name, path: &str, values: [impl Into<String>; 2]) -> Self {
        let [expected, found] = values.map(Into::into);
        Self {
            resource: resource.clone(),
            name: name.clone(),
            path: path.to_owned(),
            expected,
            found,
        }
    }

    /// Shows the values of a field, unless they are a Secret's.
    pub(super) fn from_values(name: &Name, path: &str, values: [Option<&String>; 2]) -> Self {
        let is_secret = name.0 == SECRETS && !path.starts_with("metadata.labels");
        if is_secret && values.iter().all(Option::is_some) {
            return Self::new(name, path, ["a secret value", "another one"]);
        }
        let [this, that] = values.map(|value| value.map_or("", String::as_str));
        let equal = this
            .chars()
            .zip(that.chars())
            .take_while(|(this, that)| this == that);
        let is_long = this.chars().count().max(that.chars().count()) > MAX_VALUE_CHARS;
        let skipped = if is_long {
            equal.count().saturating_sub(CONTEXT_CHARS)
        } else {
            0
        };
        let shown = |value: Option<&String>| match value {
            None => "absent".to_owned(),
            Some(_) if is_secret => "a secret value".to_owned(),
            Some(value) => {
                let mut rest = value.chars().skip(skipped);
                let start = (skipped > 0).then_some('…').into_iter();
                let mut shown: String = start.chain(rest.by_ref().take(MAX_VALUE_CHARS)).collect();
                shown.extend(rest.next().map(|_| '…'));
                shown
            }
        };
        Self::new(name, path, values.map(shown))
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            resource,
            name,
            path,
            expected,
            found,
        } = self;
        let gap = if path.is_empty() { "" } else { " " };
        write!(
            f,
            "{resource} {name}{gap}{path}: expected {expected}, found {found}"
        )
    }
}
