//! Leases in the replicated state: grants and attached keys.
//! This crate has no clock, so it is the leader's server code that decides when a lease expires.

use crate::ids::LeaseId;
use crate::overlay::Overlay;
use crate::read::{Batch, Read, ReadError, Space};
use crate::rejection::{Error, Rejection};
use bytes::{Buf as _, Bytes};

/// The minimum time to live in seconds. Smaller values are raised to it (etcd: 1.5 election
/// timeouts, 2 s by default).
pub const MIN_LEASE_TTL: i64 = 2;
/// The maximum time to live (etcd `lease.MaxLeaseTTL`).
pub const MAX_LEASE_TTL: i64 = 9_000_000_000;

/// A granted lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseRecord {
    pub id: LeaseId,
    /// The granted time to live in seconds.
    pub ttl: i64,
}

/// The time to live that is granted for a request of `ttl` seconds.
pub fn effective_ttl(ttl: i64) -> i64 {
    ttl.max(MIN_LEASE_TTL)
}

pub fn lease(view: &dyn Read, id: LeaseId) -> Result<Option<LeaseRecord>, ReadError> {
    view.get(Space::Leases, &id.0.to_be_bytes())?
        .map(|value| parse(&id.0.to_be_bytes(), &value))
        .transpose()
}

/// The keys attached to a lease, sorted.
pub fn lease_keys(view: &dyn Read, id: LeaseId) -> Result<Vec<Bytes>, ReadError> {
    let mut found = Vec::new();
    each_key::<ReadError>(view, id, |key| {
        found.push(key);
        Ok(())
    })?;
    Ok(found)
}

/// Calls `visit` with each key that is attached to a lease, in order.
pub fn each_key<E: From<ReadError>>(
    view: &dyn Read,
    id: LeaseId,
    mut visit: impl FnMut(Bytes) -> Result<(), E>,
) -> Result<(), E> {
    let mut from = Some(Bytes::new());
    while let Some(first) = from {
        let keys;
        (keys, from) = page_of_keys(view, id, &first)?;
        keys.into_iter().try_for_each(&mut visit)?;
    }
    Ok(())
}

/// Some of a lease's keys from `from` on, and the key that follows them.
pub fn page_of_keys(
    view: &dyn Read,
    id: LeaseId,
    from: &[u8],
) -> Result<(Vec<Bytes>, Option<Bytes>), ReadError> {
    const PAGE_BYTES: usize = 64 << 10;
    let prefix = id.0.to_be_bytes();
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut cursor = view.cursor(Space::LeaseKeys);
    cursor.seek(&attachment(id, from))?;
    while let Some(key) = cursor.entry().and_then(|(key, _)| key.strip_prefix(&prefix)) {
        let key = Bytes::copy_from_slice(key);
        if bytes >= PAGE_BYTES {
            return Ok((found, Some(key)));
        }
        bytes += size_of::<Bytes>() + key.len();
        found.push(key);
        cursor.advance()?;
    }
    Ok((found, None))
}

/// Grants a lease and returns its time to live.
pub fn grant(state: &mut Overlay<'_>, id: LeaseId, ttl: i64) -> Result<i64, Error> {
    if ttl > MAX_LEASE_TTL {
        return Err(Rejection::LeaseTtlTooLarge.into());
    }
    // A server chooses the id before it proposes the command, so zero never arrives here.
    if id == LeaseId::NONE {
        return Err(Rejection::LeaseNotFound.into());
    }
    if lease(state, id)?.is_some() {
        return Err(Rejection::LeaseExists.into());
    }
    let ttl = effective_ttl(ttl);
    state.put(
        Space::Leases,
        id.0.to_be_bytes().to_vec(),
        ttl.to_be_bytes().to_vec(),
    );
    Ok(ttl)
}

/// Deletes the record of a lease. Its keys must have been deleted.
pub fn remove(state: &mut Overlay<'_>, id: LeaseId) {
    state.delete(Space::Leases, id.0.to_be_bytes().to_vec());
}

pub fn attach(state: &mut Overlay<'_>, id: LeaseId, key: &[u8]) {
    if id != LeaseId::NONE {
        state.put(Space::LeaseKeys, attachment(id, key), Bytes::new());
    }
}

pub fn detach(state: &mut Overlay<'_>, id: LeaseId, key: &[u8]) {
    if id != LeaseId::NONE {
        state.delete(Space::LeaseKeys, attachment(id, key));
    }
}

fn attachment(id: LeaseId, key: &[u8]) -> Vec<u8> {
    [&id.0.to_be_bytes()[..], key].concat()
}

/// Adds a lease to a state that is being restored.
pub fn restore_lease(batch: &mut Batch, record: LeaseRecord) {
    batch.put(
        Space::Leases,
        record.id.0.to_be_bytes().to_vec(),
        record.ttl.to_be_bytes().to_vec(),
    );
}

/// Attaches `key` to a lease in a state that is being restored.
pub fn attach_in(batch: &mut Batch, id: LeaseId, key: &[u8]) {
    batch.put(Space::LeaseKeys, attachment(id, key), Bytes::new());
}

pub fn parse(mut key: &[u8], mut value: &[u8]) -> Result<LeaseRecord, ReadError> {
    if key.len() != 8 || value.len() != 8 {
        return Err(ReadError::corrupt(Space::Leases, "invalid lease record"));
    }
    Ok(LeaseRecord {
        id: LeaseId(key.get_i64()),
        ttl: value.get_i64(),
    })
}
