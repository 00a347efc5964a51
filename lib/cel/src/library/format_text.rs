//! String formatting, as in `"%s".format([...])`. Follows `ext/formatting.go` of `cel-go`.

use super::conversion::{double, plain};
use super::strings::quote as quoted;
use crate::error::EvalError;
use crate::types::Type;
use crate::value::Value;

/// The maximum precision of a formatted number. `DIGITS` is the default precision.
const MAX_DIGITS: usize = 1000;
const DIGITS: usize = 6;

pub(super) fn format(template: &str, values: &[Value<'_>]) -> Result<String, EvalError> {
    let filled = fill(template, values, |verb, precision, value| {
        clause(verb, precision, value).ok_or_else(|| unfit(verb, &value.ty()))
    });
    filled.map(|(text, _)| text)
}

/// Whether `%s` takes a value of this type.
pub(crate) fn is_printable(ty: &Type) -> bool {
    !matches!(ty, Type::Optional(_) | Type::Object(_) | Type::Opaque(_))
}

/// Checks a constant template against the types of its arguments.
pub(crate) fn check(template: &str, types: &[&Type]) -> Result<(), EvalError> {
    let (_, used) = fill(template, types, |verb, _, ty| {
        let fits = match ty {
            Type::Dyn => true,
            _ if verb == 's' => is_printable(ty),
            Type::Int | Type::Uint => "dboxX".contains(verb),
            Type::Bool => verb == 'b',
            Type::Double => "fe".contains(verb),
            Type::String => "fexX".contains(verb),
            Type::Bytes => "xX".contains(verb),
            _ => false,
        };
        fits.then(String::new).ok_or_else(|| unfit(verb, ty))
    })?;
    if used < types.len() {
        return Err(EvalError::new(format!(
            "too many arguments supplied to string.format (expected {used}, got {})",
            types.len()
        )));
    }
    Ok(())
}

/// Replaces each clause of `template` with what `show` makes of its argument.
/// Also returns the number of clauses.
fn fill<T>(
    template: &str,
    args: &[T],
    show: impl Fn(char, usize, &T) -> Result<String, EvalError>,
) -> Result<(String, usize), EvalError> {
    let mut text = String::new();
    let mut used = 0;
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
        let arg = args
            .get(used)
            .ok_or_else(|| EvalError::new(format!("index {used} out of range")))?;
        if !"sdfeboxX".contains(verb) {
            return Err(EvalError::new(format!(
                "could not parse formatting clause: unrecognized formatting clause \"{verb}\""
            )));
        }
        text.push_str(&show(verb, precision, arg)?);
        used += 1;
    }
    text.push_str(rest);
    Ok((text, used))
}

fn unfit(verb: char, ty: &Type) -> EvalError {
    let why = match verb {
        'd' => "decimal clause can only be used on integers",
        'f' => "fixed-point clause can only be used on doubles",
        'e' => "scientific clause can only be used on doubles",
        'b' => "only integers and bools can be formatted as binary",
        'o' => "octal clause can only be used on integers",
        'x' | 'X' => "only integers, byte buffers, and strings can be formatted as hex",
        _ => {
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, \
              and timestamps"
        }
    };
    EvalError::new(format!("error during formatting: {why}, was given {ty}"))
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
        Value::String(text) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => text.parse().ok(),
        _ => None,
    };
    match (verb, value) {
        ('s', _) => shown(value, false),
        ('d', Value::Int(_) | Value::Uint(_)) => Some(plain(value)),
        ('f' | 'e', _) => number.map(|number| in_english(verb, precision, number)),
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

/// Formats a number for `%f` or `%e` as `golang.org/x/text/message` does for English.
fn in_english(verb: char, precision: usize, number: f64) -> String {
    const SUPERSCRIPTS: [char; 10] = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];
    let mut text = String::from(if number < 0.0 { "-" } else { "" });
    let size = number.abs();
    if !size.is_finite() {
        return text + if size.is_nan() { "NaN" } else { "∞" };
    }
    if verb == 'f' {
        let plain = format!("{size:.precision$}");
        let whole = plain.find('.').unwrap_or(plain.len());
        for (at, c) in plain.char_indices() {
            if (1..whole).contains(&at) && (whole - at) % 3 == 0 {
                text.push(',');
            }
            text.push(c);
        }
        return text;
    }
    let plain = format!("{size:.DIGITS$e}");
    let (mantissa, exponent) = plain.split_once('e').unwrap_or((&plain, "0"));
    let sign = if exponent.starts_with('-') { "⁻" } else { "" };
    text += &format!("{mantissa}×10{sign}");
    let digits = format!("{:0>2}", exponent.trim_start_matches('-'));
    text.extend(
        digits
            .bytes()
            .map(|digit| SUPERSCRIPTS[usize::from(digit - b'0')]),
    );
    // Upstream uses the precision of `%e` as the width.
    format!("{text:>precision$}")
}

/// Formats a value for `%s`. Strings inside lists and maps are quoted.
fn shown(value: &Value<'_>, inner: bool) -> Option<String> {
    Some(match value {
        Value::String(text) if inner => quoted(text),
        Value::Bytes(_) if inner => format!("b{}", quoted(&plain(value))),
        Value::Double(value) if inner && value.is_finite() => format!("{value:.DIGITS$}"),
        Value::Double(value) if inner => quoted(&double(*value)),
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
