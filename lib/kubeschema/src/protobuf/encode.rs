//! Transcodes compact JSON to protobuf messages, without building a tree.
//!
//! Fields keep the order of the text, which protobuf allows. As in Go, an unknown or `null` field is left out,
//! and `null` in a list or a map is the zero value.

use super::text::Text;
use super::writer::Output;
use super::{GAP, MAX_DEPTH, ProtobufError, scalars, writer};
use crate::schema::{AnyKind, Scalar, Type, TypeDef, WireTarget};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Why a value can't be written. It is small, because every step returns it.
#[derive(Clone, Copy)]
enum Failure {
    /// The field, once it is known.
    Value(Option<&'static crate::Field>),
    TooDeep,
}

type Result<T = ()> = std::result::Result<T, Failure>;

const WRONG: Failure = Failure::Value(None);

/// Appends the message for the object in `json`.
pub(super) fn transcode(
    def: &'static TypeDef,
    json: &[u8],
    out: &mut Output<'_>,
) -> std::result::Result<(), ProtobufError> {
    let written = message(def, &mut Text::new(json), 0, out);
    written
        .and_then(|()| out.has_all_gaps().then_some(()).ok_or(WRONG))
        .map_err(|failure| match failure {
            Failure::TooDeep => ProtobufError::TooDeep,
            Failure::Value(None) => ProtobufError::Value {
                field: def.name.to_string(),
                expected: "an object".to_owned(),
            },
            Failure::Value(Some(field)) => ProtobufError::Value {
                field: field.json.to_string(),
                expected: crate::Schema {
                    table: crate::builtin(),
                    ty: &field.ty,
                }
                .go_type(),
            },
        })
}

/// Calls `each` at every member or item between the brackets `open` and `close`.
#[inline]
fn sequence<'a>(
    text: &mut Text<'a>,
    [open, close]: &[u8; 2],
    mut each: impl FnMut(&mut Text<'a>) -> Result,
) -> Result {
    if !text.take(*open) {
        return Err(WRONG);
    }
    if text.take(*close) {
        return Ok(());
    }
    loop {
        each(text)?;
        if !text.take(b',') {
            return text.take(*close).then_some(()).ok_or(WRONG);
        }
    }
}

fn message(def: &'static TypeDef, text: &mut Text<'_>, depth: usize, out: &mut Output<'_>) -> Result {
    if depth > MAX_DEPTH {
        return Err(Failure::TooDeep);
    }
    if def.has_inline {
        // An embedded message picks its fields from the same object.
        for wire in &def.wire {
            if let WireTarget::Inline(id) = wire.target {
                let (inline, mut again) = (crate::builtin().def(id), *text);
                writer::message_field(out, wire.number, |out| {
                    message(inline, &mut again, depth + 1, out)
                })?;
            }
        }
    }
    sequence(text, b"{}", |text| {
        let name = text.name().ok_or(WRONG)?;
        match def.field_of_bytes(&name).filter(|field| field.number > 0) {
            _ if text.take_word("null") => Ok(()),
            None => text.raw().map(drop).ok_or(WRONG),
            Some(known) => {
                field(&known.ty, known.number, text, depth, out).map_err(|failure| match failure {
                    Failure::Value(None) => Failure::Value(Some(known)),
                    deeper => deeper,
                })
            }
        }
    })
}

fn field(ty: &'static Type, number: u32, text: &mut Text<'_>, depth: usize, out: &mut Output<'_>) -> Result {
    match ty {
        Type::List {
            item, wrapped: false, ..
        } => sequence(text, b"[]", |text| value(item, number, text, depth, out)),
        Type::Map { value: inner, .. } => sequence(text, b"{}", |text| {
            writer::message_field(out, number, |out| {
                writer::bytes_field(out, 1, &text.name().ok_or(WRONG)?);
                value(inner, 2, text, depth, out)
            })
        }),
        _ => value(ty, number, text, depth, out),
    }
}

fn value(ty: &'static Type, number: u32, text: &mut Text<'_>, depth: usize, out: &mut Output<'_>) -> Result {
    match ty {
        Type::Any(kind) => writer::message_field(out, number, |out| any(*kind, text, depth + 1, out)),
        _ if text.take_word("null") => {
            match ty {
                Type::Scalar(Scalar::Int32 | Scalar::Int64 | Scalar::Bool) => {
                    writer::varint_field(out, number, 0)
                }
                Type::Scalar(Scalar::Double) => writer::fixed64_field(out, number, 0),
                _ => writer::bytes_field(out, number, b""),
            }
            Ok(())
        }
        Type::Scalar(kind) => scalar(*kind, number, text, out).ok_or(WRONG),
        Type::List { item, .. } => writer::message_field(out, number, |out| {
            sequence(text, b"[]", |text| value(item, 1, text, depth, out))
        }),
        Type::Map { .. } => Err(WRONG),
        Type::Object { id, .. } | Type::Builtin { id } => {
            nested(crate::builtin().def(*id), number, text, depth, out)
        }
    }
}

fn nested(
    def: &'static TypeDef,
    number: u32,
    text: &mut Text<'_>,
    depth: usize,
    out: &mut Output<'_>,
) -> Result {
    writer::message_field(out, number, |out| {
        if text.take_word("null") {
            Ok(())
        } else {
            message(def, text, depth + 1, out)
        }
    })
}

fn scalar(kind: Scalar, number: u32, text: &mut Text<'_>, out: &mut Output<'_>) -> Option<()> {
    let is_string = text.peek() == Some(b'"');
    let token = if is_string {
        text.string()?
    } else {
        text.raw()?.into()
    };
    let word = || str::from_utf8(&token).ok();
    match (kind, is_string) {
        (Scalar::String, true) => writer::bytes_field(out, number, &token),
        (Scalar::Int32 | Scalar::Int64, false) => {
            writer::varint_field(out, number, scalars::integer(word()?)? as u64)
        }
        (Scalar::Bool, false) => writer::varint_field(out, number, word()?.parse::<bool>().ok()?.into()),
        (Scalar::Double, false) => writer::fixed64_field(out, number, word()?.parse::<f64>().ok()?.to_bits()),
        (Scalar::Bytes, true) => sub(out, number, |out| STANDARD.decode_vec(&token, out).ok())?,
        (Scalar::Quantity, _) if is_string || word()?.parse::<f64>().is_ok() => sub(out, number, |out| {
            writer::bytes_field(out, 1, &token);
            Some(())
        })?,
        (Scalar::IntOrString, _) => sub(out, number, |out| {
            scalars::write_int_or_string(out, word()?, is_string)
        })?,
        (Scalar::Time | Scalar::MicroTime, true) => sub(out, number, |out| {
            scalars::write_time(out, word()?, kind == Scalar::MicroTime)
        })?,
        (Scalar::Duration, true) => sub(out, number, |out| {
            writer::varint_field(out, 1, duration::parse(word()?).ok()? as u64);
            Some(())
        })?,
        _ => return None,
    }
    Some(())
}

fn sub(out: &mut Output<'_>, number: u32, body: impl FnOnce(&mut Output<'_>) -> Option<()>) -> Option<()> {
    writer::message_field(out, number, |out| body(out).ok_or(())).ok()
}

