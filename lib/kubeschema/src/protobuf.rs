//! Converts between Kubernetes protobuf (the `k8s\0` envelope and its messages) and JSON,
//! using the schema table.
//!
//! Follows apimachinery `pkg/runtime/serializer/protobuf` (1.36). [`decode`] returns the JSON that a Go
//! client would have sent, with two differences that the API treats alike: a zero time is absent instead of
//! `null`, and a missing required list is absent instead of `null`.
//!
//! Hostile input gives an error: lengths are checked against the input, nesting is limited.

mod decode;
mod encode;
mod envelope;
mod reader;
mod scalars;
mod text;
mod writer;

pub use envelope::{
    CLOSING, Encoder, Unknown, decode, decode_as, encode, encode_as, is_protobuf, open, open_item, seal,
    watch_frame,
};

/// Stands for a field set in [`Encoder::message_with_gaps`]. No JSON value begins like it.
pub const GAP: &str = "#";

/// Nesting limit of messages; the same as serde_json's limit for values.
pub const MAX_DEPTH: usize = 128;

/// Why a protobuf message could not be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtobufError {
    #[error("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]")]
    NotProtobuf,
    #[error("unexpected EOF")]
    Truncated,
    #[error("proto: integer overflow")]
    Overflow,
    #[error("proto: wrong wireType = {wire} for field {field}")]
    WireType { field: String, wire: u8 },
    #[error("proto: illegal wireType {0}")]
    IllegalWireType(u8),
    #[error("proto: message is nested too deeply")]
    TooDeep,
    #[error("no kind \"{kind}\" is registered for version \"{api_version}\"")]
    UnknownKind { api_version: String, kind: String },
    #[error("proto: field {field} holds JSON that does not parse: {reason}")]
    Json { field: String, reason: String },
    #[error("field {field} cannot be written as {expected}")]
    Value { field: String, expected: String },
    #[error("content type {0:?} inside the protobuf envelope is not supported")]
    ContentType(String),
}

#[cfg(test)]
mod tests;
