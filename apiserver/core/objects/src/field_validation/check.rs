//! Checks the types of an object against its schema, and normalizes it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsontree::{Map, Number, Value};
use kubeschema::{AnyKind, ObjectRef, Presence, Scalar, Schema, Shape, Type, time};
use quantity::Quantity;

use crate::field_error::quote;

/// Go's zero time, `0001-01-01T00:00:00Z`, in Unix time. Go writes it as `null`.
const ZERO_TIME: i64 = -62_135_596_800;

/// A value has the wrong type for its field. The message matches that of upstream's JSON decoder.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TypeError(pub(crate) String);

/// Converts an object to the normal form that [`crate::field_validation`] describes.
///
/// # Errors
/// Fails on the first value of a wrong type in a part that has a built-in schema.
pub fn normalize(value: &mut Value, schema: Schema<'_>) -> Result<(), TypeError> {
    normalize_change(value, &Value::Null, schema)
}

/// Like [`normalize`], for an edited copy of the stored object `old`. It skips what both share at the same
/// path. That a part comes from `old` isn't enough: a JSON patch can move it to a field of another type.
///
/// # Errors
/// The same as [`normalize`].
pub fn normalize_change(value: &mut Value, old: &Value, schema: Schema<'_>) -> Result<(), TypeError> {
    Normalizer::default().value(value, in_normal_form(old, schema), schema)
}

/// Returns `old` if it is known to be in normal form, or else `null`.
/// A custom resource may have been converted from a version with other fields.
pub fn in_normal_form<'a>(old: &'a Value, schema: Schema<'_>) -> &'a Value {
    if is_custom(schema) { &Value::Null } else { old }
}

/// Normalizes an object, and tracks the current field for error messages.
#[derive(Default)]
struct Normalizer<'s> {
    /// The full name of the innermost struct.
    owner: &'s str,
    path: Vec<&'s str>,
}

impl<'s> Normalizer<'s> {
    fn wrong(&self, found: &Value, expected: &str) -> TypeError {
        if self.path.is_empty() {
            return wrong_value(found, expected);
        }
        let found = describe(found, expected);
        let path = self.path.join(".");
        TypeError(format!(
            "json: cannot unmarshal {found} into Go struct field {}.{path} of type {expected}",
            self.owner.rsplit('.').next().unwrap_or_default()
        ))
    }

    fn value(&mut self, value: &mut Value, old: &Value, schema: Schema<'s>) -> Result<(), TypeError> {
        if value.shares(old) {
            return Ok(());
        }
        let custom = is_custom(schema);
        match (schema.shape(), value) {
            (Shape::Any(_), _) => Ok(()),
            (Shape::Object(object), Value::Object(map)) => self.object(map, old, object, custom),
            (Shape::List { item, .. }, Value::Array(list)) => list
                .iter_mut()
                .enumerate()
                .try_for_each(|(index, entry)| self.item(entry, &old[index], item, custom)),
            (Shape::Map { value: inner, .. }, Value::Object(map)) => map
                .iter_mut()
                .try_for_each(|(key, entry)| self.item(entry, &old[key], inner, custom)),
            // Schema validation checks the types of a custom resource later.
            _ if custom => Ok(()),
            (Shape::Scalar(scalar), value) => self.scalar(value, scalar),
            (_, value) => Err(self.wrong(value, &schema.go_type())),
        }
    }

    /// Normalizes a list item or map value. In a built-in type, `null` becomes the zero value, as in Go.
    fn item(
        &mut self,
        value: &mut Value,
        old: &Value,
        schema: Schema<'s>,
        custom: bool,
    ) -> Result<(), TypeError> {
        if value.is_null() && !custom {
            *value = zero_of(schema);
            return Ok(());
        }
        self.value(value, old, schema)
    }

