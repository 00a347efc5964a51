//! Serializes and measures values.

use crate::value::scan::{self, first_special, is_plain};
use crate::{Map, Value};
use serde::{Serialize, Serializer};
use std::fmt::{self, Write as _};

/// The size of a value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    /// The length of what [`Value::write`] writes.
    pub bytes: usize,
    /// The number of objects, the value itself included.
    pub objects: usize,
    /// The number of members and items, at all levels.
    pub values: usize,
    /// The levels of objects and lists. A scalar has none.
    pub depth: usize,
}

/// How the objects of a parsed text are written.
#[derive(Clone, Copy, PartialEq)]
enum Texts {
    Copied,
    Rewritten,
}

impl Value {
    /// Appends compact JSON. Objects that haven't been edited are copied from their text, so
    /// equal values may differ in the order of their members and in their escapes. With
    /// `to_string` and `Serialize`, they don't.
    pub fn write(&self, out: &mut String) {
        write(self, Texts::Copied, out);
    }

    /// Appends what `to_string` returns.
    pub fn write_sorted(&self, out: &mut String) {
        write(self, Texts::Rewritten, out);
    }

    /// This visits only small objects, and those that have been edited or built since they were
    /// last measured.
    pub fn size(&self) -> Size {
        let mut size = Size::default();
        size.depth = size.add(self);
        size
    }
}

impl Size {
    #[inline]
    pub(super) fn for_members(map: &Map) -> Self {
        let mut size = Self {
            objects: 1,
            ..Self::default()
        };
        let below = map.iter().fold(0, |below, (name, value)| {
            size.bytes += quoted_length(name) + ":".len();
            below.max(size.add(value))
        });
        size.depth = size.enclose(map.len(), below);
        size
    }

    /// Adds all but the depth, which it returns.
    fn add(&mut self, value: &Value) -> usize {
        match value {
            Value::Object(map) => {
                let size = map.size();
                self.bytes += size.bytes;
                self.objects += size.objects;
                self.values += size.values;
                size.depth
            }
            Value::Array(items) => {
                let below = items.iter().fold(0, |below, item| below.max(self.add(item)));
                self.enclose(items.len(), below)
            }
            scalar => {
                self.bytes += scalar_length(scalar);
                0
            }
        }
    }

    /// Adds what holds `count` values of the depth `below`, and returns its depth.
    fn enclose(&mut self, count: usize, below: usize) -> usize {
        self.values += count;
        // Two brackets, and the commas between the values.
        self.bytes += 1 + count.max(1);
        below + 1
    }
}

fn scalar_length(scalar: &Value) -> usize {
    match (scalar, scalar.as_u64()) {
        (Value::String(text), _) => quoted_length(text),
        (Value::Null | Value::Bool(true), _) => 4,
        (Value::Bool(false), _) => 5,
        (_, Some(whole)) => whole.checked_ilog10().unwrap_or(0) as usize + 1,
        _ => scalar.to_string().len(),
    }
}

#[inline]
fn quoted_length(text: &str) -> usize {
    if is_plain(text.as_bytes()) {
        text.len() + 2
    } else {
        escaped_length(text) + 2
    }
}

/// The letter after the backslash for each byte, or zero. These are the escapes of `serde_json`.
static ESCAPES: [u8; 256] = {
    let mut letters = [0_u8; 256];
    let (controls, _) = letters.split_at_mut(32);
    controls.copy_from_slice(b"uuuuuuuubtnufruuuuuuuuuuuuuuuuuu");
    letters[b'"' as usize] = b'"';
    letters[b'\\' as usize] = b'\\';
    letters
};

#[inline(never)]
fn escaped_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let mut length = text.len();
    let mut at = first_special(bytes, 0);
    while let Some(&byte) = bytes.get(at) {
        length += if ESCAPES[usize::from(byte)] == b'u' { 5 } else { 1 };
        at = first_special(bytes, at + 1);
    }
    length
}

