//! Validates custom resources against their schema, with upstream's messages
//! (`kube-openapi/pkg/validation/validate`, 1.36).
//!
//! On update, only changed values are validated, so an unchanged value may stay even if the schema has become
//! stricter (`CRDValidationRatcheting`).

use std::cmp::Reverse;

use jsontree::Value;
use kubecel::Steps;

use super::format;
use super::schema::{Checks, ListType, Node};
use crate::field_error::{ErrorList, FieldError, FieldPath, quote};

/// Validates the value `new`. `at` is its field path, and is empty for a whole object.
pub(super) fn validate(node: &Node, new: &Value, old: Option<&Value>, at: &str) -> ErrorList {
    let mut walk = Walk {
        at: FieldPath::new(at),
        steps: Steps::FULL,
        errors: ErrorList::new(),
        effort: 0,
    };
    walk.value(node, new, old, "");
    walk.errors
}

struct Walk {
    at: FieldPath,
    steps: Steps,
    errors: ErrorList,
    /// How many checks have run, counted as upstream's `MatchCount`.
    effort: usize,
}

/// The result of validating a value against one alternative of `anyOf`, `oneOf`, `allOf` or `not`.
struct Outcome {
    errors: ErrorList,
    effort: usize,
}

impl Outcome {
    fn is_valid(&self) -> bool {
        self.errors.is_empty()
    }
}

/// Returns the first valid alternative, or else the first of those that say most about the value.
fn closest(outcomes: Vec<Outcome>) -> Option<Outcome> {
    let rank = |outcome: &Outcome| (!outcome.is_valid()).then_some(Reverse(outcome.effort));
    outcomes.into_iter().min_by_key(rank)
}

/// Returns what a value adds to [`Walk::effort`], without its fields, items and alternatives.
fn effort(node: &Node, value: &Value) -> usize {
    let base_effort = match value {
        Value::Number(_) | Value::Array(_) => 6,
        Value::String(_) | Value::Object(_) => 5,
        Value::Null | Value::Bool(_) => 4,
    };
    if node.format.is_empty() {
        base_effort
    } else {
        base_effort + 3
    }
}

/// Returns the OpenAPI name of a value's JSON type.
pub(super) fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if !number.is_i64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Returns a double as an integer, if it is whole and small enough to be exact.
#[expect(clippy::cast_possible_truncation, reason = "the number is whole and in range")]
pub(super) fn as_integer(number: f64) -> Option<i64> {
    (number.fract() == 0.0 && number.abs() < 2_f64.powi(53)).then_some(number as i64)
}

/// Whether a number is a multiple of `factor`: exactly for integers, and otherwise within a relative error.
fn is_multiple(value: &Value, factor: f64) -> bool {
    if let (Some(value), Some(factor)) = (value.as_i64(), as_integer(factor)) {
        return value.checked_rem(factor) == Some(0);
    }
    let times = value.as_f64().unwrap_or_default() / factor;
    times.abs() < 2_f64.powi(53) && (times - times.round()).abs() <= 1e-9 * times.round().abs()
}

/// Formats a number as Go's `%v` does.
fn number(value: f64) -> String {
    if value.fract() == 0.0 && value.abs() < 1e15 {
        format!("{value:.0}")
    } else {
        value.to_string()
    }
}

fn child(name: &str, field: &str) -> String {
    if name.is_empty() {
        field.to_owned()
    } else {
        format!("{name}.{field}")
    }
}

impl Walk {
    fn field(&self, name: &str) -> FieldPath {
        if name.is_empty() {
            self.at.clone()
        } else {
            self.at.child(name)
        }
    }

    fn invalid(&mut self, name: &str, value: impl Into<Value>, why: &str) {
        let path = self.field(name);
        self.errors
            .push(FieldError::invalid(&path, value, format!("{name} in body {why}")));
    }

