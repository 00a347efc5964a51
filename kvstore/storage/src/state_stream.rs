//! The whole replicated state as a stream of records: the content of a Raft snapshot.
//!
//! Neither the sender nor the receiver holds more than one chunk in memory. The receiver writes to the
//! engine's staging area, which isn't read and is emptied after a crash. The staging area becomes the state
//! in one step, once the stream is complete and its digest matches the sender's.

use crate::engine::Engine;
use crate::error::StorageError;
use bytes::Bytes;
use kvstore_core::{Batch, FORMAT, NewestVersions, Read, ReadError, Space, live_record};
use lz4_flex::block;
use prost::Message as _;
use proto::raftpb::{SnapshotChunk, StateRecord, StateRecords};
use std::sync::Arc;

/// The size at which a chunk is sent, well below the message limit between members.
const CHUNK_BYTES: usize = 1 << 20;
/// No block expands to more than this, which is the message limit between members.
const MAX_UNPACKED: usize = 256 << 20;

/// The form of a stream's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packing {
    /// All records as they are stored.
    Plain,
    /// Compressed, and without the records of `Live`, which the receiver derives from the history.
    /// The digest covers the sender's own, so it proves that the derived ones are equal.
    Packed,
}

/// Rejects the state of a newer release. `format` is the sender's version; 0 stands for
/// the first one.
///
/// # Errors
/// When this release doesn't know the layout of the records.
pub fn check_state_format(format: u32) -> Result<(), StorageError> {
    let expected = u32::from(FORMAT);
    if format > expected {
        return Err(StorageError::Format {
            what: "the snapshot",
            found: format,
            expected,
        });
    }
    Ok(())
}

/// The digest of a stream, equal for equal records. Their order counts only in a plain stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StateDigest {
    pub records: u64,
    /// CRC-32C of all spaces, lengths, keys and values.
    pub checksum: u32,
}

impl StateDigest {
    fn add(&mut self, record: &StateRecord, packing: Packing) {
        let lengths = [
            u64::from(record.space),
            record.key.len() as u64,
            record.value.len() as u64,
        ];
        let append = |before| {
            let lengths = lengths.map(u64::to_le_bytes);
            [lengths.as_flattened(), &record.key, &record.value]
                .into_iter()
                .fold(before, crc32c::crc32c_append)
        };
        self.checksum = match packing {
            Packing::Plain => append(self.checksum),
            Packing::Packed => self.checksum.wrapping_add(append(0)),
        };
        self.records += 1;
    }
}

/// Calls `visit` with the state in `view`, in chunks. Returns the digest of everything.
///
/// # Errors
/// When the disk fails, or `visit` fails.
pub fn each_state_chunk<E: From<ReadError>>(
    view: &dyn Read,
    packing: Packing,
    mut visit: impl FnMut(SnapshotChunk) -> Result<(), E>,
) -> Result<StateDigest, E> {
    let mut digest = StateDigest::default();
    let mut newest = NewestVersions::new(view);
    let mut chunk = StateRecords::default();
    let mut bytes = 0;
    for space in Space::STATE {
        let mut cursor = view.scan(space);
        cursor.seek(&[])?;
        while let Some((key, value)) = cursor.entry() {
            bytes += key.len() + value.len();
            let record = StateRecord {
                space: space.number() as u32,
                key: Bytes::copy_from_slice(key),
                value: Bytes::copy_from_slice(value),
            };
            digest.add(&record, packing);
            match (packing, space) {
                // These still count towards a chunk, so that the transfer shows progress while they are read.
                (Packing::Packed, Space::Live) => {}
                (Packing::Packed, Space::History) if newest.contains(key, &record.value)? => {
                    chunk.newest.push(record)
                }
                _ => chunk.records.push(record),
            }
            if bytes >= CHUNK_BYTES {
                visit(pack(std::mem::take(&mut chunk), packing))?;
                bytes = 0;
            }
            cursor.advance()?;
        }
    }
    visit(pack(chunk, packing))?;
    Ok(digest)
}

