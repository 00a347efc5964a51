//! Deserializes a YAML tree into typed structures. Null is the zero value of a string, list or map, as in Go.

use crate::{Content, Error, Node, Scalar};
use serde::de::value::StrDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use std::cell::RefCell;
use std::marker::PhantomData;

/// Which scalars a string field accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strings {
    /// Any scalar is accepted, and its source text becomes the string.
    Coerced,
    /// Only scalars for which [`Scalar::as_str`] returns a string.
    Exact,
}

/// A Kubernetes object from a file.
#[derive(Debug)]
pub struct Object<T> {
    pub value: T,
    /// The ignored parts of the file, which the caller should warn about: unknown fields, duplicate keys and
    /// further documents.
    pub ignored: Vec<Error>,
}

pub(crate) fn deserialize<T: DeserializeOwned>(
    root: &Node,
    path: &str,
    strings: Strings,
) -> Result<Object<T>, Error> {
    let unknown = RefCell::default();
    let cursor = Cursor {
        node: root,
        path,
        strings,
        unknown: &unknown,
    };
    Ok(Object {
        value: cursor.read(PhantomData)?,
        ignored: unknown.into_inner(),
    })
}

/// A node and the path to it.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    node: &'a Node,
    path: &'a str,
    strings: Strings,
    /// Collects the unknown fields of the whole document.
    unknown: &'a RefCell<Vec<Error>>,
}

impl<'a> Cursor<'a> {
    fn read<'de, S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
            .map_err(|error| error.at(self.node.line, self.path))
    }

    fn path_to(self, key: &str) -> String {
        let dot = if self.path.is_empty() { "" } else { "." };
        format!("{}{dot}{key}", self.path)
    }

    fn scalar<T>(self, expected: &str, get: impl FnOnce(&'a Scalar) -> Option<T>) -> Result<T, Error> {
        self.node
            .as_scalar()
            .and_then(get)
            .ok_or_else(|| self.node.mismatch(self.path, expected))
    }

    fn string(self) -> Result<&'a str, Error> {
        self.scalar("a string", |scalar| match self.strings {
            _ if scalar.is_null() => Some(""),
            Strings::Coerced => Some(scalar.text()),
            Strings::Exact => scalar.as_str(),
        })
    }

    fn number<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self.scalar("a finite number", Scalar::as_number)?;
        match (number.as_u64(), number.as_i64()) {
            (Some(number), _) => visitor.visit_u64(number),
            (_, Some(number)) => visitor.visit_i64(number),
            _ => visitor.visit_f64(number.as_f64().expect("a number that is no integer is a float")),
        }
    }
}

impl<'de> Deserializer<'de> for Cursor<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let scalar = match &self.node.content {
            Content::List(_) => return self.deserialize_seq(visitor),
            Content::Map(_) => return self.deserialize_map(visitor),
            Content::Scalar(scalar) => scalar,
        };
        match (scalar.as_bool(), scalar.as_str()) {
            _ if scalar.is_null() => visitor.visit_unit(),
            // In a Kubernetes object, an untyped field is an int-or-string, so a port named `on`
            // must stay a string.
            (Some(_), Some(text)) if self.strings == Strings::Exact => visitor.visit_str(text),
            (Some(value), _) => visitor.visit_bool(value),
            (None, Some(text)) if scalar.as_number().is_none() => visitor.visit_str(text),
            (None, _) => self.number(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.scalar("a boolean", Scalar::as_bool)?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.string()?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.node.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let items: &[Node] = match &self.node.content {
            Content::List(items) => items,
            _ if self.node.is_null() => &[],
            _ => return Err(self.node.mismatch(self.path, "a list")),
        };
        visitor.visit_seq(Items {
            list: self,
            rest: items.iter().enumerate(),
        })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Entries {
            map: self,
            rest: self.node.entries(self.path)?.iter(),
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut entries = self.node.entries(self.path)?;
        entries.retain(|(key, value)| !(value.is_null() && fields.contains(key)));
        for (key, value) in entries.iter().filter(|(key, _)| !fields.contains(key)) {
            let error = Error::new("unknown field").at(value.line, &self.path_to(key));
            self.unknown.borrow_mut().push(error);
        }
        visitor.visit_map(Entries {
            map: self,
            rest: entries.iter(),
        })
    }

    /// Only unit variants are supported, because Go's enums are strings.
    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        visitor.visit_enum(StrDeserializer::new(self.string()?))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

struct Items<'a> {
    list: Cursor<'a>,
    rest: std::iter::Enumerate<std::slice::Iter<'a, Node>>,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some((index, node)) = self.rest.next() else {
            return Ok(None);
        };
        let path = &format!("{}[{index}]", self.list.path);
        let item = Cursor {
            node,
            path,
            ..self.list
        };
        item.read(seed).map(Some)
    }
}

struct Entries<'a> {
    map: Cursor<'a>,
    /// The remaining entries. The current entry stays in the iterator until its value has been read.
    rest: std::slice::Iter<'a, (&'a str, &'a Node)>,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some((key, value)) = self.rest.as_slice().first() else {
            return Ok(None);
        };
        let key = seed.deserialize(StrDeserializer::<Error>::new(key));
        key.map(Some).map_err(|error| error.at(value.line, self.map.path))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let (key, node) = self
            .rest
            .next()
            .expect("serde asks for a value only after its key");
        let path = &self.map.path_to(key);
        let value = Cursor {
            node,
            path,
            ..self.map
        };
        value.read(seed)
    }
}
