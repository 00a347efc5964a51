//! Converts the values whose JSON form differs from their wire form: times, quantities,
//! int-or-string and durations.

use super::ProtobufError;
use super::reader::{Item, Reader};
use super::writer;
use crate::time;
use jsontree::{Number, Value};

/// Decodes a time: `{1: seconds, 2: nanos}`. An empty message is the zero time.
pub(super) fn read_time(bytes: &[u8], micros: bool) -> Result<Option<Value>, ProtobufError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let mut seconds = 0_i64;
    let mut nanos = 0_u32;
    let mut reader = Reader::new(bytes);
    while let Some((number, item)) = reader.next()? {
        match (number, item) {
            (1, Item::Varint(v)) => seconds = v as i64,
            (2, Item::Varint(v)) => nanos = (v as i32).clamp(0, 999_999_999) as u32,
            _ => {}
        }
    }
    let text = if micros {
        time::format_micros(seconds, nanos)
    } else {
        time::format_seconds(seconds)
    };
    Ok(text.map(Value::String))
}

pub(super) fn write_time(out: &mut Vec<u8>, text: &str, micros: bool) -> Option<()> {
    let (seconds, nanos) = time::parse_rfc3339(text)?;
    writer::varint_field(out, 1, seconds as u64);
    let nanos = if micros { nanos / 1000 * 1000 } else { 0 };
    writer::varint_field(out, 2, u64::from(nanos));
    Some(())
}

/// Decodes a quantity: `{1: text}`. An empty text is zero.
pub(super) fn read_quantity(bytes: &[u8]) -> Result<Value, ProtobufError> {
    let mut text = String::new();
    let mut reader = Reader::new(bytes);
    while let Some((number, item)) = reader.next()? {
        if let (1, Item::Bytes(value)) = (number, item) {
            text = String::from_utf8_lossy(value).into_owned();
        }
    }
    if text.is_empty() {
        text.push('0');
    }
    Ok(Value::String(text))
}

/// Decodes an int-or-string: `{1: kind (0 int, 1 string), 2: int, 3: string}`.
pub(super) fn read_int_or_string(bytes: &[u8]) -> Result<Value, ProtobufError> {
    let mut is_text = false;
    let mut number_value = 0_i32;
    let mut text = String::new();
    let mut reader = Reader::new(bytes);
    while let Some((number, item)) = reader.next()? {
        match (number, item) {
            (1, Item::Varint(v)) => is_text = v != 0,
            (2, Item::Varint(v)) => number_value = v as i32,
            (3, Item::Bytes(v)) => text = String::from_utf8_lossy(v).into_owned(),
            _ => {}
        }
    }
    Ok(if is_text {
        Value::String(text)
    } else {
        number_value.into()
    })
}

pub(super) fn write_int_or_string(out: &mut Vec<u8>, token: &str, is_string: bool) -> Option<()> {
    let (kind, number, text) = if is_string {
        (1, 0, token)
    } else {
        (0, i32::try_from(integer(token)?).ok()?, "")
    };
    writer::varint_field(out, 1, kind);
    writer::varint_field(out, 2, i64::from(number) as u64);
    writer::bytes_field(out, 3, text.as_bytes());
    Some(())
}

/// Decodes a duration: `{1: nanoseconds}`.
pub(super) fn read_duration(bytes: &[u8]) -> Result<Value, ProtobufError> {
    let mut nanos = 0_i64;
    let mut reader = Reader::new(bytes);
    while let Some((number, item)) = reader.next()? {
        if let (1, Item::Varint(v)) = (number, item) {
            nanos = v as i64;
        }
    }
    Ok(Value::String(duration::format(nanos)))
}

/// Returns a number as an integer if it is whole, even if it is written as a float.
pub(super) fn integer(number: &str) -> Option<i64> {
    number.parse().ok().or_else(|| {
        let float: f64 = number.parse().ok()?;
        (float.fract() == 0.0 && float.abs() < 9.2e18).then_some(float as i64)
    })
}

/// Converts a float to JSON. A whole number is written without a fraction, as in Go.
pub(super) fn float(value: f64) -> Option<Value> {
    if value.fract() == 0.0 && value.abs() < 1e15 {
        return Some(Value::from(value as i64));
    }
    Number::from_f64(value).map(Value::Number)
}
