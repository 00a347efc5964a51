//! The exact size of the stored versions, updated when versions are added and when compaction removes them.
//!
//! Each version counts once, uncompressed and including its index keys. This is what clients have
//! stored and can still read. (The newest version of each key is on disk a second time, for fast
//! lists.) There are two counters because two tasks write: applying commands adds bytes, and
//! compaction removes bytes. Neither counter is replicated. The size differs between members only
//! by the versions that compaction still has to remove.

use crate::meta;
use crate::overlay::Overlay;
use crate::read::{Read, ReadError};
use prost::Message as _;
use proto::mvccpb::{Event, KeyValue};

/// The overhead of a record in `History`: its key and the byte for its kind.
const HISTORY_BYTES: usize = 12 + 1;
/// The overhead of a record in `Keys` in addition to the escaped key: terminator, revision, kind and sub.
const KEYS_BYTES: usize = 2 + 8 + 5;

/// The bytes that writes have added and that compaction has removed, in total.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoredBytes {
    pub added: u64,
    pub removed: u64,
}

impl StoredBytes {
    /// Reads the counters; `None` in a store that was written before they existed.
    pub fn read(view: &dyn Read) -> Result<Option<Self>, ReadError> {
        let Some(added) = meta::bytes_added(view)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            added,
            removed: meta::bytes_removed(view)?,
        }))
    }

    pub fn kept(self) -> u64 {
        self.added.saturating_sub(self.removed)
    }
}

/// Stores the total size that was added.
pub fn write_added(state: &mut Overlay<'_>, added: u64) {
    meta::write_bytes_added(state, added);
}

/// The number of bytes that an event adds to the store.
pub fn event_bytes(event: &Event) -> u64 {
    event.kv.as_ref().map_or(0, version_bytes)
}

/// The number of bytes that one version of a key takes in the store.
pub fn version_bytes(kv: &KeyValue) -> u64 {
    let zeros = kv.key.iter().filter(|byte| **byte == 0).count();
    (HISTORY_BYTES + kv.encoded_len() + KEYS_BYTES + kv.key.len() + zeros) as u64
}

/// The size freed by removing a version, given its value in `History` and its key in `Keys`.
pub fn record_bytes(history_value: &[u8], version_key: &[u8]) -> u64 {
    (HISTORY_BYTES - 1 + history_value.len() + version_key.len() + 5) as u64
}

#[cfg(test)]
mod tests {
    use super::{record_bytes, version_bytes};
    use crate::encoding::{Kind, history_value, version_key};
    use crate::revision::Revision;
    use proto::mvccpb::KeyValue;

    #[test]
    fn a_version_frees_what_it_took() {
        for key in [&b"a"[..], b"a\0b\0", b"\0"] {
            let kv = KeyValue {
                key: key.to_vec().into(),
                value: vec![1; 100].into(),
                mod_revision: 300,
                create_revision: 2,
                version: 7,
                lease: 1,
            };
            let value = history_value(Kind::Put, &kv);
            let versions = version_key(key, Revision(300));
            assert_eq!(version_bytes(&kv), record_bytes(&value, &versions));
        }
    }
}
