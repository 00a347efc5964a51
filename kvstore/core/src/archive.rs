//! Reads and writes the state record by record, for backup and restore.
//!
//! Invariants:
//! - Writing the records of a view with [`restore_event`], [`crate::restore_lease`] and [`restore_meta`],
//!   followed by [`restore_derived`], gives a state equal to that view's.
//! - Records are processed one at a time, so memory use doesn't grow with the data.

use crate::count;
use crate::encoding::{self, Kind, Position};
use crate::ids::LeaseId;
use crate::lease::{self, LeaseRecord};
use crate::meta::{self, Meta};
use crate::read::{Batch, Read, ReadError, Space};
use crate::revision::Revision;
use crate::usage::version_bytes;
use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb::{AlarmMember, AlarmResponse};
use proto::mvccpb::KeyValue;

/// An event of the history.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredEvent {
    pub revision: Revision,
    /// The position within its revision, starting at 0.
    pub sub: u32,
    /// Whether the key was deleted. In that case, `kv` only contains the key and the revision.
    pub tombstone: bool,
    pub kv: KeyValue,
}

/// The replicated metadata of a state: revisions and alarms.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredMeta {
    pub revision: Revision,
    /// The oldest revision that can be read; -1 before the first compaction.
    pub compacted: Revision,
    /// The revision up to which superseded versions have been removed; 0 if none have.
    pub compaction_done: Revision,
    pub alarms: Vec<AlarmMember>,
}

impl StoredMeta {
    pub fn read(view: &dyn Read) -> Result<Self, ReadError> {
        let Meta { revision, compacted } = Meta::read(view)?;
        Ok(Self {
            revision,
            compacted,
            compaction_done: meta::compaction_done(view)?,
            alarms: meta::read_alarms(view)?.alarms,
        })
    }
}

/// Calls `visit` with every event of the history, in order.
pub fn each_event<E: From<ReadError>>(
    view: &dyn Read,
    mut visit: impl FnMut(StoredEvent) -> Result<(), E>,
) -> Result<(), E> {
    let mut cursor = view.scan(Space::History);
    cursor.seek(&[])?;
    while let Some((key, value)) = cursor.entry() {
        let Position { revision, sub } = encoding::parse_history_key(key)?;
        let (kind, kv) = encoding::parse_history_value(value)?;
        visit(StoredEvent {
            revision,
            sub,
            tombstone: kind == Kind::Tombstone,
            kv,
        })?;
        cursor.advance()?;
    }
    Ok(())
}

/// Calls `visit` with every lease, sorted by the bytes of the lease id.
pub fn each_lease<E: From<ReadError>>(
    view: &dyn Read,
    mut visit: impl FnMut(LeaseRecord) -> Result<(), E>,
) -> Result<(), E> {
    let mut cursor = view.cursor(Space::Leases);
    cursor.seek(&[])?;
    while let Some((key, value)) = cursor.entry() {
        visit(lease::parse(key, value)?)?;
        cursor.advance()?;
    }
    Ok(())
}

/// Adds an event to a state that is being restored. Events must be added in order, because the last event of
/// a key decides whether the key exists. Returns the size that the event adds to the store.
pub fn restore_event(batch: &mut Batch, event: &StoredEvent) -> u64 {
    let StoredEvent { revision, sub, .. } = *event;
    let kind = if event.tombstone {
        Kind::Tombstone
    } else {
        Kind::Put
    };
    let kv = &event.kv;
    batch.put(
        Space::History,
        encoding::history_key(Position { revision, sub }),
        encoding::history_value(kind, kv),
    );
    batch.put(
        Space::Keys,
        encoding::version_key(&kv.key, revision),
        encoding::version_value(kind, sub),
    );
    match kind {
        Kind::Put => batch.put(Space::Live, kv.key.clone(), kv.encode_to_vec()),
        Kind::Tombstone => batch.delete(Space::Live, kv.key.clone()),
    }
    version_bytes(kv)
}

/// Writes the metadata of a state that is being restored. `stored_bytes` is the total size of its events.
pub fn restore_meta(batch: &mut Batch, kept: &StoredMeta, stored_bytes: u64) {
    meta::restore(batch, kept.revision, kept.compacted, kept.compaction_done);
    meta::restore_bytes_added(batch, stored_bytes);
    if !kept.alarms.is_empty() {
        let alarms = AlarmResponse {
            header: None,
            alarms: kept.alarms.clone(),
        };
        meta::restore_alarms(batch, &alarms);
    }
}

/// Rebuilds the key counts and the lease-to-key index from the live keys and leases of `view`.
/// `write` receives the resulting records in batches of about `batch_writes` writes.
pub fn restore_derived<E: From<ReadError>>(
    view: &dyn Read,
    batch_writes: usize,
    mut write: impl FnMut(Batch) -> Result<(), E>,
) -> Result<(), E> {
    let mut batch = Batch::default();
    let mut counts = count::Rebuild::default();
    let mut cursor = view.scan(Space::Live);
    cursor.seek(&[])?;
    while let Some((key, value)) = cursor.entry() {
        counts.add(key, &mut batch);
        let kv = encoding::parse_kv(Space::Live, Bytes::copy_from_slice(value))?;
        // Don't attach a key to a lease that doesn't exist. etcd does the same at startup (`lessor.Attach`).
        if kv.lease != 0 && lease::lease(view, LeaseId(kv.lease))?.is_some() {
            lease::attach_in(&mut batch, LeaseId(kv.lease), key);
        }
        if batch.0.len() >= batch_writes {
            write(std::mem::take(&mut batch))?;
        }
        cursor.advance()?;
    }
    counts.finish(&mut batch);
    write(batch)
}
