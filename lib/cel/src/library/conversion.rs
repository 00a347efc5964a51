//! Type conversions, `size`, and the formatting of numbers as in Go.

use super::Function;
use crate::error::EvalError;
use crate::time::Time;
use crate::value::{Outcome, Value};
use std::sync::Arc;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "size",
        signatures: &[
            "(string) -> int",
            "(bytes) -> int",
            "(list<A>) -> int",
            "(map<A, B>) -> int",
            "string.() -> int",
            "bytes.() -> int",
            "list<A>.() -> int",
            "map<A, B>.() -> int",
        ],
        call: |args| Ok(Value::Int(i64::try_from(args[0].size()).unwrap_or(i64::MAX))),
    },
    Function {
        name: "type",
        signatures: &["(A) -> type"],
        call: |args| Ok(Value::Type(Arc::new(args[0].ty()))),
    },
    Function {
        name: "dyn",
        signatures: &["(A) -> dyn"],
        call: |args| Ok(args[0].clone()),
    },
    Function {
        name: "bool",
        signatures: &["(bool) -> bool", "(string) -> bool"],
        call: |args| match &args[0] {
            Value::String(text) => match &**text {
                "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(Value::Bool(true)),
                "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(Value::Bool(false)),
                _ => Err(unreadable(text, "bool")),
            },
            other => Ok(other.clone()),
        },
    },
    Function {
        name: "bytes",
        signatures: &["(bytes) -> bytes", "(string) -> bytes"],
        call: |args| match &args[0] {
            Value::String(text) => Ok(Value::Bytes(text.as_bytes().into())),
            other => Ok(other.clone()),
        },
    },
    Function {
        name: "int",
        signatures: &[
            "(int) -> int",
            "(double) -> int",
            "(duration) -> int",
            "(string) -> int",
            "(timestamp) -> int",
            "(uint) -> int",
        ],
        call: to_int,
    },
    Function {
        name: "uint",
        signatures: &[
            "(uint) -> uint",
            "(double) -> uint",
            "(int) -> uint",
            "(string) -> uint",
        ],
        call: to_uint,
    },
    Function {
        name: "double",
        signatures: &[
            "(double) -> double",
            "(int) -> double",
            "(string) -> double",
            "(uint) -> double",
        ],
        call: |args| match &args[0] {
            Value::Int(value) => Ok(Value::Double(*value as f64)),
            Value::Uint(value) => Ok(Value::Double(*value as f64)),
            Value::String(text) => text
                .parse()
                .map(Value::Double)
                .map_err(|_| unreadable(text, "double")),
            other => Ok(other.clone()),
        },
    },
    Function {
        name: "duration",
        signatures: &[
            "(duration) -> duration",
            "(int) -> duration",
            "(string) -> duration",
        ],
        call: |args| match &args[0] {
            Value::Int(nanos) => Ok(Value::Duration(*nanos)),
            Value::String(text) => duration::parse(text)
                .map(Value::Duration)
                .map_err(|_| unreadable(text, "google.protobuf.Duration")),
            other => Ok(other.clone()),
        },
    },
    Function {
        name: "timestamp",
        signatures: &[
            "(timestamp) -> timestamp",
            "(int) -> timestamp",
            "(string) -> timestamp",
        ],
        call: |args| match &args[0] {
            Value::Int(seconds) => Time::from_seconds(*seconds)
                .map(Value::Timestamp)
                .ok_or_else(|| out_of_range("timestamp")),
            Value::String(text) => Time::parse(text)
                .filter(|time| time.is_in_range())
                .map(Value::Timestamp)
                .ok_or_else(|| unreadable(text, "google.protobuf.Timestamp")),
            other => Ok(other.clone()),
        },
    },
    Function {
        name: "string",
        signatures: &[
            "(string) -> string",
            "(bool) -> string",
            "(bytes) -> string",
            "(double) -> string",
            "(duration) -> string",
            "(int) -> string",
            "(timestamp) -> string",
            "(uint) -> string",
            "(ip) -> string",
            "(cidr) -> string",
        ],
        call: |args| match &args[0] {
            Value::String(_) => Ok(args[0].clone()),
            Value::Bytes(bytes) => std::str::from_utf8(bytes)
                .map(Value::text)
                .map_err(|_| EvalError::new("invalid UTF-8 in bytes, cannot convert to string")),
            other => Ok(Value::text(plain(other))),
        },
    },
];

fn unreadable(text: &str, ty: &str) -> EvalError {
    EvalError::new(format!("type conversion error from 'string' to '{ty}': {text:?}"))
}

fn out_of_range(ty: &str) -> EvalError {
    EvalError::new(format!("{ty} overflow"))
}

fn to_int<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    let converted = match &args[0] {
        Value::Int(value) => Some(*value),
        Value::Duration(nanos) => Some(*nanos),
        Value::Timestamp(time) => Some(time.seconds),
        Value::Uint(value) => i64::try_from(*value).ok(),
        Value::Double(value) if *value > i64::MIN as f64 && *value < i64::MAX as f64 => Some(*value as i64),
        Value::String(text) => return text.parse().map(Value::Int).map_err(|_| unreadable(text, "int")),
        _ => None,
    };
    converted.map(Value::Int).ok_or_else(|| out_of_range("integer"))
}

fn to_uint<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    let converted = match &args[0] {
        Value::Uint(value) => Some(*value),
        Value::Int(value) => u64::try_from(*value).ok(),
        Value::Double(value) if *value >= 0.0 && *value < u64::MAX as f64 => Some(*value as u64),
        Value::String(text) if text.starts_with('+') => return Err(unreadable(text, "uint")),
        Value::String(text) => {
            return text
                .parse()
                .map(Value::Uint)
                .map_err(|_| unreadable(text, "uint"));
        }
        _ => None,
    };
    converted
        .map(Value::Uint)
        .ok_or_else(|| out_of_range("unsigned integer"))
}

/// Formats a value as a string, without quotes.
pub(super) fn plain(value: &Value<'_>) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Uint(value) => value.to_string(),
        Value::Double(value) => double(*value),
        Value::String(text) => text.to_string(),
        Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Duration(nanos) => duration::format_seconds(*nanos),
        Value::Timestamp(time) => time.to_string(),
        Value::Type(ty) => match &**ty {
            crate::types::Type::List(_) => "list".to_owned(),
            crate::types::Type::Map(_) => "map".to_owned(),
            ty => ty.to_string(),
        },
        Value::Ip(address) => address.to_string(),
        Value::Cidr(address, length) => format!("{address}/{length}"),
        Value::Quantity(amount) => amount.quantity.to_string(),
        Value::Semver(version) => version.to_string(),
        other => format!("{:?}", other.ty()),
    }
}

/// Formats a double as Go's `%g` does, in the shortest form that round-trips.
/// Scientific notation is used if the magnitude is at least 1e6 or less than 1e-4.
pub(super) fn double(value: f64) -> String {
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let size = value.abs();
    if value == 0.0 || (1e-4..1e6).contains(&size) {
        return value.to_string();
    }
    with_go_exponent(&format!("{value:e}"))
}

/// Rewrites a number in scientific notation as Go prints it: the exponent has a sign and at least two digits.
fn with_go_exponent(text: &str) -> String {
    let (digits, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (sign, exponent) = match exponent.strip_prefix('-') {
        Some(exponent) => ('-', exponent),
        None => ('+', exponent),
    };
    format!("{digits}e{sign}{exponent:0>2}")
}