    /// Drops the unknown fields of a struct. For built-in types, also drops nulls and zero values.
    fn object(
        &mut self,
        map: &mut Map,
        old: &Value,
        object: ObjectRef<'s>,
        custom: bool,
    ) -> Result<(), TypeError> {
        let outer = std::mem::replace(&mut self.owner, &object.def.name);
        let mut failed = None;
        map.retain(|key, value| {
            let Some((field, schema)) = object.field(key) else {
                return object.def.preserve_unknown;
            };
            let is_embedded = custom && object.def.resource && !self.path.is_empty();
            if is_embedded && matches!(key.as_str(), "apiVersion" | "kind") && !value.is_string() {
                let path = self.path.join(".");
                let why = format!("{path}.{key}: Invalid value: {value}: must be a string");
                failed.get_or_insert(TypeError(why));
            }
            if value.is_null() || failed.is_some() {
                return custom;
            }
            // Most values are such strings, and need nothing.
            let is_text = matches!(field.ty, Type::Scalar(Scalar::String));
            if is_text && value.as_str().is_some_and(|text| !text.is_empty()) {
                return true;
            }
            self.path.push(&field.json);
            failed = self.value(value, &old[key], schema).err();
            if is_embedded && let Some(TypeError(why)) = failed.as_mut().filter(|_| key == "metadata") {
                *why = format!("{}: Invalid value: {value}: {why}", self.path.join("."));
            }
            self.path.pop();
            custom || !is_zero(value, schema, field.presence) || is_invalid_if_empty(object, key)
        });
        self.owner = outer;
        failed.map_or(Ok(()), Err)
    }

    fn scalar(&self, value: &mut Value, scalar: Scalar) -> Result<(), TypeError> {
        let expected = |name: &str, value: &Value| Err(self.wrong(value, name));
        match (scalar, &mut *value) {
            (Scalar::String | Scalar::Duration, Value::String(_)) | (Scalar::Bool, Value::Bool(_)) => Ok(()),
            (Scalar::String | Scalar::Duration, other) => expected("string", other),
            (Scalar::Bool, other) => expected("bool", other),
            (Scalar::Int32 | Scalar::IntOrString, Value::Number(n))
                if n.as_i64().is_some_and(|v| i32::try_from(v).is_ok()) =>
            {
                Ok(())
            }
            // Go reads `-0` as an integer. The parser has made it a float.
            (Scalar::Int32 | Scalar::Int64 | Scalar::IntOrString, Value::Number(n))
                if n.as_f64().is_some_and(|v| v == 0.0 && v.is_sign_negative()) =>
            {
                *n = Number::from(0);
                Ok(())
            }
            (Scalar::Int32, other) => expected("int32", other),
            (Scalar::Int64, Value::Number(n)) if n.as_i64().is_some() => Ok(()),
            (Scalar::Int64, other) => expected("int64", other),
            (Scalar::Double, Value::Number(_)) => Ok(()),
            (Scalar::Double, other) => expected("float64", other),
            (Scalar::Bytes, Value::String(text)) => {
                // Go's decoder skips line breaks in base64.
                text.retain(|c| c != '\n' && c != '\r');
                match STANDARD.decode(text.as_bytes()) {
                    Ok(_) => Ok(()),
                    Err(error) => Err(TypeError(base64_error(&error, text.len()))),
                }
            }
            // Go also reads bytes from a list of numbers.
            (Scalar::Bytes, Value::Array(items)) => {
                let byte = |item: &Value| {
                    let number = if item.is_null() { Some(0) } else { item.as_i64() };
                    number
                        .and_then(|n| u8::try_from(n).ok())
                        .ok_or_else(|| self.wrong(item, "uint8"))
                };
                let bytes: Vec<u8> = items.iter().map(byte).collect::<Result<_, _>>()?;
                *value = STANDARD.encode(bytes).into();
                Ok(())
            }
            (Scalar::Bytes, other) => expected("[]uint8", other),
            (Scalar::IntOrString, Value::String(_)) => Ok(()),
            (Scalar::IntOrString, other) => Err(wrong_value(other, "int32")),
            (Scalar::Quantity, _) => quantity(value),
            (Scalar::Time, _) => self.time(value, false),
            (Scalar::MicroTime, _) => self.time(value, true),
        }
    }

    fn time(&self, value: &mut Value, micros: bool) -> Result<(), TypeError> {
        let Value::String(text) = value else {
            return Err(wrong_value(value, "string"));
        };
        let layout = if micros {
            "2006-01-02T15:04:05.000000Z07:00"
        } else {
            "2006-01-02T15:04:05Z07:00"
        };
        // Go's layout for a micro-time demands exactly six digits. Both layouts demand upper-case letters.
        let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
        let fits = !micros || fraction.bytes().take_while(u8::is_ascii_digit).count() == 6;
        let parsed = time::parse_rfc3339(text).filter(|_| fits && !text.contains(['t', 'z']));
        if parsed == Some((ZERO_TIME, 0)) {
            *value = Value::Null;
            return Ok(());
        }
        if parsed.is_some() && text.ends_with('Z') && (micros || fraction.is_empty()) {
            return Ok(());
        }
        let normal = parsed.and_then(|(seconds, nanos)| {
            if micros {
                time::format_micros(seconds, nanos)
            } else {
                time::format_seconds(seconds)
            }
        });
        match normal {
            Some(normal) => {
                *value = Value::String(normal);
                Ok(())
            }
            // Upstream stores such a time with a year that no client can parse.
            None if parsed.is_some() => Err(TypeError(format!(
                "parsing time {}: year outside of range [0,9999] in UTC",
                quote(text)
            ))),
            None => Err(TypeError(format!(
                "parsing time {} as {}: cannot parse {} as \"2006\"",
                quote(text),
                quote(layout),
                quote(text)
            ))),
        }
    }
}

