//! Reads a backup made by Trireme or by etcd 3.4 to 3.6 into an empty state.

use crate::bolt::{Bucket, Database, FormatError, Source};
use crate::schema::{self, LeaseMessage, RevisionKey};
use kvstore_core::{
    AuthState, Batch, LeaseId, LeaseRecord, Read, ReadError, Revision, StoredAuth, StoredEvent, StoredMeta,
    restore_auth, restore_derived, restore_event, restore_lease, restore_meta,
};
use prost::Message as _;
use proto::etcdserverpb::AlarmMember;
use proto::mvccpb::KeyValue;

/// The maximum size of the keys and values in a batch.
/// It allows efficient disk writes but needs little memory.
const BATCH_BYTES: usize = 1 << 20;
/// The maximum number of records in a batch.
const BATCH_RECORDS: usize = 10_000;

/// Why a backup could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ImportError<T: std::error::Error> {
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("the file has no bucket {0:?}, so it is not an etcd snapshot")]
    NoBucket(&'static str),
    #[error("the backup has a damaged record in bucket {bucket:?}: {what}")]
    Record {
        bucket: &'static str,
        what: &'static str,
    },
    #[error("revision {revision} can't be increased by {bump}")]
    Bump { revision: Revision, bump: u64 },
    #[error("failed to read back the restored state")]
    Read(#[from] ReadError),
    #[error("failed to write the restored state")]
    Target(#[source] T),
}

/// Raises the revision of a restored state, so that no revision that clients may have seen is
/// used again. All revisions up to the raised one count as compacted, so that watchers that
/// request older events get an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RevisionBump(pub u64);

/// The destination of a restored state. It must be empty.
pub trait Target {
    type Error: std::error::Error;

    fn write(&self, batch: &Batch) -> Result<(), Self::Error>;

    /// A view of everything that has been written.
    fn view(&self) -> Box<dyn Read + '_>;
}

/// The result of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Imported {
    pub revision: Revision,
    pub compacted: Revision,
    pub events: u64,
    pub leases: u64,
}

/// Writes the state in `database` to `target`. As in etcd, the old cluster's alarms are restored,
/// but its members aren't.
///
/// # Errors
/// When the file is damaged or contains what can't be restored, or the target's disk fails.
/// The target is incomplete then and must be removed.
pub fn import<S: Source, T: Target>(
    database: &Database<S>,
    bump: Option<RevisionBump>,
    target: &T,
) -> Result<Imported, ImportError<T::Error>> {
    let buckets = Buckets {
        database,
        all: database.buckets()?,
    };
    let mut sink = Sink {
        target,
        batch: Batch::default(),
        bytes: 0,
    };
    // Restore the leases before the keys are attached to them.
    let leases = buckets.leases(&mut sink)?;
    let Events {
        count: events,
        newest,
        stored_bytes,
    } = buckets.events(&mut sink)?;
    let mut meta = buckets.meta::<T::Error>()?;
    meta.alarms = buckets.alarms::<T::Error>()?;
    meta.revision = newest.max(meta.compacted).max(Revision::FIRST);
    if let Some(RevisionBump(bump)) = bump {
        let raised = i64::try_from(bump)
            .ok()
            .and_then(|bump| meta.revision.0.checked_add(bump).map(Revision));
        meta.revision = raised.ok_or(ImportError::Bump {
            revision: meta.revision,
            bump,
        })?;
        meta.compacted = meta.revision;
    }
    restore_meta(&mut sink.batch, &meta, stored_bytes);
    restore_auth(&mut sink.batch, &buckets.auth::<T::Error>()?);
    sink.flush()?;
    restore_derived(&*target.view(), BATCH_RECORDS, |batch| {
        target.write(&batch).map_err(ImportError::Target)
    })?;
    Ok(Imported {
        revision: meta.revision,
        compacted: meta.compacted,
        events,
        leases,
    })
}

/// Gathers records into batches.
struct Sink<'a, T> {
    target: &'a T,
    batch: Batch,
    bytes: usize,
}

impl<T: Target> Sink<'_, T> {
    fn wrote(&mut self, bytes: usize) -> Result<(), ImportError<T::Error>> {
        self.bytes += bytes;
        if self.bytes >= BATCH_BYTES || self.batch.0.len() >= BATCH_RECORDS {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), ImportError<T::Error>> {
        self.bytes = 0;
        let batch = std::mem::take(&mut self.batch);
        self.target.write(&batch).map_err(ImportError::Target)
    }
}

/// A summary of the events in the bucket `key`.
#[derive(Default)]
struct Events {
    count: u64,
    newest: Revision,
    stored_bytes: u64,
}

struct Buckets<'a, S> {
    database: &'a Database<S>,
    all: Vec<Bucket>,
}

