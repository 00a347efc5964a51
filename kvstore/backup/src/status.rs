//! Summarizes a backup like `etcdutl snapshot status` (etcd `etcdutl/snapshot/v3_snapshot.go`).

use crate::bolt::{Database, FormatError, Source};
use crate::live_keys::{LiveKeys, Pass};
use crate::schema::{self, RevisionKey};
use kvstore_core::Revision;
use prost::Message as _;
use proto::mvccpb::KeyValue;

/// Why the status of a backup can't be determined.
#[derive(Debug, thiserror::Error)]
pub enum StatusError {
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("cannot parse revision key: {0:?}")]
    Revision(Vec<u8>),
    #[error("cannot unmarshal value of revision {0}")]
    Value(Revision),
}

/// The contents of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupStatus {
    /// CRC-32C of the names of all buckets, their keys and values.
    pub hash: u32,
    /// The newest revision with an event.
    pub revision: Revision,
    /// The number of keys that exist at that revision.
    pub total_keys: u64,
    /// The size of the database in bytes.
    pub total_size: u64,
    /// The version of the storage; empty before etcd 3.6.
    pub version: String,
}

/// Summarizes a backup by reading the whole file, once for about every three million keys.
pub fn status<S: Source>(database: &Database<S>) -> Result<BackupStatus, StatusError> {
    let mut found = BackupStatus::default();
    let live = LiveKeys::find(|pass| read(database, pass).map(|read| found = read))?;
    found.total_keys = live.count();
    Ok(found)
}

/// Returns all of the status but the number of keys, and passes the events to `live`.
fn read<S: Source>(database: &Database<S>, live: &mut Pass) -> Result<BackupStatus, StatusError> {
    let mut found = BackupStatus {
        hash: 0,
        revision: Revision::NONE,
        total_keys: 0,
        total_size: database.size(),
        version: String::new(),
    };
    for bucket in database.buckets()? {
        found.hash = crc32c::crc32c_append(found.hash, &bucket.name);
        let mut entries = database.entries(&bucket);
        while let Some((key, value)) = entries.next()? {
            found.hash = crc32c::crc32c_append(found.hash, key);
            found.hash = crc32c::crc32c_append(found.hash, value);
            if bucket.name == schema::META && key == schema::STORAGE_VERSION_KEY {
                found.version = String::from_utf8_lossy(value).into_owned();
            }
            if bucket.name != schema::KEY {
                continue;
            }
            let at = RevisionKey::parse(key).ok_or_else(|| StatusError::Revision(key.to_vec()))?;
            let kv = KeyValue::decode(value).map_err(|_| StatusError::Value(at.main))?;
            found.revision = at.main;
            live.observe(&kv.key, at.tombstone);
        }
    }
    Ok(found)
}
