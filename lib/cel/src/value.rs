//! The values of expressions.
//!
//! Values from an API object are borrowed from its JSON and examined only as far as an expression needs: a
//! policy that reads one label of a large object costs one look-up.

mod amount;
mod check;
mod json;
mod order;

pub use amount::Amount;
pub(crate) use check::CheckKind;
pub use check::{Authorizer, Check, Decision};

use crate::decl::{Decl, DeclKind, unescape};
use crate::error::EvalError;
use crate::time::Time;
use crate::types::Type;
use semver::Version;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

pub(crate) type Outcome<'a> = Result<Value<'a>, EvalError>;

#[derive(Debug, Clone)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(Text<'a>),
    Bytes(Arc<[u8]>),
    /// A duration in nanoseconds.
    Duration(i64),
    Timestamp(Time),
    List(List<'a>),
    Map(MapValue<'a>),
    /// An object that an expression constructed, such as `Object{spec: ...}`.
    Object(Arc<Object<'a>>),
    Type(Arc<Type>),
    Optional(Option<Arc<Value<'a>>>),
    Url(Arc<Url>),
    Ip(IpAddr),
    /// An IP address and a prefix length.
    Cidr(IpAddr, u8),
    Quantity(Arc<Amount>),
    Semver(Arc<Version>),
    Format(&'static Format),
    Check(Arc<Check<'a>>),
    Decision(Arc<Decision>),
}

/// A string that is borrowed from the input or the program, or was created during evaluation.
#[derive(Debug, Clone)]
pub enum Text<'a> {
    Borrowed(&'a str),
    Owned(Arc<str>),
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Owned(text) => text,
        }
    }
}

#[derive(Debug, Clone)]
pub enum List<'a> {
    Json(&'a [jsontree::Value], Option<&'a Decl>),
    Owned(Arc<Vec<Value<'a>>>),
}

#[derive(Debug, Clone)]
pub enum MapValue<'a> {
    Json(&'a jsontree::Map, Option<&'a Decl>),
    Owned(Arc<BTreeMap<Key<'a>, Value<'a>>>),
    /// A map of maps, in which a missing key reads as an empty map.
    Nested(Arc<BTreeMap<Key<'a>, Value<'a>>>),
}

/// A map key. The integers `1` and `1u` are the same key.
#[derive(Debug, Clone)]
pub enum Key<'a> {
    Bool(bool),
    Int(i64),
    Uint(u64),
    String(Text<'a>),
}

#[derive(Debug, Clone)]
pub struct Object<'a> {
    pub type_name: String,
    pub fields: BTreeMap<String, Value<'a>>,
}

/// A parsed absolute URL or absolute path.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Url {
    pub(crate) scheme: String,
    /// The host, including the port if there is one.
    pub(crate) host: String,
    pub(crate) path: String,
    pub(crate) query: String,
}

/// A named string format with its validation function.
#[derive(Debug)]
pub struct Format {
    pub name: &'static str,
    /// The length of the equivalent regex, which determines the cost of validation.
    pub(crate) pattern_size: u64,
    pub(crate) check: fn(&str) -> Vec<String>,
}

