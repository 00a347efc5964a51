//! Reads JSON that users wrote, or that the store holds.
//!
//! `serde_json`'s own tree is unfit for this in two ways:
//! - Its parser rejects more than 127 levels of nesting, but earlier Trireme releases stored deeper objects.
//! - With the feature `raw_value`, it parses the string under [`RESERVED_KEY`] as another document, with a fresh depth limit.
//!   So a value can change after validation, or overflow the stack.

use crate::value::document;
use crate::value::scan::MAX_DEPTH;
use crate::{Error, Map, Value};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

/// No stored object may have this key, because typed clients would misread it.
pub const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// Parses a whole text.
///
/// # Errors
/// For text that isn't JSON or has more than 160 levels. The error never quotes the input.
pub fn parse(text: &[u8]) -> Result<Value, Error> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    // `Tree` has its own limit.
    parser.disable_recursion_limit();
    let value = Value::deserialize(&mut parser)?;
    parser.end()?;
    Ok(value)
}

/// Like [`parse`], but parses each object only when it is read. Until then, it is a part of a copy of `text`.
/// A text with white space between its tokens is parsed at once.
///
/// # Errors
/// The same as [`parse`]: the whole text is checked now.
pub fn parse_lazily(text: &[u8]) -> Result<Value, Error> {
    parse_after(text, &Value::Null)
}

/// Like [`parse_lazily`], but doesn't check the large objects again that are also in the text of `previous`.
/// The result is the same for any `previous`.
///
/// # Errors
/// The same as [`parse`].
pub fn parse_after(text: &[u8], previous: &Value) -> Result<Value, Error> {
    let root = str::from_utf8(text)
        .ok()
        .and_then(|text| document::root(text, previous));
    root.map_or_else(|| parse(text), Ok)
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(parser: D) -> Result<Self, D::Error> {
        parser.deserialize_any(Tree { depth: 0 })
    }
}

impl<'de> Deserialize<'de> for Map {
    fn deserialize<D: Deserializer<'de>>(parser: D) -> Result<Self, D::Error> {
        match Value::deserialize(parser)? {
            Value::Object(map) => Ok(map),
            Value::Null => Ok(Self::new()),
            _ => Err(de::Error::custom("invalid type: expected a map")),
        }
    }
}

#[derive(Clone, Copy)]
struct Tree {
    depth: usize,
}

impl Tree {
    fn child<E: de::Error>(self) -> Result<Self, E> {
        if self.depth == MAX_DEPTH {
            return Err(E::custom("exceeded max depth"));
        }
        Ok(Self {
            depth: self.depth + 1,
        })
    }
}

impl<'de> DeserializeSeed<'de> for Tree {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Tree {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_any(self)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let child = self.child()?;
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(child)? {
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let child = self.child()?;
        let mut map = Map::new();
        while let Some(key) = entries.next_key()? {
            map.insert(key, entries.next_value_seed(child)?);
        }
        Ok(Value::Object(map))
    }
}
