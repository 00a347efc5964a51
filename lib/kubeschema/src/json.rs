//! Reads JSON that users wrote, or that the store holds.
//!
//! `serde_json::from_slice::<Value>` is unfit for this in two ways:
//! - It rejects more than 127 levels of nesting, but earlier Trireme releases stored deeper objects.
//! - It parses the string under [`RESERVED_KEY`] as another document, with a fresh depth limit. So a value can change
//!   after validation, or overflow the stack.

use serde::de::{self, Deserialize as _, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// No stored object may have this key, because typed clients would misread it.
pub const RESERVED_KEY: &str = "$serde_json::private::RawValue";
/// The depth limit. It is enough for the deepest request body together with its `managedFields`.
const MAX_DEPTH: usize = 160;
/// Values at this depth are parsed by a new `serde_json` parser, so that no parser reaches its recursion limit.
const HANDOVER_DEPTH: usize = 100;

/// Parses JSON into a `Value`.
///
/// # Errors
/// For text that isn't JSON or has more than 160 levels. The error never quotes the input.
pub fn parse(text: &[u8]) -> Result<Value, serde_json::Error> {
    Tree { depth: 0 }.parse(text)
}

/// Serializes a value with the escapes of Go's `json.Marshal`. kube-controller-manager compares the data of
/// ControllerRevisions byte for byte with what it has serialized itself.
pub fn to_go_string(value: &Value) -> String {
    let mut text = String::new();
    for c in value.to_string().chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => text.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => text.push(c),
        }
    }
    text
}

#[derive(Clone, Copy)]
struct Tree {
    depth: usize,
}

impl Tree {
    fn parse(self, text: &[u8]) -> Result<Value, serde_json::Error> {
        let mut parser = serde_json::Deserializer::from_slice(text);
        let value = parser.deserialize_any(self)?;
        parser.end()?;
        Ok(value)
    }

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
        if self.depth == HANDOVER_DEPTH {
            let rest = <&RawValue>::deserialize(parser)?;
            return self.parse(rest.get().as_bytes()).map_err(de::Error::custom);
        }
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
        let (child, mut list) = (self.child()?, Vec::new());
        while let Some(item) = items.next_element_seed(child)? {
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let (child, mut map) = (self.child()?, Map::new());
        while let Some(key) = entries.next_key()? {
            map.insert(key, entries.next_value_seed(child)?);
        }
        Ok(Value::Object(map))
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_DEPTH, RESERVED_KEY, parse};
    use serde_json::json;

    #[test]
    fn documents_are_read_up_to_the_depth_limit() {
        let nested = |depth| format!("{}1{}", "[".repeat(depth), "]".repeat(depth));
        for depth in 0..=MAX_DEPTH {
            assert_eq!(
                parse(nested(depth).as_bytes()).unwrap().to_string(),
                nested(depth)
            );
        }
        for depth in [MAX_DEPTH + 1, 100_000] {
            assert!(parse(nested(depth).as_bytes()).is_err());
        }
    }

    #[test]
    fn no_key_has_a_special_meaning() {
        let value = json!([{RESERVED_KEY: "[1]"}, null, true, -1, u64::MAX, f64::MAX, "\n"]);
        let text = value.to_string();
        assert_eq!(parse(text.as_bytes()).unwrap(), value);
        let revision = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "data": {"a": value}});
        let message = crate::protobuf::encode(&revision).unwrap();
        assert_eq!(
            crate::protobuf::decode(&message).unwrap().1["data"],
            revision["data"]
        );
    }
}