impl<S: Source> Buckets<'_, S> {
    fn find(&self, name: &[u8]) -> Option<&Bucket> {
        self.all.iter().find(|bucket| bucket.name == name)
    }

    /// The value of `key` in bucket `name`.
    fn get(&self, name: &[u8], key: &[u8]) -> Result<Option<Vec<u8>>, FormatError> {
        let Some(bucket) = self.find(name) else {
            return Ok(None);
        };
        let mut entries = self.database.entries(bucket);
        while let Some((found, value)) = entries.next()? {
            if found == key {
                return Ok(Some(value.to_vec()));
            }
        }
        Ok(None)
    }

    /// Reads the users, the roles, and whether auth is enabled.
    fn auth<E: std::error::Error>(&self) -> Result<StoredAuth, ImportError<E>> {
        let enabled = self.get(schema::AUTH, schema::AUTH_ENABLED)?;
        let revision = match self.get(schema::AUTH, schema::AUTH_REVISION)? {
            None => 1,
            Some(value) => {
                let bytes = value.try_into().map_err(|_| ImportError::Record {
                    bucket: "auth",
                    what: "the auth revision isn't an 8-byte number",
                })?;
                u64::from_be_bytes(bytes)
            }
        };
        Ok(StoredAuth {
            state: AuthState {
                enabled: enabled.is_some_and(|value| value == [1]),
                // Before there are any users, etcd stores no auth revision, or zero.
                revision: revision.max(1),
            },
            users: self.messages(schema::AUTH_USERS, "authUsers", "not a user")?,
            roles: self.messages(schema::AUTH_ROLES, "authRoles", "not a role")?,
        })
    }

    /// Decodes all values of bucket `name` as messages of type `M`.
    fn messages<M: prost::Message + Default, E: std::error::Error>(
        &self,
        name: &[u8],
        bucket: &'static str,
        what: &'static str,
    ) -> Result<Vec<M>, ImportError<E>> {
        let Some(found) = self.find(name) else {
            return Ok(Vec::new());
        };
        let mut messages = Vec::new();
        let mut entries = self.database.entries(found);
        while let Some((_, value)) = entries.next()? {
            messages.push(M::decode(value).map_err(|_| ImportError::Record { bucket, what })?);
        }
        Ok(messages)
    }

    fn leases<T: Target>(&self, sink: &mut Sink<'_, T>) -> Result<u64, ImportError<T::Error>> {
        let Some(bucket) = self.find(schema::LEASE) else {
            return Ok(0);
        };
        let mut found = 0;
        let mut entries = self.database.entries(bucket);
        while let Some((_, value)) = entries.next()? {
            let lease = LeaseMessage::decode(value).map_err(|_| ImportError::Record {
                bucket: "lease",
                what: "not a lease",
            })?;
            let record = LeaseRecord {
                id: LeaseId(lease.id),
                ttl: lease.ttl,
            };
            restore_lease(&mut sink.batch, record);
            sink.wrote(value.len())?;
            found += 1;
        }
        Ok(found)
    }

    /// Writes all events.
    fn events<T: Target>(&self, sink: &mut Sink<'_, T>) -> Result<Events, ImportError<T::Error>> {
        let bucket = self.find(schema::KEY).ok_or(ImportError::NoBucket("key"))?;
        let mut events = Events::default();
        let mut entries = self.database.entries(bucket);
        while let Some((key, value)) = entries.next()? {
            let at = RevisionKey::parse(key).ok_or_else(|| damaged_event("not a revision"))?;
            events.newest = at.main;
            // Skip the empty record that etcd's own restore adds to raise the revision.
            if value.is_empty() {
                continue;
            }
            let event = event_of(at, value)?;
            events.stored_bytes += restore_event(&mut sink.batch, &event);
            sink.wrote(value.len() * 2)?;
            events.count += 1;
        }
        Ok(events)
    }

    /// Reads the scheduled and the finished compaction revision.
    fn meta<E: std::error::Error>(&self) -> Result<StoredMeta, ImportError<E>> {
        let bound = |name: &[u8]| -> Result<Option<Revision>, ImportError<E>> {
            match self.get(schema::META, name)? {
                None => Ok(None),
                Some(value) => {
                    RevisionKey::parse(&value)
                        .map(|key| Some(key.main))
                        .ok_or(ImportError::Record {
                            bucket: "meta",
                            what: "the compaction record isn't a revision",
                        })
                }
            }
        };
        let finished = bound(schema::FINISHED_COMPACTION)?;
        let scheduled = bound(schema::SCHEDULED_COMPACTION)?;
        Ok(StoredMeta {
            revision: Revision::NONE,
            compacted: finished.max(scheduled).unwrap_or(Revision::NOT_COMPACTED),
            compaction_done: finished.unwrap_or(Revision::NONE),
            alarms: Vec::new(),
        })
    }

    fn alarms<E: std::error::Error>(&self) -> Result<Vec<AlarmMember>, ImportError<E>> {
        let Some(bucket) = self.find(schema::ALARM) else {
            return Ok(Vec::new());
        };
        let mut alarms = Vec::new();
        let mut entries = self.database.entries(bucket);
        while let Some((alarm, _)) = entries.next()? {
            alarms.push(AlarmMember::decode(alarm).map_err(|_| ImportError::Record {
                bucket: "alarm",
                what: "not an alarm",
            })?);
        }
        Ok(alarms)
    }
}

/// Decodes the event of a record, and checks that it is consistent with the record's key.
fn event_of<E: std::error::Error>(at: RevisionKey, value: &[u8]) -> Result<StoredEvent, ImportError<E>> {
    let mut kv = KeyValue::decode(value).map_err(|_| damaged_event("not a key-value pair"))?;
    if kv.key.is_empty() {
        return Err(damaged_event("an empty key"));
    }
    if at.tombstone {
        kv = KeyValue {
            key: kv.key,
            mod_revision: at.main.0,
            ..KeyValue::default()
        };
    } else if kv.mod_revision != at.main.0 {
        return Err(damaged_event(
            "the mod revision differs from the revision in the record's key",
        ));
    } else if kv.create_revision <= 0 || kv.create_revision > at.main.0 || kv.version <= 0 {
        return Err(damaged_event("the create revision or version is invalid"));
    }
    Ok(StoredEvent {
        revision: at.main,
        sub: u32::try_from(at.sub).map_err(|_| damaged_event("the sub-revision is too large"))?,
        tombstone: at.tombstone,
        kv,
    })
}

fn damaged_event<E: std::error::Error>(what: &'static str) -> ImportError<E> {
    ImportError::Record { bucket: "key", what }
}
