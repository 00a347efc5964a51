//! Converts stored data to the present format. [`FORMAT`] records how far a store has come. Only
//! [`RaftLog::open`] converts, and restores open their stores through it too.
//!
//! There is one conversion: the Raft log of storage format 1, which kept each entry as a record in the engine.
//!
//! A record consists of a version byte, the CRC-32C (four bytes, little endian) of the rest, and a
//! `raftpb.Entry`. Keys are indexes, big endian. [`convert`] moves such a log into files. Until the
//! conversion is complete, the records remain the valid log, so an interrupted conversion starts again.

use super::RaftLog;
use crate::engine::Engine;
use crate::error::StorageError;
use bytes::{BufMut as _, Bytes, BytesMut};
use kvstore_core::{Batch, Read, ReadError, Space};
use prost::Message;
use proto::raftpb::{Entry, LogId, Vote};

/// The current version of the storage format. It is stored under [`FORMAT_KEY`].
pub const FORMAT: u8 = 2;
pub const FORMAT_KEY: &[u8] = b"format";

const RECORD_VERSION: u8 = 1;
const HEADER: usize = 5;

const VOTE: &[u8] = b"vote";
const PURGED: &[u8] = b"purged";

/// How many bytes of the log are converted at once.
const PAGE: usize = 4 << 20;

/// Whether the log hasn't been converted to files yet. This is also true for a new simulated disk.
pub fn is_v1(engine: &dyn Engine) -> Result<bool, StorageError> {
    let format = engine.view().get(Space::RaftState, FORMAT_KEY)?;
    Ok(format.is_none_or(|format| format[..] != [FORMAT]))
}

/// Checks the records of format 1. Returns the index of the last entry, whether it was purged or not.
pub fn verify(view: &dyn Read) -> Result<u64, StorageError> {
    let mut last = load::<LogId>(view, PURGED)?.unwrap_or_default().index;
    let mut cursor = view.scan(Space::Log);
    cursor.seek(&[])?;
    while let Some((key, record)) = cursor.entry() {
        let index = parse_key(key)?;
        decode_entry(index, Bytes::copy_from_slice(record))?;
        last = last.max(index);
        cursor.advance()?;
    }
    Ok(last)
}

/// Moves the records of format 1 from the engine into `log`, which must be empty.
pub fn convert(engine: &dyn Engine, log: &RaftLog) -> Result<(), StorageError> {
    let view = engine.view();
    if let Some(purged) = load::<LogId>(&*view, PURGED)? {
        log.purge(purged)?;
    }
    if let Some(vote) = load::<Vote>(&*view, VOTE)? {
        log.set_vote(vote)?;
    }
    let mut cursor = view.scan(Space::Log);
    let mut entries = Vec::new();
    let mut bytes = 0;
    cursor.seek(&[])?;
    while let Some((key, record)) = cursor.entry() {
        bytes += record.len();
        entries.push(decode_entry(parse_key(key)?, Bytes::copy_from_slice(record))?);
        if bytes >= PAGE {
            log.append(entries.drain(..))?;
            log.write()?;
            bytes = 0;
        }
        cursor.advance()?;
    }
    log.append(entries)?;
    // The files must be durable before the records are deleted, which are the only other copy.
    log.sync()?;
    drop(cursor);
    drop(view);
    let mut batch = Batch::default();
    batch.put(Space::RaftState, FORMAT_KEY, vec![FORMAT]);
    batch.delete(Space::RaftState, VOTE);
    batch.delete(Space::RaftState, PURGED);
    engine.write_and_cut(&batch, Space::Log, &[], &[0xff; 9])?;
    engine.sync()
}

fn load<M: Message + Default>(view: &dyn Read, key: &[u8]) -> Result<Option<M>, StorageError> {
    match view.get(Space::RaftState, key)? {
        None => Ok(None),
        Some(bytes) => M::decode(bytes)
            .map(Some)
            .map_err(|error| ReadError::corrupt(Space::RaftState, error).into()),
    }
}

/// Encodes an entry as a record of format 1.
pub fn encode_entry(entry: &Entry) -> Bytes {
    let mut out = BytesMut::with_capacity(HEADER + entry.encoded_len());
    out.put_u8(RECORD_VERSION);
    out.put_u32_le(0);
    // A `BytesMut` grows, so encoding can't run out of space.
    let _ = entry.encode(&mut out);
    let checksum = crc32c::crc32c(&out[HEADER..]);
    out[1..HEADER].copy_from_slice(&checksum.to_le_bytes());
    out.freeze()
}

/// Decodes the record of format 1 that was stored at `index`.
///
/// # Errors
/// When the record is damaged or holds an entry with another index.
pub fn decode_entry(index: u64, record: Bytes) -> Result<Entry, StorageError> {
    let corrupt = |reason: String| StorageError::CorruptLog { index, reason };
    if record.len() < HEADER {
        return Err(corrupt(format!("the record has only {} bytes", record.len())));
    }
    // A higher version byte comes from a newer release, but no release writes version 0, so 0 means damage.
    if record[0] == 0 {
        return Err(corrupt("invalid record version 0".to_owned()));
    }
    if record[0] != RECORD_VERSION {
        return Err(StorageError::Format {
            what: "a record of the log",
            found: record[0].into(),
            expected: RECORD_VERSION.into(),
        });
    }
    let body = record.slice(HEADER..);
    if record[1..HEADER] != crc32c::crc32c(&body).to_le_bytes() {
        return Err(corrupt("checksum mismatch".to_owned()));
    }
    let entry = Entry::decode(body).map_err(|error| corrupt(error.to_string()))?;
    match entry.id {
        Some(id) if id.index == index => Ok(entry),
        other => Err(corrupt(format!("the record holds another entry: {other:?}"))),
    }
}

fn parse_key(key: &[u8]) -> Result<u64, ReadError> {
    key.try_into()
        .map(u64::from_be_bytes)
        .map_err(|_| ReadError::corrupt(Space::Log, "invalid key"))
}