    /// Reports an `anyOf`, `oneOf`, `allOf` or `not` error.
    /// As in upstream, the field is named in the message, not in the path.
    fn about_choice(&mut self, name: &str, why: &str) {
        self.errors.push(FieldError::invalid(
            &self.at,
            "",
            format!("{} {why}", quote(name)),
        ));
    }

    fn wrong_type(&mut self, name: &str, expected: &str, found: &str) {
        let path = self.field(name);
        let why = format!("{name} in body must be of type {expected}: {}", quote(found));
        self.errors.push(FieldError::type_invalid(&path, found, why));
    }

    fn value(&mut self, node: &Node, new: &Value, old: Option<&Value>, name: &str) {
        if is_unchanged(node, new, old) {
            return;
        }
        if new.is_null() {
            if !node.types.is_empty() && !node.nullable {
                self.wrong_type(name, &node.types.join(","), "null");
            }
            if let Some(checks) = &node.checks {
                self.one_of_values(checks, new, name);
            }
            return;
        }
        self.effort += effort(node, new);
        self.types(node, new, name);
        if let Some(checks) = &node.checks {
            self.choices(checks, new, name);
            self.scalars(node, checks, new, name);
        }
        if let Value::String(text) = new
            && !format::is_valid(&node.format, text)
        {
            self.wrong_type(name, &node.format, text);
        }
        match new {
            Value::Array(list) => self.list(node, list, old, name),
            Value::Object(map) => {
                if let Some(checks) = &node.checks {
                    self.sizes_of_object(checks, map.len(), name);
                }
                for (key, value) in map {
                    let schema = node.field(key);
                    if let Some(schema) = schema {
                        let before = old.and_then(|old| old.get(key));
                        self.value(schema, value, before, &child(name, key));
                    } else if node.allows_other_fields == Some(false) {
                        let why = format!("{} in body is a forbidden property", child(name, key));
                        self.errors
                            .push(FieldError::invalid(&self.field(name), key.as_str(), why));
                    }
                }
                for field in node.checks.iter().flat_map(|checks| &checks.required) {
                    if !map.contains_key(field) {
                        let path = self.field(&child(name, field));
                        self.errors.push(FieldError::required(&path, ""));
                    }
                }
            }
            _ => {}
        }
        if let Some(checks) = &node.checks {
            self.one_of_values(checks, new, name);
        }
    }

    fn types(&mut self, node: &Node, value: &Value, name: &str) {
        let found = type_of(value);
        let allowed = |wanted: &str| node.types.contains(&wanted);
        let whole = value.as_f64().and_then(as_integer).is_some();
        let fits = node.types.is_empty()
            || allowed(found)
            || (found == "number" && whole && allowed("integer"))
            || (found == "integer" && allowed("number"));
        if !fits {
            self.wrong_type(name, &node.types.join(","), found);
        }
        let Value::Number(number) = value else { return };
        let integer = number.as_i64().or_else(|| as_integer(number.as_f64()?));
        let wanted = match (node.types, node.format.as_str()) {
            (["integer"], "int32") if integer.is_none_or(|integer| i32::try_from(integer).is_err()) => {
                "integer with format int32"
            }
            (["integer"], "int64") if integer.is_none() => "integer with format int64",
            (["integer"], _) if integer.is_none() => "integer (default format)",
            (["number"], "float")
                if number
                    .as_f64()
                    .is_some_and(|number| number.abs() > f32::MAX.into()) =>
            {
                "number with format float"
            }
            _ => return,
        };
        let why = format!("Checked value must be of type {wanted} in {name}");
        self.errors.push(FieldError::invalid(&self.at, "", why));
    }

    fn one_of_values(&mut self, checks: &Checks, value: &Value, name: &str) {
        let same = |known: &Value| {
            known == value
                || matches!((known, value), (Value::Number(a), Value::Number(b)) if a.as_f64() == b.as_f64())
        };
        if checks.one_of_values.is_empty() || checks.one_of_values.iter().any(same) {
            return;
        }
        let supported: Vec<String> = checks
            .one_of_values
            .iter()
            .map(|known| known.as_str().map_or_else(|| known.to_string(), str::to_owned))
            .collect();
        let supported: Vec<&str> = supported.iter().map(String::as_str).collect();
        let path = self.field(name);
        self.errors
            .push(FieldError::not_supported(&path, value.clone(), &supported));
    }

