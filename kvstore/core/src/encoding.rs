//! The encoding of keys and records on disk.
//!
//! - `History`: revision (8 bytes, big endian), sub (4 bytes) → kind (1 byte), `mvccpb.KeyValue`.
//! - `Keys`: escaped key, inverted revision (8), → kind (1), sub (4).
//!   A key changes at most once in a revision, so `sub` needn't be part of the order.
//! - `Live`: key → `mvccpb.KeyValue`.
//!
//! Escaping preserves the order of keys of any length: `00` becomes `00 ff`, and `00 01` marks
//! the end of the key.

use crate::read::{ReadError, Space};
use crate::revision::Revision;
use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use proto::mvccpb::KeyValue;

const PUT: u8 = 0;
const TOMBSTONE: u8 = 1;

/// A position in the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub revision: Revision,
    pub sub: u32,
}

/// The kind of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Put,
    Tombstone,
}

impl Kind {
    const fn byte(self) -> u8 {
        match self {
            Self::Put => PUT,
            Self::Tombstone => TOMBSTONE,
        }
    }

    fn parse(space: Space, byte: Option<u8>) -> Result<Self, ReadError> {
        match byte {
            Some(PUT) => Ok(Self::Put),
            Some(TOMBSTONE) => Ok(Self::Tombstone),
            other => Err(ReadError::corrupt(space, format!("unknown event kind {other:?}"))),
        }
    }
}

pub fn history_key(position: Position) -> Bytes {
    let mut out = BytesMut::with_capacity(12);
    out.put_i64(position.revision.0);
    out.put_u32(position.sub);
    out.freeze()
}

pub fn parse_history_key(key: &[u8]) -> Result<Position, ReadError> {
    let bad = || ReadError::corrupt(Space::History, format!("invalid key of {} bytes", key.len()));
    let (revision, sub) = key.split_at_checked(8).ok_or_else(bad)?;
    Ok(Position {
        revision: Revision(i64::from_be_bytes(revision.try_into().map_err(|_| bad())?)),
        sub: u32::from_be_bytes(sub.try_into().map_err(|_| bad())?),
    })
}

pub fn history_value(kind: Kind, kv: &KeyValue) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + kv.encoded_len());
    out.put_u8(kind.byte());
    // A `BytesMut` grows, so encoding can't run out of space.
    let _ = kv.encode(&mut out);
    out.freeze()
}

pub fn parse_history_value(value: &[u8]) -> Result<(Kind, KeyValue), ReadError> {
    let kind = Kind::parse(Space::History, value.first().copied())?;
    let kv = parse_kv(Space::History, Bytes::copy_from_slice(&value[1..]))?;
    Ok((kind, kv))
}

/// An `mvccpb.KeyValue` without its value. It is encoded as one whose value is empty.
#[derive(prost::Message)]
pub struct Head {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(int64, tag = "6")]
    pub lease: i64,
}

impl From<Head> for KeyValue {
    fn from(head: Head) -> Self {
        Self {
            key: head.key.into(),
            create_revision: head.create_revision,
            mod_revision: head.mod_revision,
            version: head.version,
            value: Bytes::new(),
            lease: head.lease,
        }
    }
}

/// Like [`parse_kv`] for a record of `Live`, without copying the value.
pub fn parse_head(record: &[u8]) -> Result<Head, ReadError> {
    Head::decode(record).map_err(|error| ReadError::corrupt(Space::Live, error))
}

/// Like [`parse_history_value`], without copying the value.
pub fn parse_history_head(value: &[u8]) -> Result<(Kind, Head), ReadError> {
    let kind = Kind::parse(Space::History, value.first().copied())?;
    let head = Head::decode(&value[1..]).map_err(|error| ReadError::corrupt(Space::History, error))?;
    Ok((kind, head))
}

