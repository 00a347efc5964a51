//! Metadata of the replicated state: revisions, alarms and member attributes.

use crate::ids::MemberId;
use crate::overlay::Overlay;
use crate::read::{Batch, Read, ReadError, Space};
use crate::revision::Revision;
use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb::AlarmResponse;
use proto::membershippb::Attributes;

/// The version of the on-disk record layout. A store with another version isn't opened.
pub const FORMAT: u8 = 1;

const REVISION: &[u8] = b"revision";
const COMPACTED: &[u8] = b"compacted";
const COMPACTION_DONE: &[u8] = b"compaction_done";
const BYTES_ADDED: &[u8] = b"bytes_added";
const BYTES_REMOVED: &[u8] = b"bytes_removed";
/// The key under which the server stores the id of the last applied log entry.
pub const APPLIED_KEY: &[u8] = b"applied";
/// Keys whose values belong to a single member, and may differ between members with equal data.
pub const LOCAL_KEYS: [&[u8]; 4] = [COMPACTION_DONE, BYTES_ADDED, BYTES_REMOVED, APPLIED_KEY];
const ALARMS: &[u8] = b"alarms";
const RECOVERED_AT: &[u8] = b"recovered_at";
const MEMBER: &[u8] = b"member/";

/// The attributes that a member publishes.
pub type MemberAttributes = Attributes;

/// The current and the compacted revision of a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Meta {
    /// The revision of the newest write; 1 in an empty store.
    pub revision: Revision,
    /// The oldest revision that can be read; -1 before the first compaction.
    pub compacted: Revision,
}

impl Meta {
    pub fn read(view: &dyn Read) -> Result<Self, ReadError> {
        Ok(Self {
            revision: read_i64(view, REVISION)?.map_or(Revision::FIRST, Revision),
            compacted: read_i64(view, COMPACTED)?.map_or(Revision::NOT_COMPACTED, Revision),
        })
    }
}

pub fn set_revision(state: &mut Overlay<'_>, revision: Revision) {
    write_i64(state, REVISION, revision.0);
}

pub fn set_compacted(state: &mut Overlay<'_>, revision: Revision) {
    write_i64(state, COMPACTED, revision.0);
}

/// Sets the current and the compacted revision to `revision`, so that every watcher has to list again.
pub fn skip_to_revision(state: &mut Overlay<'_>, revision: Revision) {
    set_revision(state, revision);
    set_compacted(state, revision);
}

/// The timestamp of the disaster recovery that created this cluster; 0 if the cluster wasn't recovered.
/// Of two clusters that were recovered from the same data, the later one has the higher value.
pub fn recovered_at(view: &dyn Read) -> Result<i64, ReadError> {
    Ok(read_i64(view, RECOVERED_AT)?.unwrap_or(0))
}

pub fn write_recovered_at(state: &mut Overlay<'_>, at: i64) {
    write_i64(state, RECOVERED_AT, at);
}

/// The revision up to which superseded versions have been removed from disk.
pub fn compaction_done(view: &dyn Read) -> Result<Revision, ReadError> {
    Ok(read_i64(view, COMPACTION_DONE)?.map_or(Revision::NONE, Revision))
}

/// Records how far superseded versions have been removed, and how many bytes were removed in total.
pub fn write_compaction_done(batch: &mut Batch, revision: Revision, bytes_removed: u64) {
    batch.put(Space::Meta, COMPACTION_DONE, revision.0.to_be_bytes().to_vec());
    batch.put(Space::Meta, BYTES_REMOVED, bytes_removed.to_be_bytes().to_vec());
}

pub fn bytes_added(view: &dyn Read) -> Result<Option<u64>, ReadError> {
    Ok(read_i64(view, BYTES_ADDED)?.map(i64::cast_unsigned))
}

pub fn bytes_removed(view: &dyn Read) -> Result<u64, ReadError> {
    Ok(read_i64(view, BYTES_REMOVED)?.map_or(0, i64::cast_unsigned))
}

pub fn write_bytes_added(state: &mut Overlay<'_>, bytes: u64) {
    write_i64(state, BYTES_ADDED, bytes.cast_signed());
}

pub fn read_alarms(view: &dyn Read) -> Result<AlarmResponse, ReadError> {
    match view.get(Space::Meta, ALARMS)? {
        None => Ok(AlarmResponse::default()),
        Some(bytes) => AlarmResponse::decode(bytes).map_err(|error| ReadError::corrupt(Space::Meta, error)),
    }
}

pub fn write_alarms(state: &mut Overlay<'_>, alarms: &AlarmResponse) {
    state.put(Space::Meta, ALARMS, alarms.encode_to_vec());
}

/// The name and client addresses that every member has published, by member id.
pub fn member_attributes(view: &dyn Read) -> Result<Vec<(MemberId, MemberAttributes)>, ReadError> {
    let mut cursor = view.cursor(Space::Meta);
    let mut members = Vec::new();
    cursor.seek(MEMBER)?;
    while let Some((key, value)) = cursor.entry() {
        let Some(id) = key.strip_prefix(MEMBER) else { break };
        let id = id
            .try_into()
            .map_err(|_| ReadError::corrupt(Space::Meta, "invalid member id"))?;
        let attributes = MemberAttributes::decode(Bytes::copy_from_slice(value))
            .map_err(|error| ReadError::corrupt(Space::Meta, error))?;
        members.push((MemberId(u64::from_be_bytes(id)), attributes));
        cursor.advance()?;
    }
    Ok(members)
}

pub fn write_member_attributes(state: &mut Overlay<'_>, id: MemberId, attributes: &MemberAttributes) {
    state.put(
        Space::Meta,
        [MEMBER, &id.0.to_be_bytes()].concat(),
        attributes.encode_to_vec(),
    );
}

/// Writes the revisions of a state that is being restored.
pub fn restore(batch: &mut Batch, revision: Revision, compacted: Revision, compaction_done: Revision) {
    for (key, value) in [
        (REVISION, revision),
        (COMPACTED, compacted),
        (COMPACTION_DONE, compaction_done),
    ] {
        batch.put(Space::Meta, key, value.0.to_be_bytes().to_vec());
    }
}

pub fn restore_bytes_added(batch: &mut Batch, bytes: u64) {
    batch.put(Space::Meta, BYTES_ADDED, bytes.to_be_bytes().to_vec());
}

pub fn restore_alarms(batch: &mut Batch, alarms: &AlarmResponse) {
    batch.put(Space::Meta, ALARMS, alarms.encode_to_vec());
}

pub fn delete_member_attributes(state: &mut Overlay<'_>, id: MemberId) {
    state.delete(Space::Meta, [MEMBER, &id.0.to_be_bytes()].concat());
}

fn read_i64(view: &dyn Read, key: &'static [u8]) -> Result<Option<i64>, ReadError> {
    let Some(bytes) = view.get(Space::Meta, key)? else {
        return Ok(None);
    };
    let bytes = bytes
        .as_ref()
        .try_into()
        .map_err(|_| ReadError::corrupt(Space::Meta, "invalid integer"))?;
    Ok(Some(i64::from_be_bytes(bytes)))
}

fn write_i64(state: &mut Overlay<'_>, key: &'static [u8], value: i64) {
    state.put(Space::Meta, key, value.to_be_bytes().to_vec());
}