    fn scalars(&mut self, node: &Node, checks: &Checks, value: &Value, name: &str) {
        match value {
            Value::String(text) => self.text(checks, text, name),
            Value::Number(found) => {
                // Upstream compares an integer with the whole part of a limit. A value passes if it meets the
                // limit in either form, so that this doesn't refuse what the schema allows.
                let truncates = found.is_i64() && node.types != ["integer"];
                let forms = |limit: f64| [limit, if truncates { limit.trunc() } else { limit }].into_iter();
                let found = found.as_f64().unwrap_or_default();
                if let Some(maximum) = checks.maximum {
                    let exclusive = checks.exclusive_maximum;
                    if forms(maximum).all(|maximum| found > maximum || (exclusive && found >= maximum)) {
                        let or_equal = if exclusive { "" } else { " or equal to" };
                        let why = format!("should be less than{or_equal} {}", number(maximum));
                        self.invalid(name, value.clone(), &why);
                    }
                }
                if let Some(minimum) = checks.minimum {
                    let exclusive = checks.exclusive_minimum;
                    if forms(minimum).all(|minimum| found < minimum || (exclusive && found <= minimum)) {
                        let or_equal = if exclusive { "" } else { " or equal to" };
                        let why = format!("should be greater than{or_equal} {}", number(minimum));
                        self.invalid(name, value.clone(), &why);
                    }
                }
                if let Some(factor) = checks.multiple_of
                    && factor > 0.0
                    && !forms(factor).any(|factor| is_multiple(value, factor))
                {
                    let why = format!("should be a multiple of {}", number(factor));
                    self.invalid(name, value.clone(), &why);
                }
            }
            _ => {}
        }
    }

    /// Checks a string's length and pattern, and reports only the first violation.
    fn text(&mut self, checks: &Checks, text: &str, name: &str) {
        let length = text.chars().count();
        if let Some(max) = checks.max_length.filter(|max| length > *max) {
            let path = self.field(name);
            self.errors.push(FieldError::too_long(&path, max));
        } else if let Some(min) = checks.min_length.filter(|min| length < *min) {
            self.invalid(name, text, &format!("should be at least {min} chars long"));
        } else if let Some(pattern) = &checks.pattern {
            let why = match pattern
                .regex()
                .as_ref()
                .map(|regex| regex.is_match(text, &mut self.steps))
            {
                Ok(Ok(true)) => return,
                Ok(Ok(false)) => format!("should match '{}'", pattern.text),
                Ok(Err(error)) => format!("should match '{}', but {error}", pattern.text),
                Err(error) => format!("should match '{}, but pattern is invalid: {error}'", pattern.text),
            };
            self.invalid(name, text, &why);
        }
    }

    fn list(&mut self, node: &Node, list: &[Value], old: Option<&Value>, name: &str) {
        if let Some(items) = &node.items {
            for (index, value) in list.iter().enumerate() {
                let before = same_item(&node.list, value, index, old);
                self.value(items, value, before, &format!("{name}[{index}]"));
            }
        }
        let Some(checks) = &node.checks else { return };
        if let Some(min) = checks.min_items.filter(|min| list.len() < *min) {
            self.invalid(name, list.len(), &format!("should have at least {min} items"));
        }
        if let Some(max) = checks.max_items.filter(|max| list.len() > *max) {
            let path = self.field(name);
            self.errors.push(FieldError::too_many(&path, list.len(), max));
        }
        let repeated = |(index, value): (usize, &Value)| list[..index].contains(value);
        if checks.unique_items && list.iter().enumerate().any(repeated) {
            self.invalid(name, "", "shouldn't contain duplicates");
        }
    }