fn pack(records: StateRecords, packing: Packing) -> SnapshotChunk {
    let mut chunk = SnapshotChunk::default();
    match packing {
        Packing::Plain => chunk.records = records.records,
        Packing::Packed => chunk.block = block::compress_prepend_size(&records.encode_to_vec()).into(),
    }
    chunk
}

/// The records in a block, and those that follow from them.
fn unpack(packed: &[u8]) -> Result<Vec<StateRecord>, StorageError> {
    let damaged = |reason: &dyn std::fmt::Display| StorageError::Snapshot(format!("damaged block: {reason}"));
    let (length, compressed) = block::uncompressed_size(packed).map_err(|error| damaged(&error))?;
    // A byte of LZ4 stands for at most 255.
    if length > MAX_UNPACKED.min(compressed.len().saturating_mul(255)) {
        return Err(damaged(&"its stated length is too large"));
    }
    let plain = block::decompress(compressed, length).map_err(|error| damaged(&error))?;
    let StateRecords { mut records, newest } =
        StateRecords::decode(Bytes::from(plain)).map_err(|error| damaged(&error))?;
    for record in newest {
        let (key, value) = live_record(&record.value).map_err(|error| damaged(&error))?;
        let space = Space::Live.number() as u32;
        records.extend([record, StateRecord { space, key, value }]);
    }
    Ok(records)
}

/// A snapshot that is being written to the engine's staging area.
pub struct StagedState {
    engine: Arc<dyn Engine>,
    packing: Packing,
    digest: StateDigest,
    promoted: bool,
}

impl StagedState {
    /// Clears the staging area and starts a snapshot. Only one can be in progress for an engine.
    pub fn begin(engine: Arc<dyn Engine>, packing: Packing) -> Result<Self, StorageError> {
        engine.clear_stage()?;
        Ok(Self {
            engine,
            packing,
            digest: StateDigest::default(),
            promoted: false,
        })
    }

    /// Adds the records of one chunk.
    ///
    /// # Errors
    /// When the disk fails, the chunk is damaged, or a record belongs to a space that isn't replicated.
    pub fn add(&mut self, chunk: SnapshotChunk) -> Result<(), StorageError> {
        let records = if chunk.block.is_empty() {
            chunk.records
        } else {
            unpack(&chunk.block)?
        };
        let mut batch = Batch::default();
        for record in records {
            self.digest.add(&record, self.packing);
            let space = Space::STATE
                .into_iter()
                .find(|space| space.number() as u32 == record.space)
                .ok_or_else(|| {
                    StorageError::Snapshot(format!("a record belongs to the unknown space {}", record.space))
                })?;
            batch.put(space, record.key, record.value);
        }
        self.engine.stage(&batch)
    }

    /// Compares the digest with the sender's.
    ///
    /// # Errors
    /// When the digests differ.
    pub fn check(&self, sent: StateDigest) -> Result<(), StorageError> {
        if self.digest == sent {
            return Ok(());
        }
        Err(StorageError::Snapshot(format!(
            "digest mismatch: received {:?}, expected {sent:?}",
            self.digest
        )))
    }

    /// Replaces the state by this snapshot in a single, durable step.
    /// Afterwards, the staging area contains the previous state and has to be cleared once no view reads it.
    pub fn promote(mut self) -> Result<Arc<dyn Engine>, StorageError> {
        self.promoted = true;
        self.engine.promote_stage()?;
        Ok(Arc::clone(&self.engine))
    }
}

impl Drop for StagedState {
    /// Removes a snapshot that wasn't promoted, to free its space.
    fn drop(&mut self) {
        if !self.promoted
            && let Err(error) = self.engine.clear_stage()
        {
            tracing::warn!(%error, "failed to remove a partly received snapshot");
        }
    }
}
