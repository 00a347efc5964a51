//! The `k8s\0` envelope: a `runtime.Unknown` that names the kind of the message inside it.

use super::reader::{Item, Reader};
use super::{ProtobufError, decode as decoding, encode as encoding, writer};
use crate::schema::{GroupVersionKind, Schema, TypeDef};
use jsontree::{Map, Value};

const MAGIC: &[u8; 4] = b"k8s\0";

/// A decoded `runtime.Unknown` envelope.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unknown<'b> {
    pub api_version: String,
    pub kind: String,
    pub raw: &'b [u8],
    pub content_type: String,
}

impl Unknown<'_> {
    pub fn gvk(&self) -> GroupVersionKind {
        GroupVersionKind::from_api_version(&self.api_version, &self.kind)
    }
}

/// Whether the bytes start with the envelope's magic number.
pub fn is_protobuf(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

/// Decodes the envelope, but not the message inside it.
pub fn open(bytes: &[u8]) -> Result<Unknown<'_>, ProtobufError> {
    let body = bytes.strip_prefix(MAGIC).ok_or(ProtobufError::NotProtobuf)?;
    let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
    let mut unknown = Unknown::default();
    let mut reader = Reader::new(body);
    while let Some((number, item)) = reader.next()? {
        match (number, item) {
            (1, Item::Bytes(meta)) => {
                let mut meta = Reader::new(meta);
                while let Some((number, item)) = meta.next()? {
                    match (number, item) {
                        (1, Item::Bytes(b)) => unknown.api_version = text(b),
                        (2, Item::Bytes(b)) => unknown.kind = text(b),
                        _ => {}
                    }
                }
            }
            (2, Item::Bytes(raw)) => unknown.raw = raw,
            (4, Item::Bytes(b)) => unknown.content_type = text(b),
            _ => {}
        }
    }
    Ok(unknown)
}

/// Decodes a built-in object from its envelope. The value includes `apiVersion` and `kind`.
///
/// # Errors
/// When the bytes are malformed, or the kind isn't built in. Custom resources have no protobuf form.
pub fn decode(bytes: &[u8]) -> Result<(GroupVersionKind, Value), ProtobufError> {
    let unknown = open(bytes)?;
    let gvk = unknown.gvk();
    let value = decode_unknown(&unknown, &gvk)?;
    Ok((gvk, value))
}

/// Like [`decode`], but uses `default` if the envelope names no kind.
pub fn decode_as(
    bytes: &[u8],
    default: &GroupVersionKind,
) -> Result<(GroupVersionKind, Value), ProtobufError> {
    let unknown = open(bytes)?;
    let own = unknown.gvk();
    let gvk = if own.kind.is_empty() { default.clone() } else { own };
    let value = decode_unknown(&unknown, &gvk)?;
    Ok((gvk, value))
}

fn decode_unknown(unknown: &Unknown, gvk: &GroupVersionKind) -> Result<Value, ProtobufError> {
    match unknown.content_type.as_str() {
        "" | "application/vnd.kubernetes.protobuf" => {}
        "application/json" => return decoding::json("raw", unknown.raw),
        other => return Err(ProtobufError::ContentType(other.to_owned())),
    }
    let object = builtin(gvk)?;
    let mut map = Map::new();
    decoding::message(object.table, object.def, unknown.raw, 0, &mut map)?;
    map.insert("apiVersion".into(), gvk.api_version().into());
    map.insert("kind".into(), gvk.kind.clone().into());
    Ok(Value::Object(map))
}

fn builtin(gvk: &GroupVersionKind) -> Result<crate::ObjectRef<'static>, ProtobufError> {
    // In `v1beta1`, this kind is an alias of the type in `v1`. Its list isn't.
    let is_alias =
        gvk.group == "meta.k8s.io" && gvk.version == "v1beta1" && gvk.kind == "PartialObjectMetadata";
    let version = if is_alias { "v1" } else { gvk.version.as_str() };
    crate::schema_for(&gvk.group, version, &gvk.kind)
        .and_then(Schema::object)
        .ok_or_else(|| ProtobufError::UnknownKind {
            api_version: gvk.api_version(),
            kind: gvk.kind.clone(),
        })
}

/// Encodes a built-in object with its envelope. The kind is taken from the value.
pub fn encode(value: &Value) -> Result<Vec<u8>, ProtobufError> {
    let text = |name: &str| value.get(name).and_then(Value::as_str).unwrap_or_default();
    encode_as(
        &GroupVersionKind::from_api_version(text("apiVersion"), text("kind")),
        value,
    )
}