/// Returns the error for a value of the wrong type, without naming its field.
fn wrong_value(found: &Value, expected: &str) -> TypeError {
    let found = describe(found, expected);
    TypeError(format!(
        "json: cannot unmarshal {found} into Go value of type {expected}"
    ))
}

fn describe(found: &Value, expected: &str) -> String {
    match found {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "bool".to_owned(),
        Value::Number(n) if expected.starts_with("int") => format!("number {n}"),
        Value::Number(_) => "number".to_owned(),
        Value::String(_) => "string".to_owned(),
        Value::Array(_) => "array".to_owned(),
        Value::Object(_) => "object".to_owned(),
    }
}

/// Whether validation rejects a list or map that is empty, but not one that is absent.
/// It stays, so that it is reported.
fn is_invalid_if_empty(object: ObjectRef<'_>, field: &str) -> bool {
    matches!(
        (object.def.name.as_ref(), field),
        ("autoscaling.v2.HPAScalingRules", "policies") | ("apiextensions.v1.JSONSchemaProps", "dependencies")
    )
}

pub(super) fn is_custom(schema: Schema<'_>) -> bool {
    !std::ptr::eq(schema.table(), kubeschema::builtin()) && !matches!(schema.ty(), Type::Builtin { .. })
}

fn quantity(value: &mut Value) -> Result<(), TypeError> {
    let quantity = Quantity::from_value(value).map_err(|error| TypeError(error.to_string()))?;
    *value = Value::String(quantity.to_stable_string());
    Ok(())
}

fn base64_error(error: &base64::DecodeError, length: usize) -> String {
    let at = match error {
        base64::DecodeError::InvalidByte(at, _)
        | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => *at,
        _ => length / 4 * 4,
    };
    format!("illegal base64 data at input byte {at}")
}

/// Returns the zero value to which Go decodes a `null` item.
fn zero_of(schema: Schema<'_>) -> Value {
    match schema.shape() {
        Shape::Scalar(Scalar::Int32 | Scalar::Int64 | Scalar::Double | Scalar::IntOrString) => {
            Value::Number(Number::from(0))
        }
        Shape::Scalar(Scalar::Bool) => Value::Bool(false),
        Shape::Scalar(Scalar::Quantity) => Value::String("0".to_owned()),
        Shape::Scalar(_) => Value::String(String::new()),
        Shape::List { .. } => Value::Array(Vec::new()),
        Shape::Object(_) => Value::Object(Map::new()),
        Shape::Map { .. } | Shape::Any(_) => Value::Null,
    }
}

/// Whether upstream would omit the value. It omits zero scalars that aren't pointers, and empty
/// lists and maps, which the store doesn't distinguish from absent ones. Empty structs,
/// quantities and int-or-strings are kept.
fn is_zero(value: &Value, schema: Schema<'_>, presence: Presence) -> bool {
    match (schema.shape(), value) {
        (_, Value::Null) => true,
        (Shape::Any(AnyKind::SchemaOrArray), value) => !value.is_object() && !value.is_array(),
        (Shape::Scalar(Scalar::IntOrString | Scalar::Quantity), _) => false,
        (Shape::Scalar(_), Value::String(text)) => presence == Presence::NonZero && text.is_empty(),
        (Shape::Scalar(_), Value::Bool(flag)) => presence == Presence::NonZero && !flag,
        (Shape::Scalar(_), Value::Number(n)) => presence == Presence::NonZero && n.as_f64() == Some(0.0),
        (Shape::List { .. }, Value::Array(list)) => list.is_empty(),
        (Shape::Map { .. }, Value::Object(map)) => map.is_empty(),
        _ => false,
    }
}
