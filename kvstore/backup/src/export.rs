//! Writes the state to a backup, from its first byte to its last, so that it can be sent while it is read.

use crate::bolt::{BoltWriter, Layout, WriteError};
use crate::schema::{self, LeaseMessage, RevisionKey};
use kvstore_core::{
    MemberId, Read, ReadError, Revision, StoredAuth, StoredEvent, StoredMeta, each_event, each_lease,
};
use prost::Message as _;
use proto::mvccpb::KeyValue;
use std::io::{self, Write};

/// The version of etcd's storage layout that is written.
///
/// The cluster version and everything that is new in 3.6 are left out, so that etcd 3.4 and 3.5
/// can restore the file too.
pub const STORAGE_VERSION: &str = "3.6.0";

/// Why a backup could not be written.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("the backup was cancelled")]
    Cancelled,
    #[error("the state has read differently the second time")]
    Unsteady,
}

/// The origin of a backup. A restore doesn't need it, but it helps when a file is examined.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// The index of the last log entry in the state, and its term.
    pub index: u64,
    pub term: u64,
    pub members: Vec<OriginMember>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OriginMember {
    pub id: MemberId,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// A backup of one view, without a checksum. It has exactly the view's revision.
pub struct Export<'a> {
    view: &'a dyn Read,
    origin: &'a Origin,
    layout: Layout,
    revision: Revision,
}

impl<'a> Export<'a> {
    /// Reads the whole history to find out where the file's pages will be. `is_wanted` is asked before each
    /// event, and `false` ends the work.
    ///
    /// # Errors
    /// When the store can't be read, or the backup is no longer wanted.
    pub fn plan(
        view: &'a dyn Read,
        origin: &'a Origin,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Self, ExportError> {
        let mut revision = Revision::NONE;
        let nowhere = BoltWriter::with_layout(io::sink(), Layout::default())?;
        let layout = fill(nowhere, view, origin, |at| {
            revision = at;
            is_wanted().then_some(()).ok_or(ExportError::Cancelled)
        })?;
        Ok(Self {
            view,
            origin,
            layout,
            revision,
        })
    }

    /// The length of the file.
    pub fn length(&self) -> u64 {
        self.layout.length()
    }

    /// The newest revision with an event, which [`status`](crate::status()) reports for the file.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Reads the history again, and writes the file to `out`.
    ///
    /// # Errors
    /// When the store can't be read or `out` can't be written.
    pub fn write(&self, out: impl Write) -> Result<(), ExportError> {
        let file = BoltWriter::with_layout(out, self.layout)?;
        if fill(file, self.view, self.origin, |_| Ok(()))? != self.layout {
            return Err(ExportError::Unsteady);
        }
        Ok(())
    }
}

/// Adds all buckets to `file`, and returns its layout.
fn fill(
    mut file: BoltWriter<impl Write>,
    view: &dyn Read,
    origin: &Origin,
    mut on_event: impl FnMut(Revision) -> Result<(), ExportError>,
) -> Result<Layout, ExportError> {
    let meta = StoredMeta::read(view)?;
    file.bucket(schema::ALARM)?;
    let mut alarms: Vec<Vec<u8>> = meta.alarms.iter().map(|alarm| alarm.encode_to_vec()).collect();
    alarms.sort_unstable();
    for alarm in alarms {
        file.put(&alarm, &[])?;
    }
    let auth = StoredAuth::read(view)?;
    file.bucket(schema::AUTH)?;
    file.put(schema::AUTH_ENABLED, &[u8::from(auth.state.enabled)])?;
    file.put(schema::AUTH_REVISION, &auth.state.revision.to_be_bytes())?;
    file.bucket(schema::AUTH_ROLES)?;
    for role in &auth.roles {
        file.put(&role.name, &role.encode_to_vec())?;
    }
    file.bucket(schema::AUTH_USERS)?;
    for user in &auth.users {
        file.put(&user.name, &user.encode_to_vec())?;
    }
    file.bucket(schema::CLUSTER)?;
    file.bucket(schema::KEY)?;
    each_event(view, |event| {
        on_event(event.revision)?;
        let (key, value) = record_of(event);
        file.put(&key, &value).map_err(ExportError::from)
    })?;
    file.bucket(schema::LEASE)?;
    each_lease(view, |record| {
        let value = LeaseMessage::encode_record(record);
        file.put(&record.id.0.to_be_bytes(), &value)
            .map_err(ExportError::from)
    })?;
    file.bucket(schema::MEMBERS)?;
    let mut members: Vec<(String, Vec<u8>)> = origin.members.iter().map(member_record).collect();
    members.sort_unstable();
    for (id, member) in members {
        file.put(id.as_bytes(), &member)?;
    }
    file.bucket(schema::MEMBERS_REMOVED)?;
    file.bucket(schema::META)?;
    for (key, value) in meta_records(&meta, origin) {
        file.put(key, &value)?;
    }
    Ok(file.finish_pages()?.1)
}

/// An event as a record of the bucket `key`.
fn record_of(event: StoredEvent) -> (Vec<u8>, Vec<u8>) {
    let key = RevisionKey {
        main: event.revision,
        sub: i64::from(event.sub),
        tombstone: event.tombstone,
    };
    // etcd stores the revision of a tombstone only in the record's key.
    let value = if event.tombstone {
        KeyValue {
            key: event.kv.key,
            ..KeyValue::default()
        }
    } else {
        event.kv
    };
    (key.encode(), value.encode_to_vec())
}

/// The records of the bucket `meta`, in their order.
pub(crate) fn meta_records(meta: &StoredMeta, origin: &Origin) -> Vec<(&'static [u8], Vec<u8>)> {
    let voters: Vec<u64> = origin
        .members
        .iter()
        .filter(|member| !member.is_learner)
        .map(|member| member.id.0)
        .collect();
    let mut records = Vec::new();
    if !voters.is_empty() {
        let state = serde_json::json!({ "voters": voters, "auto_leave": false });
        records.push((schema::CONF_STATE, state.to_string().into_bytes()));
    }
    if origin.index > 0 {
        records.push((schema::CONSISTENT_INDEX, origin.index.to_be_bytes().to_vec()));
    }
    if meta.compacted > Revision::NOT_COMPACTED {
        if meta.compaction_done > Revision::NONE {
            let done = RevisionKey::bound(meta.compaction_done).encode();
            records.push((schema::FINISHED_COMPACTION, done));
        }
        // If the scheduled compaction revision is higher than the finished one, etcd resumes the
        // compaction at start-up.
        let bound = RevisionKey::bound(meta.compacted).encode();
        records.push((schema::SCHEDULED_COMPACTION, bound));
    }
    records.push((schema::STORAGE_VERSION_KEY, STORAGE_VERSION.as_bytes().to_vec()));
    if origin.term > 0 {
        records.push((schema::TERM, origin.term.to_be_bytes().to_vec()));
    }
    records
}

/// Encodes a member in etcd's JSON format (`server/etcdserver/api/membership/member.go`).
fn member_record(member: &OriginMember) -> (String, Vec<u8>) {
    let mut json = serde_json::json!({ "id": member.id.0, "peerURLs": member.peer_urls });
    if member.is_learner {
        json["isLearner"] = true.into();
    }
    if !member.name.is_empty() {
        json["name"] = member.name.as_str().into();
    }
    if !member.client_urls.is_empty() {
        json["clientURLs"] = member.client_urls.clone().into();
    }
    (member.id.to_string(), json.to_string().into_bytes())
}
