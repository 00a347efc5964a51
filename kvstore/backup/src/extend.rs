//! Copies a backup and appends later events, as a watch of all keys has delivered them.
//!
//! Memory use grows with the number of leases.

use crate::bolt::{BoltWriter, Database, FormatError, Source, WriteError};
use crate::schema::{self, LeaseMessage, RevisionKey};
use kvstore_core::{LeaseId, LeaseRecord, Revision};
use prost::Message as _;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Seek, Write};

/// Why a backup could not be extended.
#[derive(Debug, thiserror::Error)]
pub enum ExtendError {
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("failed to read an event")]
    Read(#[from] io::Error),
    #[error("the file lacks the bucket \"key\" or \"lease\", so it is not an etcd snapshot")]
    NoBucket,
    #[error("a record or an event is damaged")]
    Record,
    #[error("revision {next} can't follow revision {last}")]
    Order { last: Revision, next: Revision },
}

/// Writes a backup, without a checksum, that has the contents of `database` and then `events`.
/// Returns the output and the file's length.
///
/// A watch doesn't report grants. So a lease that only the events name gets `lease_ttl` seconds.
///
/// # Errors
/// When the database is damaged, `out` can't be written, or the events don't continue the
/// database without a gap.
pub fn extend<S: Source, W: Write + Seek>(
    database: &Database<S>,
    events: &mut dyn Iterator<Item = io::Result<Event>>,
    lease_ttl: i64,
    out: W,
) -> Result<(W, u64), ExtendError> {
    let buckets = database.buckets()?;
    let has = |name: &[u8]| buckets.iter().any(|bucket| bucket.name == name);
    if !has(schema::KEY) || !has(schema::LEASE) {
        return Err(ExtendError::NoBucket);
    }
    let mut file = BoltWriter::new(out)?;
    let mut named = BTreeSet::new();
    for bucket in &buckets {
        file.bucket(&bucket.name)?;
        let mut entries = database.entries(bucket);
        if bucket.name == schema::LEASE {
            let granted = named.iter().map(|&id: &i64| {
                let record = LeaseRecord {
                    id: LeaseId(id),
                    ttl: lease_ttl,
                };
                (id.to_be_bytes().to_vec(), LeaseMessage::encode_record(record))
            });
            let mut leases: BTreeMap<_, _> = granted.collect();
            while let Some((id, lease)) = entries.next()? {
                leases.insert(id.to_vec(), lease.to_vec());
            }
            for (id, lease) in leases {
                file.put(&id, &lease)?;
            }
            continue;
        }
        let mut last = Revision::FIRST;
        while let Some((key, value)) = entries.next()? {
            file.put(key, value)?;
            if bucket.name == schema::KEY {
                last = RevisionKey::parse(key).ok_or(ExtendError::Record)?.main;
            }
        }
        if bucket.name == schema::KEY {
            named = append(&mut file, last, events)?;
        }
    }
    Ok(file.finish()?)
}

/// Writes the events that follow revision `last`. Returns the leases that they name.
fn append<W: Write + Seek>(
    file: &mut BoltWriter<W>,
    mut last: Revision,
    events: &mut dyn Iterator<Item = io::Result<Event>>,
) -> Result<BTreeSet<i64>, ExtendError> {
    let mut leases = BTreeSet::new();
    let mut previous = None;
    for event in events {
        let event = event?;
        let tombstone = event.r#type() == EventType::Delete;
        let mut kv = event.kv.ok_or(ExtendError::Record)?;
        let next = Revision(kv.mod_revision);
        let sub = match previous {
            Some(sub) if next == last => sub + 1,
            _ if last.0.checked_add(1) == Some(next.0) => 0,
            _ => return Err(ExtendError::Order { last, next }),
        };
        (last, previous) = (next, Some(sub));
        if tombstone {
            kv = KeyValue {
                key: kv.key,
                ..KeyValue::default()
            };
        } else if kv.lease != 0 {
            leases.insert(kv.lease);
        }
        let at = RevisionKey {
            main: next,
            sub,
            tombstone,
        };
        file.put(&at.encode(), &kv.encode_to_vec())?;
    }
    Ok(leases)
}
