//! Reads the id of the last applied log entry, which is stored with the state.

use kvstore_core::{APPLIED_KEY, Read, ReadError, Space};
use prost::Message as _;
use proto::raftpb::Applied;

/// The last applied log entry and membership of `view`; the default in an empty store.
///
/// # Errors
/// When the disk fails or the record is damaged.
pub fn applied(view: &dyn Read) -> Result<Applied, ReadError> {
    decode(view.get(Space::Meta, APPLIED_KEY)?)
}

/// Decodes the record at [`APPLIED_KEY`].
pub fn decode(record: Option<bytes::Bytes>) -> Result<Applied, ReadError> {
    match record {
        None => Ok(Applied::default()),
        Some(bytes) => Applied::decode(bytes).map_err(|error| ReadError::corrupt(Space::Meta, error)),
    }
}