impl<'a> List<'a> {
    pub fn len(&self) -> usize {
        match self {
            Self::Json(items, _) => items.len(),
            Self::Owned(items) => items.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn get(&self, index: usize) -> Option<Outcome<'a>> {
        match self {
            Self::Json(items, decl) => {
                let of = decl.and_then(|decl| match &decl.kind {
                    DeclKind::List(of, _) => Some(&**of),
                    _ => None,
                });
                items.get(index).map(|item| Value::read(item, of))
            }
            Self::Owned(items) => items.get(index).cloned().map(Ok),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Outcome<'a>> + '_ {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    /// Returns all items, or an error if one doesn't match its declared type.
    pub(crate) fn items(&self) -> Result<Cow<'_, [Value<'a>]>, EvalError> {
        match self {
            Self::Owned(items) => Ok(Cow::Borrowed(items)),
            Self::Json(..) => self.iter().collect::<Result<Vec<_>, _>>().map(Cow::Owned),
        }
    }
}

impl<'a> MapValue<'a> {
    pub fn len(&self) -> usize {
        match self {
            Self::Json(fields, _) => fields.len(),
            Self::Owned(entries) | Self::Nested(entries) => entries.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Looks up a field by its escaped name.
    pub(crate) fn field(&self, name: &str) -> Option<Outcome<'a>> {
        match self {
            Self::Json(fields, Some(decl)) if matches!(decl.kind, DeclKind::Object { .. }) => {
                let declared = decl.field(name)?;
                // A declared field that is null counts as absent.
                let field = fields.get(&unescape(name)).filter(|field| !field.is_null())?;
                Some(Value::read(field, Some(declared)))
            }
            _ => self.get(&Key::String(Text::Owned(name.into()))),
        }
    }

    pub(crate) fn get(&self, key: &Key<'_>) -> Option<Outcome<'a>> {
        match (self, key) {
            (Self::Json(fields, decl), Key::String(name)) => {
                let of = decl.and_then(|decl| decl.field(name)).map(|of| &**of);
                fields.get(name).map(|value| Value::read(value, of))
            }
            (Self::Json(..), _) => None,
            (Self::Owned(entries), key) => entries.get(key).cloned().map(Ok),
            (Self::Nested(entries), key) => {
                let found = entries.get(key).cloned();
                Some(Ok(found.unwrap_or_else(|| Value::map(BTreeMap::new()))))
            }
        }
    }

    /// Whether the key exists, for the operator `in`.
    pub(crate) fn contains(&self, key: &Key<'_>) -> bool {
        match self {
            Self::Nested(entries) => entries.contains_key(key),
            _ => self.get(key).is_some(),
        }
    }

    pub(crate) fn keys(&self) -> Vec<Key<'a>> {
        match self {
            Self::Json(fields, _) => fields
                .keys()
                .map(|name| Key::String(Text::Borrowed(name)))
                .collect(),
            Self::Owned(entries) | Self::Nested(entries) => entries.keys().cloned().collect(),
        }
    }
}

impl<'a> From<Key<'a>> for Value<'a> {
    fn from(key: Key<'a>) -> Self {
        match key {
            Key::Bool(value) => Self::Bool(value),
            Key::Int(value) => Self::Int(value),
            Key::Uint(value) => Self::Uint(value),
            Key::String(value) => Self::String(value),
        }
    }
}

impl<'a> Value<'a> {
    pub fn text(text: impl Into<String>) -> Self {
        Self::String(Text::Owned(text.into().into()))
    }

    pub fn borrowed(text: &'a str) -> Self {
        Self::String(Text::Borrowed(text))
    }

    pub(crate) fn list(items: Vec<Value<'a>>) -> Self {
        Self::List(List::Owned(Arc::new(items)))
    }

    pub(crate) fn texts(items: impl IntoIterator<Item = String>) -> Self {
        Self::list(items.into_iter().map(Self::text).collect())
    }

    pub(crate) fn map(entries: BTreeMap<Key<'a>, Value<'a>>) -> Self {
        Self::Map(MapValue::Owned(Arc::new(entries)))
    }

    pub(crate) fn some(value: Value<'a>) -> Self {
        Self::Optional(Some(Arc::new(value)))
    }

    pub(crate) fn none() -> Self {
        Self::Optional(None)
    }

    pub(crate) fn length(length: usize) -> Self {
        Self::Int(i64::try_from(length).unwrap_or(i64::MAX))
    }

    /// Converts the value to a map key. A double is equivalent to the integer with the same value.
    pub(crate) fn key(&self) -> Result<Key<'a>, EvalError> {
        match self {
            Self::Bool(value) => Ok(Key::Bool(*value)),
            Self::Int(value) => Ok(Key::Int(*value)),
            Self::Uint(value) => Ok(Key::Uint(*value)),
            Self::String(value) => Ok(Key::String(value.clone())),
            Self::Double(value) if value.fract() == 0.0 && value.abs() < 9e18 => Ok(Key::Int(*value as i64)),
            other => Err(EvalError::new(format!("unsupported key type: {}", other.ty()))),
        }
    }

    pub fn ty(&self) -> Type {
        match self {
            Self::Null => Type::Null,
            Self::Bool(_) => Type::Bool,
            Self::Int(_) => Type::Int,
            Self::Uint(_) => Type::Uint,
            Self::Double(_) => Type::Double,
            Self::String(_) => Type::String,
            Self::Bytes(_) => Type::Bytes,
            Self::Duration(_) => Type::Duration,
            Self::Timestamp(_) => Type::Timestamp,
            Self::List(_) => Type::list(Type::Dyn),
            Self::Map(MapValue::Json(_, Some(decl))) if matches!(decl.kind, DeclKind::Object { .. }) => {
                decl.ty()
            }
            Self::Map(_) => Type::map(Type::Dyn, Type::Dyn),
            Self::Object(object) => Type::object(&object.type_name),
            Self::Type(_) => Type::Type,
            Self::Optional(_) => Type::optional(Type::Dyn),
            Self::Url(_) => Type::URL,
            Self::Ip(_) => Type::IP,
            Self::Cidr(..) => Type::CIDR,
            Self::Quantity(_) => Type::QUANTITY,
            Self::Semver(_) => Type::SEMVER,
            Self::Format(_) => Type::FORMAT,
            Self::Check(check) => check.ty(),
            Self::Decision(_) => Type::DECISION,
        }
    }

    /// Returns the number of characters, bytes, items or entries, or 1 for a scalar.
    pub(crate) fn size(&self) -> u64 {
        let size = match self {
            Self::String(text) => text.chars().count(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(list) => list.len(),
            Self::Map(map) => map.len(),
            Self::Optional(Some(value)) => return value.size(),
            Self::Ip(IpAddr::V4(_)) | Self::Cidr(IpAddr::V4(_), _) => 4,
            Self::Ip(IpAddr::V6(_)) | Self::Cidr(IpAddr::V6(_), _) => 16,
            _ => 1,
        };
        size as u64
    }

    /// Whether the value matches a type in a signature. For a list, only the first item is checked.
    pub(crate) fn is_of(&self, ty: &Type) -> bool {
        match (self, ty) {
            (_, Type::Dyn | Type::Param(_))
            | (Self::Null, Type::Null)
            | (Self::Bool(_), Type::Bool)
            | (Self::Int(_), Type::Int)
            | (Self::Uint(_), Type::Uint)
            | (Self::Double(_), Type::Double)
            | (Self::String(_), Type::String)
            | (Self::Bytes(_), Type::Bytes)
            | (Self::Duration(_), Type::Duration)
            | (Self::Timestamp(_), Type::Timestamp)
            | (Self::Map(_) | Self::Object(_), Type::Map(_))
            | (Self::Type(_), Type::Type)
            | (Self::Optional(_), Type::Optional(_)) => true,
            // `list(string)` and `list(list(A))` are distinguished by the first item.
            (Self::List(list), Type::List(of)) => match list.get(0) {
                Some(Ok(first)) => first.is_of(of),
                _ => true,
            },
            (_, Type::Opaque(_)) => self.ty() == *ty,
            _ => false,
        }
    }
}