/// The `version` of an encoded `mvccpb.KeyValue`: how often its key has been written since it was created.
pub fn parse_version(record: &[u8]) -> Result<i64, ReadError> {
    #[derive(prost::Message)]
    struct Version(#[prost(int64, tag = "4")] i64);
    let version = Version::decode(record).map_err(|error| ReadError::corrupt(Space::Live, error))?;
    Ok(version.0)
}

/// Extracts the encoded `mvccpb.KeyValue` from a record of `History`.
pub fn history_record(value: &[u8]) -> Result<&[u8], ReadError> {
    Kind::parse(Space::History, value.first().copied())?;
    Ok(&value[1..])
}

pub fn parse_kv(space: Space, value: Bytes) -> Result<KeyValue, ReadError> {
    KeyValue::decode(value).map_err(|error| ReadError::corrupt(space, error))
}

/// The range of all entries of `key` in `Keys`: their common prefix, and the first byte string after them.
pub fn key_versions(key: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let mut start = escape(key);
    let mut end = start.clone();
    start.extend([0, 1]);
    end.extend([0, 2]);
    (start, end)
}

/// The encoded key to seek to in order to find the newest entry of `key` at or before `revision`.
pub fn version_key(key: &[u8], revision: Revision) -> Vec<u8> {
    let mut out = escape(key);
    out.extend([0, 1]);
    out.extend((!revision.0).to_be_bytes());
    out
}

/// Escapes `key` for the `Keys` space. Seeking to the result finds the first key at or after `key`.
pub fn escape(key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.len() + 10);
    if !key.contains(&0) {
        out.extend_from_slice(key);
        return out;
    }
    for byte in key {
        out.push(*byte);
        if *byte == 0 {
            out.push(0xff);
        }
    }
    out
}

/// The key and revision of an entry of `Keys`.
pub fn parse_version_key(encoded: &[u8]) -> Result<(Vec<u8>, Revision), ReadError> {
    if let Some(([key @ .., 0, 1], revision)) = encoded.split_last_chunk::<8>()
        && !key.contains(&0)
    {
        return Ok((key.to_vec(), Revision(!i64::from_be_bytes(*revision))));
    }
    let bad = || ReadError::corrupt(Space::Keys, "unterminated key");
    let mut key = Vec::with_capacity(encoded.len());
    let mut bytes = encoded.iter().enumerate();
    while let Some((_, byte)) = bytes.next() {
        if *byte != 0 {
            key.push(*byte);
            continue;
        }
        match bytes.next() {
            Some((_, 0xff)) => key.push(0),
            Some((at, 1)) => {
                let revision = encoded[at + 1..].try_into().map_err(|_| bad())?;
                return Ok((key, Revision(!i64::from_be_bytes(revision))));
            }
            _ => return Err(bad()),
        }
    }
    Err(bad())
}

pub fn version_value(kind: Kind, sub: u32) -> Bytes {
    let mut out = BytesMut::with_capacity(5);
    out.put_u8(kind.byte());
    out.put_u32(sub);
    out.freeze()
}

pub fn parse_version_value(value: &[u8]) -> Result<(Kind, u32), ReadError> {
    let kind = Kind::parse(Space::Keys, value.first().copied())?;
    let sub = value[1..]
        .try_into()
        .map_err(|_| ReadError::corrupt(Space::Keys, format!("invalid value of {} bytes", value.len())))?;
    Ok((kind, u32::from_be_bytes(sub)))
}

#[cfg(test)]
mod tests {
    use super::{parse_version_key, version_key};
    use crate::revision::Revision;

    #[test]
    fn versions_sort_by_key_then_by_revision_descending() {
        let keys: [&[u8]; 7] = [b"", b"\0", b"\0\0", b"\0\x01", b"\x01", b"a", b"a\0"];
        let mut encoded = Vec::new();
        for key in keys {
            for revision in [9, 2, 1].map(Revision) {
                encoded.push(version_key(key, revision));
                assert_eq!(
                    parse_version_key(encoded.last().expect("pushed")).expect("parses"),
                    (key.to_vec(), revision)
                );
            }
        }
        assert!(encoded.is_sorted());
    }
}
