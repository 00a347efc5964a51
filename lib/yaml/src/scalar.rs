//! Scalars and their types. Follows `resolve.go` of `go.yaml.in/yaml/v2`.

use crate::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use granit_parser::{ScalarStyle, Tag};
use serde_json::{Number, Value};
use std::rc::Rc;

/// A scalar keeps its text, because its meaning depends on the type that the reader expects.
#[derive(Clone)]
pub struct Scalar {
    text: Rc<str>,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Null,
    Bool(bool),
    Number,
    /// `.inf` and `.nan`, which JSON doesn't have.
    NotFinite,
    /// `<<`, which is a string unless it is a key.
    Merge,
    String,
}

impl Scalar {
    /// The scalar as it is written, without quotes and escapes.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn is_null(&self) -> bool {
        self.kind == Kind::Null
    }

    pub fn as_bool(&self) -> Option<bool> {
        match self.kind {
            Kind::Bool(value) => Some(value),
            _ => None,
        }
    }

    /// Returns the value if it is a number. A whole number is an integer, however it is written.
    pub fn as_number(&self) -> Option<Number> {
        (self.kind == Kind::Number).then(|| number(&self.text))?
    }

    /// Returns the text if a string field accepts this scalar: `no`, `0123` and `1_000` qualify, but not
    /// `false` or `123`.
    pub fn as_str(&self) -> Option<&str> {
        let text = self.text();
        let is_string = match self.kind {
            Kind::String | Kind::Merge => true,
            Kind::Null | Kind::NotFinite => false,
            Kind::Bool(_) => !text.eq_ignore_ascii_case("true") && !text.eq_ignore_ascii_case("false"),
            Kind::Number => {
                let digits = unsigned(text);
                text.contains('_')
                    || matches!(digits.as_bytes(), [b'0', b'X' | b'O' | b'B', ..])
                    || (digits.len() > 1 && digits.starts_with('0') && is_digits(digits, 10))
            }
        };
        is_string.then_some(text)
    }

    /// Formats the scalar as the value of a string flag. A scalar that [isn't a string](Self::as_str) is
    /// printed in canonical form: `True` is `true`, `0x10` is `16`, `1.50` is `1.5`.
    pub fn to_argument(&self) -> String {
        let text = self.text();
        let canonical = match self.kind {
            _ if self.as_str().is_some() => None,
            Kind::Null => Some(String::new()),
            Kind::Bool(value) => Some(value.to_string()),
            // A string of digits is kept as it is, because an identifier may have more digits
            // than a number can hold.
            _ if is_digits(text, 10) => None,
            _ => integer(text)
                .or_else(|| Number::from_f64(text.parse().ok()?))
                .map(|number| number.to_string()),
        };
        canonical.unwrap_or_else(|| text.to_owned())
    }

    pub(crate) fn null() -> Self {
        Self {
            text: "".into(),
            kind: Kind::Null,
        }
    }

    pub(crate) fn resolve(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Self, Error> {
        let kind = match tag {
            None if matches!(style, ScalarStyle::Plain { .. }) => Kind::resolve(text),
            None => Kind::String,
            Some(tag) => match (
                tag.suffix_in_namespace("tag:yaml.org,2002:").as_deref(),
                Kind::resolve(text),
            ) {
                (Some("binary"), _) => return Self::binary(text),
                (Some("null"), kind @ Kind::Null)
                | (Some("bool"), kind @ Kind::Bool(_))
                | (Some("int" | "float"), kind @ (Kind::Number | Kind::NotFinite))
                | (Some("merge"), kind @ Kind::Merge) => kind,
                (Some(tag @ ("null" | "bool" | "int" | "float")), _) => {
                    return Err(Error::new(format_args!("cannot decode the value as a !!{tag}")));
                }
                _ => Kind::String,
            },
        };
        Ok(Self {
            text: text.into(),
            kind,
        })
    }

    fn binary(text: &str) -> Result<Self, Error> {
        let bytes = STANDARD.decode(text.replace(['\r', '\n'], ""));
        let bytes = bytes.map_err(|_| Error::new("!!binary value contains invalid base64 data"))?;
        Ok(Self {
            text: String::from_utf8_lossy(&bytes).into(),
            kind: Kind::String,
        })
    }

    pub(crate) fn is_merge(&self) -> bool {
        self.kind == Kind::Merge
    }

    pub(crate) fn type_name(&self) -> &'static str {
        match self.kind {
            Kind::Null => "null",
            Kind::Bool(_) => "a boolean",
            Kind::Number | Kind::NotFinite => "a number",
            Kind::String | Kind::Merge => "a string",
        }
    }

    pub(crate) fn to_json(&self) -> Result<Value, Error> {
        match self.kind {
            Kind::Null => Ok(Value::Null),
            Kind::Bool(value) => Ok(value.into()),
            Kind::String | Kind::Merge => Ok(self.text().into()),
            Kind::Number | Kind::NotFinite => self
                .as_number()
                .map(Value::Number)
                .ok_or_else(|| Error::new(format_args!("json: unsupported value: {}", self.text))),
        }
    }

    /// The scalar as a key of a JSON object.
    pub(crate) fn to_key(&self) -> String {
        match self.to_json() {
            Ok(Value::String(name)) => name,
            Ok(other) => other.to_string(),
            Err(_) => self.text.to_ascii_lowercase(),
        }
    }

    /// Formats the scalar as upstream's error messages print a map key. Only strings are quoted.
    pub(crate) fn to_quoted_key(&self) -> String {
        self.to_json()
            .map_or_else(|_| self.to_key(), |key| key.to_string())
    }
}

impl Kind {
    fn resolve(text: &str) -> Self {
        match text {
            "" | "~" | "null" | "Null" | "NULL" => Self::Null,
            "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
                Self::Bool(true)
            }
            "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
                Self::Bool(false)
            }
            "<<" => Self::Merge,
            ".nan" | ".NaN" | ".NAN" => Self::NotFinite,
            _ if matches!(unsigned(text), ".inf" | ".Inf" | ".INF") => Self::NotFinite,
            _ if number(text).is_some() => Self::Number,
            _ => Self::String,
        }
    }
}

/// Parses a number, such as `12`, `1_000`, `-1.5e3`, `.5` or any form of [`integer`].
fn number(text: &str) -> Option<Number> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.'))
        || text.starts_with("._")
    {
        return None;
    }
    let plain = text.replace('_', "");
    integer(&plain).or_else(|| {
        let float: f64 = plain.parse().ok()?;
        // Upstream converts YAML to JSON first, and Go prints whole floats without a fraction, so
        // they become integers.
        integer(&float.to_string()).or_else(|| Number::from_f64(float))
    })
}

/// Parses an integer of up to 64 bits, such as `12`, `-0x1f`, `0o17`, `017` or `0b11`.
fn integer(text: &str) -> Option<Number> {
    let digits = unsigned(text);
    let (digits, radix) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (&digits[2..], 16),
        [b'0', b'o' | b'O', ..] => (&digits[2..], 8),
        [b'0', b'b' | b'B', ..] => (&digits[2..], 2),
        [b'0', ..] => (digits, 8),
        _ => (digits, 10),
    };
    let magnitude = u64::from_str_radix(digits, radix)
        .ok()
        .filter(|_| is_digits(digits, radix))?;
    if text.starts_with('-') {
        0_i64.checked_sub_unsigned(magnitude).map(Number::from)
    } else {
        Some(magnitude.into())
    }
}

fn unsigned(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

fn is_digits(text: &str, radix: u32) -> bool {
    text.chars().all(|c| c.is_digit(radix))
}
