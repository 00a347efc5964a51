//! String formatting, as in `"%s".format([...])`. Follows `ext/formatting.go` of `cel-go`.

use super::conversion::{double, plain, with_go_exponent};
use crate::error::EvalError;
use crate::value::Value;

/// The maximum precision of a formatted number. `DIGITS` is the default precision.
const MAX_DIGITS: usize = 1000;
const DIGITS: usize = 6;

pub(super) fn format(template: &str, values: &[Value<'_>]) -> Result<String, EvalError> {
    let mut text = String::new();
    let mut values_left = values.iter().enumerate();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('%') {
        text.push_str(before);
        if let Some(after) = after.strip_prefix('%') {
            text.push('%');
            rest = after;
            continue;
        }
        let (precision, after) = precision(after)?;
        let verb = after
            .chars()
            .next()
            .ok_or_else(|| EvalError::new("unexpected end of string"))?;
        rest = &after[verb.len_utf8()..];
        let Some((index, value)) = values_left.next() else {
            return Err(EvalError::new(format!("index {} out of range", values.len())));
        };
        let formatted = clause(verb, precision, value).ok_or_else(|| {
            EvalError::new(format!(
                "error during formatting: %{verb} cannot format argument {index} of type {}",
                value.ty()
            ))
        })?;
        text.push_str(&formatted);
    }
    text.push_str(rest);
    Ok(text)
}

fn precision(text: &str) -> Result<(usize, &str), EvalError> {
    let Some(text) = text.strip_prefix('.') else {
        return Ok((DIGITS, text));
    };
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let digits = text[..end].parse().ok().filter(|digits| *digits <= MAX_DIGITS);
    let digits = digits.ok_or_else(|| EvalError::new("error while converting precision to integer"))?;
    Ok((digits, &text[end..]))
}

fn clause(verb: char, precision: usize, value: &Value<'_>) -> Option<String> {
    let number = match value {
        Value::Int(value) => Some(*value as f64),
        Value::Uint(value) => Some(*value as f64),
        Value::Double(value) => Some(*value),
        _ => None,
    };
    match (verb, value) {
        ('s', _) => shown(value, false),
        ('d', Value::Int(_) | Value::Uint(_)) => Some(plain(value)),
        ('d', Value::Double(value)) if !value.is_finite() => Some(special(*value)),
        ('f' | 'e', _) => {
            let number = number?;
            if !number.is_finite() {
                return Some(special(number));
            }
            if verb == 'f' {
                return Some(format!("{number:.precision$}"));
            }
            Some(with_go_exponent(&format!("{number:.precision$e}")))
        }
        ('b', Value::Bool(value)) => Some(u8::from(*value).to_string()),
        ('b', Value::Uint(value)) => Some(format!("{value:b}")),
        ('b', Value::Int(value)) => Some(signed(*value, format!("{:b}", value.unsigned_abs()))),
        ('o', Value::Uint(value)) => Some(format!("{value:o}")),
        ('o', Value::Int(value)) => Some(signed(*value, format!("{:o}", value.unsigned_abs()))),
        ('x' | 'X', _) => {
            let text = match value {
                Value::Int(value) => signed(*value, format!("{:x}", value.unsigned_abs())),
                Value::Uint(value) => format!("{value:x}"),
                Value::String(text) => text.bytes().map(|byte| format!("{byte:02x}")).collect(),
                Value::Bytes(bytes) => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
                _ => return None,
            };
            Some(if verb == 'X' { text.to_uppercase() } else { text })
        }
        _ => None,
    }
}

fn signed(value: i64, digits: String) -> String {
    if value < 0 { format!("-{digits}") } else { digits }
}

fn special(value: f64) -> String {
    let name = if value.is_nan() {
        "NaN"
    } else if value > 0.0 {
        "Infinity"
    } else {
        "-Infinity"
    };
    name.to_owned()
}

/// Formats a value for `%s`. Strings inside lists and maps are quoted.
fn shown(value: &Value<'_>, inner: bool) -> Option<String> {
    Some(match value {
        Value::String(text) if inner => format!("\"{}\"", &**text),
        Value::Double(value) if !value.is_finite() => special(*value),
        Value::Double(value) => double(*value),
        Value::Duration(_) if inner => format!("duration(\"{}\")", plain(value)),
        Value::Timestamp(_) if inner => format!("timestamp(\"{}\")", plain(value)),
        Value::List(list) => {
            let items = list.iter().map(|item| shown(&item.ok()?, true));
            format!("[{}]", items.collect::<Option<Vec<_>>>()?.join(", "))
        }
        Value::Map(map) => {
            let entries = map.keys().into_iter().map(|key| {
                let entry = map.get(&key)?.ok()?;
                Some(format!("{}:{}", shown(&key.into(), true)?, shown(&entry, true)?))
            });
            format!("{{{}}}", entries.collect::<Option<Vec<_>>>()?.join(", "))
        }
        Value::Null
        | Value::Bool(_)
        | Value::Int(_)
        | Value::Uint(_)
        | Value::String(_)
        | Value::Bytes(_)
        | Value::Duration(_)
        | Value::Timestamp(_)
        | Value::Type(_) => plain(value),
        _ => return None,
    })
}
