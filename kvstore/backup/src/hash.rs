//! The hash of a backup's history, as computed by etcd's `HashKV` and `etcdutl hashkv` (etcd
//! `server/storage/mvcc/hash.go`, release 3.6).

use crate::bolt::{Database, Source};
use crate::live_keys::LiveKeys;
use crate::schema::{self, RevisionKey};
use crate::status::StatusError;
use kvstore_core::Revision;
use prost::Message as _;
use proto::mvccpb::KeyValue;

/// A callback that receives the parsed revision, the key and the value of each record.
type Visit<'a> = dyn FnMut(RevisionKey, &[u8], &[u8]) -> Result<(), StatusError> + 'a;

/// CRC-32C of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryHash {
    pub hash: u32,
    /// The revision up to which the history was hashed.
    pub revision: Revision,
    /// The compacted revision; -1 if nothing is compacted.
    pub compacted: Revision,
}

/// Hashes the history up to `revision` (0: all of it).
///
/// # Errors
/// When the file is damaged, or `revision` isn't in it.
pub fn hash_history<S: Source>(
    database: &Database<S>,
    revision: Revision,
) -> Result<HistoryHash, HashHistoryError> {
    let buckets = database.buckets()?;
    let mut compacted = Revision::NOT_COMPACTED;
    let mut history = None;
    for bucket in &buckets {
        if bucket.name == schema::KEY {
            history = Some(bucket);
        }
        if bucket.name != schema::META {
            continue;
        }
        let mut entries = database.entries(bucket);
        while let Some((key, value)) = entries.next()? {
            if [schema::FINISHED_COMPACTION, schema::SCHEDULED_COMPACTION].contains(&key) {
                let bound = RevisionKey::parse(value).ok_or_else(|| StatusError::Revision(value.to_vec()))?;
                compacted = compacted.max(bound.main);
            }
        }
    }
    let history = history.ok_or(HashHistoryError::NoHistory)?;
    let each = |visit: &mut Visit<'_>| {
        let mut entries = database.entries(history);
        while let Some((key, value)) = entries.next()? {
            let at = RevisionKey::parse(key).ok_or_else(|| StatusError::Revision(key.to_vec()))?;
            visit(at, key, value)?;
        }
        Ok::<(), StatusError>(())
    };
    // First find the newest version of each key up to `revision`.
    // At or below the compacted revision, only these versions are hashed.
    let mut current = compacted.max(Revision::FIRST);
    let kept = LiveKeys::find(|pass| {
        each(&mut |at, _, value| {
            current = current.max(at.main);
            if revision <= Revision::NONE || at.main <= revision {
                let kv = KeyValue::decode(value).map_err(|_| StatusError::Value(at.main))?;
                pass.observe(&kv.key, at.tombstone);
            }
            Ok(())
        })
    })?;
    let revision = match revision {
        Revision::NONE => current,
        revision if revision < compacted => return Err(HashHistoryError::Compacted(revision, compacted)),
        revision if revision > current => return Err(HashHistoryError::Future(revision, current)),
        revision => revision,
    };
    let mut hash = crc32c::crc32c(schema::KEY);
    let has_keys = kept.count() > 0;
    let mut records = 0;
    each(&mut |at, key, value| {
        let is_superseded = at.main <= compacted && has_keys && !kept.contains(records);
        records += 1;
        if is_superseded || at.main > revision || (at.tombstone && at.main == compacted) {
            return Ok(());
        }
        hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
        Ok(())
    })?;
    Ok(HistoryHash {
        hash,
        revision,
        compacted,
    })
}

/// Why a history can't be hashed.
#[derive(Debug, thiserror::Error)]
pub enum HashHistoryError {
    #[error(transparent)]
    Status(#[from] StatusError),
    #[error("the file has no bucket \"key\", so it is not an etcd snapshot")]
    NoHistory,
    #[error("revision {0} is compacted: the oldest revision in the backup is {1}")]
    Compacted(Revision, Revision),
    #[error("revision {0} is in the future: the newest revision in the backup is {1}")]
    Future(Revision, Revision),
}

impl From<crate::bolt::FormatError> for HashHistoryError {
    fn from(error: crate::bolt::FormatError) -> Self {
        Self::Status(error.into())
    }
}
