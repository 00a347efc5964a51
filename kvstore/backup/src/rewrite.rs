//! Copies the current keys of a backup into a new one, and lets the caller rename, change or drop each.
//!
//! Memory use grows with the number of keys that are copied, but not with their values.

use crate::bolt::{BoltWriter, Bucket, Database, FormatError, Source, WriteError};
use crate::export::{Origin, meta_records};
use crate::import::RevisionBump;
use crate::live_keys::LiveKeys;
use crate::schema::{self, RevisionKey};
use bytes::Bytes;
use kvstore_core::{Revision, StoredMeta};
use prost::Message as _;
use proto::mvccpb::KeyValue;
use std::collections::BTreeSet;
use std::io::{Seek, Write};

/// Why a backup could not be rewritten.
#[derive(Debug, thiserror::Error)]
pub enum RewriteError {
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("the file has no bucket \"key\", so it is not an etcd snapshot")]
    NoKeys,
    #[error("the snapshot has a damaged record in bucket \"key\"")]
    Record,
    #[error("the snapshot's revision is too high to be increased")]
    Bump,
    #[error("two keys would both be stored as {0}")]
    Collision(String),
}

/// Writes a backup, without a checksum, that has what `change` returns for each current key and value of
/// `database`. Returns the output and the file's length.
///
/// Keys keep their revisions and leases. History, members, alarms, users and roles aren't copied.
/// The store's revision is raised by `bump`, and counts as compacted.
///
/// # Errors
/// When the database is damaged, `out` can't be written, or `change` returns a key twice.
pub fn rewrite<S: Source, W: Write + Seek>(
    database: &Database<S>,
    bump: RevisionBump,
    out: W,
    mut change: impl FnMut(Bytes, Bytes) -> Option<(Bytes, Bytes)>,
) -> Result<(W, u64), RewriteError> {
    let buckets = database.buckets()?;
    let bucket = |name: &[u8]| buckets.iter().find(|bucket| bucket.name == name);
    let events = bucket(schema::KEY).ok_or(RewriteError::NoKeys)?;
    let mut revision = Revision::FIRST;
    let current = LiveKeys::find(|pass| {
        each_record(database, events, |at, kv| {
            revision = at.main;
            // etcd's restore adds a record without a key, to raise the revision.
            pass.observe(&kv.key, at.tombstone || kv.key.is_empty());
            Ok(())
        })
    })?;

    let mut file = BoltWriter::new(out)?;
    for name in [
        schema::ALARM,
        schema::AUTH,
        schema::AUTH_ROLES,
        schema::AUTH_USERS,
        schema::CLUSTER,
        schema::KEY,
    ] {
        file.bucket(name)?;
    }
    let mut written = BTreeSet::new();
    let mut records = 0;
    each_record(database, events, |at, kv| {
        let is_current = current.contains(records);
        records += 1;
        if !is_current {
            return Ok(());
        }
        let Some((key, value)) = change(kv.key.clone(), kv.value.clone()) else {
            return Ok(());
        };
        if !written.insert(key.to_vec()) {
            return Err(RewriteError::Collision(
                String::from_utf8_lossy(&key).into_owned(),
            ));
        }
        Ok(file.put(&at.encode(), &KeyValue { key, value, ..kv }.encode_to_vec())?)
    })?;
    file.bucket(schema::LEASE)?;
    if let Some(leases) = bucket(schema::LEASE) {
        let mut entries = database.entries(leases);
        while let Some((id, lease)) = entries.next()? {
            file.put(id, lease)?;
        }
    }
    for name in [schema::MEMBERS, schema::MEMBERS_REMOVED, schema::META] {
        file.bucket(name)?;
    }
    // The newest revision has no record if it was a deletion that has been compacted.
    if let Some(meta) = bucket(schema::META) {
        let mut entries = database.entries(meta);
        while let Some((name, value)) = entries.next()? {
            if name == schema::SCHEDULED_COMPACTION || name == schema::FINISHED_COMPACTION {
                revision = revision.max(RevisionKey::parse(value).ok_or(RewriteError::Record)?.main);
            }
        }
    }
    let raised = revision
        .0
        .checked_add_unsigned(bump.0)
        .ok_or(RewriteError::Bump)?;
    let meta = StoredMeta {
        revision: Revision(raised),
        compacted: Revision(raised),
        compaction_done: Revision(raised),
        alarms: Vec::new(),
    };
    for (name, value) in meta_records(&meta, &Origin::default()) {
        file.put(name, &value)?;
    }
    Ok(file.finish()?)
}

fn each_record<S: Source>(
    database: &Database<S>,
    events: &Bucket,
    mut visit: impl FnMut(RevisionKey, KeyValue) -> Result<(), RewriteError>,
) -> Result<(), RewriteError> {
    let mut entries = database.entries(events);
    while let Some((key, value)) = entries.next()? {
        let at = RevisionKey::parse(key).ok_or(RewriteError::Record)?;
        visit(at, KeyValue::decode(value).map_err(|_| RewriteError::Record)?)?;
    }
    Ok(())
}
