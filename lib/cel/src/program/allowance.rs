//! Limits an expression's memory and time in cases that upstream's cost model doesn't cover.
//!
//! `x + x` and `[x, x]` cost the same however large `x` is, so a short expression can double a value dozens
//! of times. This module limits the weight of values: the memory that a value would take if none of its parts
//! were shared. If a limit is exceeded, the expression fails with the cost limit error.

use crate::error::EvalError;
use crate::pattern::{MAX_SIZE, OutOfSteps, Pattern, Steps};
use crate::value::{Key, List, MapValue, Value};
use jsontree::Value as Json;

/// The maximum total size in bytes of the values that one expression creates.
/// By comparison, a request is at most 3 MiB.
const MAX_MADE: usize = 128 << 20;
/// The maximum total size in bytes of the arguments that an expression's calls read.
/// Reading that takes about a second.
const MAX_READ: usize = 2 << 30;
/// The maximum nesting depth of a value, because values are compared and dropped recursively.
const MAX_DEPTH: usize = 512;
/// The number of bytes charged for each value, in addition to its contents.
const VALUE: usize = 32;
/// Compiling a regex takes about as long as this many steps of a search, for each unit of its size.
const PATTERN: usize = 32;
/// The length of the longest number that `format` can produce.
const FORMATTED_NUMBER: usize = 1400;

/// How many more bytes an expression may allocate, and how many more it may read.
#[derive(Debug)]
pub(super) struct Allowance {
    made: usize,
    read: usize,
    pub steps: Steps,
}

impl Allowance {
    pub const FULL: Self = Self {
        made: MAX_MADE,
        read: MAX_READ,
        steps: Steps::FULL,
    };

    /// Deducts the size of a newly created value from the allowance.
    pub fn make(&mut self, value: &Value<'_>) -> Result<(), EvalError> {
        take_weight(value, 0, &mut self.made)
    }

    /// Charges for reading the arguments of a call, and rejects a call whose result would be too
    /// large to allocate.
    pub fn call(&mut self, function: &str, args: &[Value<'_>]) -> Result<(), EvalError> {
        let before = self.read;
        for arg in args {
            take_weight(arg, 0, &mut self.read)?;
        }
        let again = (before - self.read).saturating_mul(further_passes(function, args));
        take(again, &mut self.read)?;
        if growth(function, args) > self.made {
            return Err(EvalError::too_costly());
        }
        Ok(())
    }

    /// Compiles a regex at run time, and charges for it.
    pub fn compile_pattern(&mut self, text: &str) -> Result<Pattern, EvalError> {
        let pattern = Pattern::new(text);
        let size = pattern.as_ref().map_or(MAX_SIZE, Pattern::size);
        self.steps
            .take(size * PATTERN)
            .map_err(|OutOfSteps| EvalError::too_costly())?;
        pattern.map_err(|error| EvalError::new(error.to_string()))
    }
}

/// Whether a call is a cheap lookup, which neither scans its arguments nor creates a large value.
pub(super) fn is_lookup(function: &str, args: &[Value<'_>]) -> bool {
    match function {
        "_[_]" | "_[?_]" | "dyn" | "type" | "value" | "hasValue" | "or" | "orValue" | "first" | "last" => {
            true
        }
        "size" => !matches!(args, [Value::String(_)]),
        "@in" => matches!(args, [_, Value::Map(_)]),
        "_==_" | "_!=_" => args.iter().any(|arg| matches!(arg, Value::Null)),
        _ => false,
    }
}

/// Returns an upper bound for how many times a function scans its arguments after the first pass.
fn further_passes(function: &str, args: &[Value<'_>]) -> usize {
    match (function, args) {
        ("distinct", [Value::List(list)]) => list.len(),
        ("sets.contains" | "sets.intersects" | "sets.equivalent", [Value::List(a), Value::List(b)]) => {
            a.len().min(b.len())
        }
        ("indexOf" | "lastIndexOf", [Value::String(_), Value::String(part), ..]) => part.len() / 16,
        _ => 0,
    }
}

/// Returns an upper bound for the number of bytes by which a function's result is larger than its arguments.
fn growth(function: &str, args: &[Value<'_>]) -> usize {
    let (count, each) = match (function, args) {
        ("replace", [Value::String(text), Value::String(old), Value::String(new), ..]) => {
            (text.matches(&**old).count(), new.len())
        }
        ("split", [Value::String(text), Value::String(by), ..]) => (text.matches(&**by).count(), 2 * VALUE),
        ("findAll", [Value::String(text), ..]) => (text.len(), VALUE),
        ("join", [Value::List(list), Value::String(by)]) => (list.len(), by.len()),
        ("format", [_, Value::List(list)]) => (list.len(), FORMATTED_NUMBER),
        _ => (0, 0),
    };
    count.saturating_mul(each)
}

fn take(weight: usize, left: &mut usize) -> Result<(), EvalError> {
    *left = left.checked_sub(weight).ok_or_else(EvalError::too_costly)?;
    Ok(())
}

fn take_weight(value: &Value<'_>, depth: usize, left: &mut usize) -> Result<(), EvalError> {
    if depth > MAX_DEPTH {
        return Err(EvalError::too_costly());
    }
    take(VALUE, left)?;
    let mut part = |key: usize, value: &Value<'_>| {
        take(key, left)?;
        take_weight(value, depth + 1, left)
    };
    match value {
        Value::String(text) => take(text.len(), left),
        Value::Bytes(bytes) => take(bytes.len(), left),
        Value::List(List::Json(items, _)) => take(items.iter().map(json_weight).sum(), left),
        Value::Map(MapValue::Json(fields, _)) => take(fields_weight(fields), left),
        Value::List(List::Owned(items)) => items.iter().try_for_each(|item| part(0, item)),
        Value::Map(MapValue::Owned(entries) | MapValue::Nested(entries)) => {
            entries.iter().try_for_each(|(key, value)| match key {
                Key::String(text) => part(VALUE + text.len(), value),
                _ => part(VALUE, value),
            })
        }
        Value::Object(object) => object
            .fields
            .iter()
            .try_for_each(|(name, value)| part(name.len(), value)),
        Value::Optional(Some(value)) => part(0, value),
        _ => Ok(()),
    }
}

fn json_weight(json: &Json) -> usize {
    let contents = match json {
        Json::String(text) => text.len(),
        Json::Array(items) => items.iter().map(json_weight).sum(),
        Json::Object(fields) => fields_weight(fields),
        _ => 0,
    };
    VALUE + contents
}

fn fields_weight(fields: &jsontree::Map) -> usize {
    fields
        .iter()
        .map(|(name, value)| name.len() + json_weight(value))
        .sum()
}