#[inline(never)]
fn write_escaped(mut text: &str, out: &mut String) {
    loop {
        let at = first_special(text.as_bytes(), 0);
        let Some(&byte) = text.as_bytes().get(at) else {
            return out.push_str(text);
        };
        let letter = ESCAPES[usize::from(byte)];
        out.push_str(&text[..at]);
        out.push('\\');
        out.push(char::from(letter));
        if letter == b'u' {
            write!(out, "{byte:04x}").expect("a string accepts any text");
        }
        text = &text[at + 1..];
    }
}

#[inline]
fn write_string(text: &str, out: &mut String) {
    out.push('"');
    write_unquoted(text, out);
    out.push('"');
}

/// Appends what [`Value::write`] has between the quotes of a string.
#[inline]
pub fn write_unquoted(text: &str, out: &mut String) {
    if is_plain(text.as_bytes()) {
        out.push_str(text);
    } else {
        write_escaped(text, out);
    }
}

/// Most numbers are short, so this is faster than a formatter.
fn write_digits(number: u64, out: &mut String) {
    if number > 9 {
        write_digits(number / 10, out);
    }
    out.push(char::from(b'0' + (number % 10) as u8));
}

fn write(value: &Value, texts: Texts, out: &mut String) {
    match value {
        Value::Null => out.push_str("null"),
        Value::Bool(flag) => out.push_str(if *flag { "true" } else { "false" }),
        Value::Number(number) => match number.as_u64() {
            Some(whole) => write_digits(whole, out),
            None => write!(out, "{number}").expect("a string accepts any text"),
        },
        Value::String(text) => write_string(text, out),
        Value::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    out.push(',');
                }
                write(item, texts, out);
            }
            out.push(']');
        }
        Value::Object(map) => {
            if let Some(text) = map.text().filter(|_| texts == Texts::Copied) {
                return out.push_str(text);
            }
            out.push('{');
            for (index, (name, value)) in map.iter().enumerate() {
                if index > 0 {
                    out.push(',');
                }
                write_string(name, out);
                out.push(':');
                write(value, texts, out);
            }
            out.push('}');
        }
    }
}

/// Returns the rest of a checked text, if that begins with `map` as it would be written.
/// This parses no object.
pub(super) fn after_map<'t>(map: &Map, text: &'t str) -> Option<&'t str> {
    if let Some(own) = map.text() {
        return text.strip_prefix(own);
    }
    let mut rest = text.strip_prefix('{')?;
    for (name, value) in map {
        rest = after_item(value, after_string(name, rest)?.strip_prefix(':')?)?;
    }
    rest.strip_prefix('}')
}

/// Like [`after_map`], for any value and the comma that may follow it.
fn after_item<'t>(value: &Value, text: &'t str) -> Option<&'t str> {
    let rest = match value {
        Value::Object(map) => after_map(map, text)?,
        Value::String(own) => after_string(own, text)?,
        Value::Array(items) => {
            let inside = text.strip_prefix('[')?;
            let rest = items
                .iter()
                .try_fold(inside, |rest, item| after_item(item, rest))?;
            rest.strip_prefix(']')?
        }
        _ => {
            let (found, end) = scan::scalar(text, 0)?;
            (found == *value).then_some(&text[end..])?
        }
    };
    Some(rest.strip_prefix(',').unwrap_or(rest))
}

fn after_string<'t>(own: &str, text: &'t str) -> Option<&'t str> {
    if is_plain(own.as_bytes()) {
        return text.strip_prefix('"')?.strip_prefix(own)?.strip_prefix('"');
    }
    let mut written = String::with_capacity(own.len() + 16);
    write_string(own, &mut written);
    text.strip_prefix(written.as_str())
}

/// Compact JSON with sorted members. `{:#}` indents it.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&serde_json::to_string_pretty(self).map_err(|_| fmt::Error)?);
        }
        let mut text = String::with_capacity(64);
        self.write_sorted(&mut text);
        f.write_str(&text)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Debug for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Value::Object(self.clone()).fmt(f)
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(flag) => serializer.serialize_bool(*flag),
            Self::Number(number) => number.serialize(serializer),
            Self::String(text) => serializer.serialize_str(text),
            Self::Array(items) => items.serialize(serializer),
            Self::Object(map) => map.serialize(serializer),
        }
    }
}

impl Serialize for Map {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}