    fn sizes_of_object(&mut self, checks: &Checks, size: usize, name: &str) {
        if let Some(min) = checks.min_properties.filter(|min| size < *min) {
            self.invalid(name, size, &format!("should have at least {min} properties"));
        }
        if let Some(max) = checks.max_properties.filter(|max| size > *max) {
            let path = self.field(name);
            self.errors.push(FieldError::too_many(&path, size, max));
        }
    }

    fn alternative(&mut self, node: &Node, value: &Value, name: &str) -> Outcome {
        let errors = std::mem::take(&mut self.errors);
        let effort = std::mem::take(&mut self.effort);
        self.value(node, value, None, name);
        Outcome {
            errors: std::mem::replace(&mut self.errors, errors),
            effort: std::mem::replace(&mut self.effort, effort),
        }
    }

    fn report(&mut self, outcomes: impl IntoIterator<Item = Outcome>) {
        for outcome in outcomes {
            self.errors.extend(outcome.errors);
            self.effort += outcome.effort;
        }
    }

    fn choices(&mut self, checks: &Checks, value: &Value, name: &str) {
        let [any_of, one_of, all_of] = [&checks.any_of, &checks.one_of, &checks.all_of].map(|nodes| {
            nodes
                .iter()
                .map(|node| self.alternative(node, value, name))
                .collect::<Vec<_>>()
        });
        let valid = |outcomes: &[Outcome]| outcomes.iter().filter(|outcome| outcome.is_valid()).count();
        if !any_of.is_empty() && valid(&any_of) == 0 {
            self.about_choice(name, "must validate at least one schema (anyOf)");
        }
        self.report(closest(any_of));
        match valid(&one_of) {
            _ if one_of.is_empty() => {}
            1 => self.report(closest(one_of)),
            0 => {
                let why = "must validate one and only one schema (oneOf). Found none valid";
                self.about_choice(name, why);
                self.report(closest(one_of));
            }
            count => {
                let why = format!(
                    "must validate one and only one schema (oneOf). Found {count} valid alternatives"
                );
                self.about_choice(name, &why);
            }
        }
        let passed = valid(&all_of);
        let has_failed = passed < all_of.len();
        self.report(all_of);
        if has_failed {
            let none = if passed == 0 { ". None validated" } else { "" };
            self.about_choice(name, &format!("must validate all the schemas (allOf){none}"));
        }
        if let Some(not) = &checks.not
            && self.alternative(not, value, name).is_valid()
        {
            self.about_choice(name, "must not validate the schema (not)");
        }
    }
}

/// Whether a value is the same as before, apart from the order of the items in lists of type `map`
/// (`CachedDeepEqual` in `apiserver/pkg/cel/common/equality.go`).
pub(super) fn is_unchanged(node: &Node, new: &Value, old: Option<&Value>) -> bool {
    match (new, old) {
        (_, None) => false,
        _ if old == Some(new) => true,
        _ if !node.below.keyed_lists => false,
        (Value::Object(fields), Some(Value::Object(before))) if fields.len() == before.len() => {
            fields.iter().all(|(key, value)| match node.field(key) {
                Some(node) => is_unchanged(node, value, before.get(key)),
                None => before.get(key) == Some(value),
            })
        }
        (Value::Array(list), Some(Value::Array(before))) if list.len() == before.len() => {
            node.items.as_deref().is_some_and(|items| {
                let mut each = list.iter().enumerate();
                each.all(|(index, item)| is_unchanged(items, item, same_item(&node.list, item, index, old)))
            })
        }
        _ => false,
    }
}

/// Finds the item of the old list with the same keys as `item`, which is at `index`.
/// Only lists of type `map` have keys.
pub(super) fn same_item<'a>(
    list: &ListType,
    item: &Value,
    index: usize,
    old: Option<&'a Value>,
) -> Option<&'a Value> {
    let ListType::Map(keys) = list else { return None };
    let old = old?.as_array()?;
    let mut candidates = old.get(index).into_iter().chain(old);
    candidates.find(|before| keys.iter().all(|key| before.get(key) == item.get(key)))
}
