//! Converts between JSON and CEL values.

use super::{Key, List, MapValue, Text, Value};
use crate::decl::{Decl, DeclKind, unescape};
use crate::error::EvalError;
use crate::time::{self, Time};
use crate::types::Type;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsontree::Value as Json;

impl<'a> Value<'a> {
    /// Converts JSON without a schema: timestamps stay strings, and whole numbers become integers.
    pub fn json(json: &'a Json) -> Self {
        Self::read(json, None).unwrap_or(Value::Null)
    }

    /// Converts JSON to the types that `decl` declares.
    pub fn typed(json: &'a Json, decl: &'a Decl) -> Result<Self, EvalError> {
        Self::read(json, Some(decl))
    }

    pub(crate) fn read(json: &'a Json, decl: Option<&'a Decl>) -> Result<Self, EvalError> {
        let simple = decl.and_then(|decl| match &decl.kind {
            DeclKind::Simple(ty) => Some(ty),
            _ => None,
        });
        Ok(match json {
            Json::Null => Self::Null,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => match (number.as_i64(), simple) {
                (Some(whole), Some(Type::Double)) => Self::Double(whole as f64),
                (Some(whole), _) => Self::Int(whole),
                (None, _) => Self::Double(number.as_f64().unwrap_or(f64::NAN)),
            },
            Json::String(text) => match simple {
                Some(Type::Timestamp) => {
                    let time = Time::parse(text).or_else(|| Time::parse_date(text));
                    Self::Timestamp(time.ok_or_else(|| EvalError::new(format!("Invalid date {text}")))?)
                }
                Some(Type::Duration) => {
                    let nanos = time::parse_duration(text);
                    Self::Duration(nanos.ok_or_else(|| EvalError::new(format!("Invalid duration {text}")))?)
                }
                Some(Type::Bytes) => {
                    let bytes = STANDARD.decode(text);
                    Self::Bytes(bytes.map_err(|_| EvalError::new("Invalid byte array"))?.into())
                }
                _ => Self::String(Text::Borrowed(text)),
            },
            Json::Array(items) => Self::List(List::Json(items, decl)),
            Json::Object(fields) => Self::Map(MapValue::Json(fields, decl)),
        })
    }

    /// Converts the value to JSON, for example to use it as a patch.
    ///
    /// # Errors
    /// Fails if it contains a value that JSON can't represent.
    pub fn to_json(&self) -> Result<Json, EvalError> {
        Ok(match self {
            Self::Null | Self::Optional(None) => Json::Null,
            Self::Bool(value) => (*value).into(),
            Self::Int(value) => (*value).into(),
            Self::Uint(value) => (*value).into(),
            Self::Double(value) => (*value).into(),
            Self::String(text) => (**text).into(),
            Self::Bytes(bytes) => STANDARD.encode(bytes).into(),
            Self::Duration(nanos) => duration::format_seconds(*nanos).into(),
            Self::Timestamp(time) => time.to_string().into(),
            Self::Quantity(amount) => amount.quantity.to_string().into(),
            Self::Optional(Some(value)) => value.to_json()?,
            Self::List(List::Json(items, _)) => Json::Array(items.to_vec()),
            Self::Map(MapValue::Json(fields, _)) => Json::Object((*fields).clone()),
            Self::List(List::Owned(items)) => {
                Json::Array(items.iter().map(Value::to_json).collect::<Result<_, _>>()?)
            }
            Self::Map(MapValue::Owned(entries) | MapValue::Nested(entries)) => {
                let entries = entries.iter().map(|(key, value)| match key {
                    Key::String(name) => Ok((name.to_string(), value.to_json()?)),
                    _ => Err(EvalError::new(
                        "cannot convert a map with non-string keys to JSON",
                    )),
                });
                Json::Object(entries.collect::<Result<_, _>>()?)
            }
            Self::Object(object) => {
                let fields = object.fields.iter();
                let fields = fields.map(|(name, value)| Ok((unescape(name).into_owned(), value.to_json()?)));
                Json::Object(fields.collect::<Result<_, EvalError>>()?)
            }
            other => {
                return Err(EvalError::new(format!(
                    "cannot convert a value of type {} to JSON",
                    other.ty()
                )));
            }
        })
    }
}