fn any(kind: AnyKind, text: &mut Text<'_>, depth: usize, out: &mut Output<'_>) -> Result {
    let schema = |number: u32, text: &mut Text<'_>, out: &mut Output<'_>| {
        let table = crate::builtin();
        let id = table.names.get("apiextensions.v1.JSONSchemaProps").ok_or(WRONG)?;
        nested(table.def(*id), number, text, depth, out)
    };
    match (kind, text.peek()) {
        (AnyKind::FieldsV1, _) if text.take_word(GAP) => out.gap_field(1).ok_or(WRONG)?,
        // Nobody compares the bytes of field sets.
        (AnyKind::FieldsV1, _) => writer::bytes_field(out, 1, text.raw().ok_or(WRONG)?),
        (AnyKind::RawExtension | AnyKind::Json, _) => {
            let json = str::from_utf8(text.raw().ok_or(WRONG)?).map_err(|_| WRONG)?;
            writer::bytes_field(out, 1, crate::json::to_go_string(&json).as_bytes());
        }
        (AnyKind::SchemaOrBool, Some(b't' | b'f')) => scalar(Scalar::Bool, 1, text, out).ok_or(WRONG)?,
        (AnyKind::SchemaOrBool, _) => {
            writer::varint_field(out, 1, 1);
            schema(2, text, out)?;
        }
        (AnyKind::SchemaOrArray, Some(b'[')) => sequence(text, b"[]", |text| schema(2, text, out))?,
        (AnyKind::SchemaOrStrings, Some(b'[')) => {
            sequence(text, b"[]", |text| {
                scalar(Scalar::String, 2, text, out).ok_or(WRONG)
            })?;
        }
        (AnyKind::SchemaOrArray | AnyKind::SchemaOrStrings, _) => schema(1, text, out)?,
    }
    Ok(())
}
