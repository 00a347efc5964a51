//! The whole replicated state as a stream of records: the content of a Raft snapshot.
//!
//! Neither the sender nor the receiver holds more than one chunk in memory. The receiver writes to the engine's staging
//! area, which isn't read and is emptied after a crash. The staging area becomes the state in one step, once the stream
//! is complete and its digest matches the sender's.

use crate::engine::Engine;
use crate::error::StorageError;
use bytes::Bytes;
use kvstore_core::{Batch, FORMAT, Read, ReadError, Space};
use proto::raftpb::StateRecord;
use std::sync::Arc;

/// The size at which a chunk is sent, well below the message limit between members.
const CHUNK_BYTES: usize = 1 << 20;

/// Rejects the state of a newer release. `format` is the sender's version; 0 if the sender's release doesn't report
/// one.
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

/// The digest of a stream, equal for equal records in the same order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StateDigest {
    pub records: u64,
    /// CRC-32C of all spaces, lengths, keys and values.
    pub checksum: u32,
}

impl StateDigest {
    fn add(&mut self, record: &StateRecord) {
        let lengths = [
            u64::from(record.space),
            record.key.len() as u64,
            record.value.len() as u64,
        ];
        for length in lengths {
            self.checksum = crc32c::crc32c_append(self.checksum, &length.to_le_bytes());
        }
        self.checksum = crc32c::crc32c_append(self.checksum, &record.key);
        self.checksum = crc32c::crc32c_append(self.checksum, &record.value);
        self.records += 1;
    }
}

/// Calls `visit` with the state in `view`, in chunks. Returns the digest of everything.
///
/// # Errors
/// When the disk fails, or `visit` fails.
pub fn each_state_chunk<E: From<ReadError>>(
    view: &dyn Read,
    mut visit: impl FnMut(Vec<StateRecord>) -> Result<(), E>,
) -> Result<StateDigest, E> {
    let mut digest = StateDigest::default();
    let (mut chunk, mut bytes) = (Vec::new(), 0);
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
            digest.add(&record);
            chunk.push(record);
            if bytes >= CHUNK_BYTES {
                visit(std::mem::take(&mut chunk))?;
                bytes = 0;
            }
            cursor.advance()?;
        }
    }
    visit(chunk)?;
    Ok(digest)
}

/// A snapshot that is being written to the engine's staging area.
pub struct StagedState {
    engine: Arc<dyn Engine>,
    digest: StateDigest,
    promoted: bool,
}

impl StagedState {
    /// Clears the staging area and starts a snapshot. Only one can be in progress for an engine.
    pub fn begin(engine: Arc<dyn Engine>) -> Result<Self, StorageError> {
        engine.clear_stage()?;
        Ok(Self {
            engine,
            digest: StateDigest::default(),
            promoted: false,
        })
    }

    /// Adds the records of one chunk.
    ///
    /// # Errors
    /// When the disk fails, or a record belongs to a space that isn't replicated.
    pub fn add(&mut self, records: Vec<StateRecord>) -> Result<(), StorageError> {
        let mut batch = Batch::default();
        for record in records {
            self.digest.add(&record);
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

    /// Replaces the state by this snapshot in a single, durable step. Afterwards, the staging area contains the
    /// previous state and has to be cleared once no view reads it.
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
