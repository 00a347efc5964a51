//! Values of flags, in the syntax of Go's `flag`, `strconv` and `time` packages.

use crate::url::{Url, UrlError};
use std::collections::BTreeMap;
use std::time::Duration;

/// A flag's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Bool(bool),
    Text(String),
    Int(i64),
    Uint(u64),
    /// A duration in nanoseconds. It may be negative, which turns a feature off for the flags
    /// that allow that.
    Duration(i64),
    Urls(Vec<Url>),
    List(Vec<String>),
    Gates(BTreeMap<String, bool>),
}

/// Why a boolean, number or duration is invalid. The messages are those of Go's `flag` package.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("parse error")]
    Syntax,
    #[error("value out of range")]
    Range,
}

impl ValueError {
    /// The message of Go's `strconv` package.
    pub fn long(self) -> &'static str {
        match self {
            Self::Syntax => "invalid syntax",
            Self::Range => "value out of range",
        }
    }
}

/// Why a list of feature gates is invalid. The messages are etcd's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GateError {
    #[error("missing bool value for {0}")]
    MissingValue(String),
    #[error("invalid value of {name}={value}, err: strconv.ParseBool: parsing {value:?}: invalid syntax")]
    InvalidValue { name: String, value: String },
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub fn boolean(text: &str) -> Result<bool, ValueError> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
        _ => Err(ValueError::Syntax),
    }
}

/// Parses like Go's `strconv.ParseUint` with base 0: decimal, `0x`, `0o`, `0b`, or octal with a leading zero.
pub fn unsigned(text: &str, max: u64) -> Result<u64, ValueError> {
    let lower = text.to_ascii_lowercase();
    let (digits, radix) = match lower.as_bytes() {
        [b'0', b'x', ..] => (&lower[2..], 16),
        [b'0', b'o', ..] => (&lower[2..], 8),
        [b'0', b'b', ..] => (&lower[2..], 2),
        [b'0', _, ..] => (&lower[1..], 8),
        _ => (lower.as_str(), 10),
    };
    if digits.is_empty() || !digits.chars().all(|c| c.is_digit(radix)) {
        return Err(ValueError::Syntax);
    }
    match u64::from_str_radix(digits, radix) {
        Ok(number) if number <= max => Ok(number),
        _ => Err(ValueError::Range),
    }
}

/// Parses an integer like Go's `strconv.ParseInt` with base 0.
pub fn integer(text: &str) -> Result<i64, ValueError> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let magnitude = unsigned(digits, i64::MAX as u64 + u64::from(negative))?;
    Ok(if negative {
        0_i64.wrapping_sub_unsigned(magnitude)
    } else {
        magnitude as i64
    })
}

/// Parses a duration such as `1h15m` into nanoseconds.
pub fn duration(text: &str) -> Result<i64, ValueError> {
    duration::parse(text).map_err(|_| ValueError::Syntax)
}

/// Converts nanoseconds to a duration. Negative values count as zero.
pub fn positive(nanoseconds: i64) -> Duration {
    Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(0))
}

/// Splits `text` at its commas. An empty string contains no words.
pub fn words(text: &str) -> Vec<String> {
    if text.is_empty() {
        return Vec::new();
    }
    text.split(',').map(str::to_owned).collect()
}

/// Parses comma-separated URLs, sorts them and removes duplicates (etcd `flags.UniqueURLs`).
pub fn urls(text: &str) -> Result<Vec<Url>, UrlError> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let mut urls = text
        .split(',')
        .map(|one| Url::parse(one.trim()))
        .collect::<Result<Vec<_>, _>>()?;
    urls.sort();
    urls.dedup();
    Ok(urls)
}

/// Parses `Name=true,Other=false` (etcd `pkg/featuregate`).
pub fn gates(text: &str) -> Result<BTreeMap<String, bool>, GateError> {
    let mut gates = BTreeMap::new();
    for pair in text.split(',').filter(|pair| !pair.is_empty()) {
        let (name, value) = match pair.split_once('=') {
            Some((name, value)) => (name.trim(), value.trim()),
            None => return Err(GateError::MissingValue(pair.trim().to_owned())),
        };
        let value = boolean(value).map_err(|_| GateError::InvalidValue {
            name: name.to_owned(),
            value: value.to_owned(),
        })?;
        gates.insert(name.to_owned(), value);
    }
    Ok(gates)
}

#[cfg(test)]
mod tests {
    use super::{ValueError, boolean, duration, gates, integer, unsigned, urls};

    #[test]
    fn invalid_durations_have_the_message_of_flags() {
        assert_eq!(duration("-1.5s"), Ok(-1_500_000_000));
        for text in ["", "5", "1x", "99999999999h"] {
            assert_eq!(duration(text).unwrap_err().to_string(), "parse error", "{text}");
        }
    }

    #[test]
    fn numbers_are_read_as_go_reads_them() {
        assert_eq!(unsigned("0x10", u64::MAX), Ok(16));
        assert_eq!(unsigned("010", u64::MAX), Ok(8));
        assert_eq!(unsigned("0", u64::MAX), Ok(0));
        assert!(unsigned("-1", u64::MAX).is_err());
        assert!(unsigned("", u64::MAX).is_err());
        assert!(unsigned("4294967296", u64::from(u32::MAX)).is_err());
        assert_eq!(integer("-9223372036854775808"), Ok(i64::MIN));
        assert_eq!(integer("9223372036854775808"), Err(ValueError::Range));
        assert_eq!(integer("ten"), Err(ValueError::Syntax));
        assert_eq!(boolean("T"), Ok(true));
        assert!(boolean("yes").is_err());
    }

    #[test]
    fn urls_are_sorted_and_unique() {
        let urls = urls("http://b:1, http://a:1,http://b:1").expect("good URLs");
        let texts: Vec<String> = urls.iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["http://a:1", "http://b:1"]);
    }

    #[test]
    fn gates_need_a_value() {
        assert_eq!(gates("A=true,B=0").expect("good").len(), 2);
        let message = |text| gates(text).unwrap_err().to_string();
        assert_eq!(message("A"), "missing bool value for A");
        assert_eq!(
            message("A=maybe"),
            "invalid value of A=maybe, err: strconv.ParseBool: parsing \"maybe\": invalid syntax"
        );
    }
}