/// Encodes a built-in object of the kind `gvk` with its envelope.
pub fn encode_as(gvk: &GroupVersionKind, value: &Value) -> Result<Vec<u8>, ProtobufError> {
    let encoder = Encoder::new(gvk)?;
    let mut json = String::with_capacity(512);
    value.write(&mut json);
    Ok(encoder.seal(&encoder.message(json.as_bytes())?))
}

/// What follows the message in an envelope: an empty content encoding and content type.
pub const CLOSING: &[u8] = b"\x1a\x00\x22\x00";

/// Encodes the objects of one built-in kind.
#[derive(Clone, Debug)]
pub struct Encoder {
    def: &'static TypeDef,
    /// The magic number and the envelope's type.
    head: Vec<u8>,
}

impl Encoder {
    /// # Errors
    /// When the kind isn't built in.
    pub fn new(gvk: &GroupVersionKind) -> Result<Self, ProtobufError> {
        Ok(Self {
            def: builtin(gvk)?.def,
            head: head(gvk),
        })
    }

    /// Transcodes an object's compact JSON to its message, without an envelope.
    ///
    /// # Errors
    /// When a value doesn't have the type of its field.
    pub fn message(&self, json: &[u8]) -> Result<Vec<u8>, ProtobufError> {
        Ok(self.message_with_gaps(json, &[])?.0)
    }

    /// Like [`Self::message`], for a text with a [`GAP`](super::GAP) in place of each of some `fieldsV1`, which have
    /// these `lengths`. The message lacks them too. Also returns where each belongs in it.
    ///
    /// # Errors
    /// When a value doesn't have the type of its field, or the text has another number of gaps.
    pub fn message_with_gaps(
        &self,
        json: &[u8],
        lengths: &[usize],
    ) -> Result<(Vec<u8>, Vec<usize>), ProtobufError> {
        let mut message = writer::Output::new(json.len(), lengths);
        encoding::transcode(self.def, json, &mut message)?;
        Ok((message.bytes, message.gaps))
    }

    /// Returns what precedes a message of `length` bytes in its envelope. [`CLOSING`] follows it.
    pub fn opening(&self, length: usize) -> Vec<u8> {
        let mut out = self.head.clone();
        writer::opening(&mut out, 2, length);
        out
    }

    /// Puts a message in its envelope.
    pub fn seal(&self, message: &[u8]) -> Vec<u8> {
        [&self.opening(message.len()), message, CLOSING].concat()
    }
}

fn head(gvk: &GroupVersionKind) -> Vec<u8> {
    let mut meta = Vec::with_capacity(64);
    writer::bytes_field(&mut meta, 1, gvk.api_version().as_bytes());
    writer::bytes_field(&mut meta, 2, gvk.kind.as_bytes());
    let mut out = MAGIC.to_vec();
    writer::bytes_field(&mut out, 1, &meta);
    out
}

/// Puts a message of any kind in its envelope.
pub fn seal(gvk: &GroupVersionKind, raw: &[u8]) -> Vec<u8> {
    let mut out = head(gvk);
    writer::bytes_field(&mut out, 2, raw);
    out.extend_from_slice(CLOSING);
    out
}

/// Appends what precedes an item's message of `length` bytes in the message of a list.
pub fn open_item(out: &mut Vec<u8>, length: usize) {
    writer::opening(out, 2, length);
}

/// Encodes one frame of an `application/vnd.kubernetes.protobuf;stream=watch` body: four bytes of big-endian
/// length, then a bare `meta.v1.WatchEvent` around the pieces of the enveloped object.
pub fn watch_frame(event: &str, enveloped: &[&[u8]]) -> Vec<u8> {
    let length = enveloped.iter().map(|piece| piece.len()).sum();
    let mut raw = Vec::with_capacity(8);
    writer::opening(&mut raw, 1, length);
    let mut frame = Vec::with_capacity(length + 32);
    frame.extend_from_slice(&[0; 4]);
    writer::bytes_field(&mut frame, 1, event.as_bytes());
    writer::opening(&mut frame, 2, raw.len() + length);
    frame.extend_from_slice(&raw);
    enveloped.iter().for_each(|piece| frame.extend_from_slice(piece));
    let length = u32::try_from(frame.len() - 4).unwrap_or(u32::MAX);
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}
