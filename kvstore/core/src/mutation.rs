//! The writes of one revision: what puts and deletes change, and the events that they cause.
//!
//! One revision may delete every key of the store, so its memory must not depend on its size. Keys are read
//! page by page, the writes leave the overlay [in pieces](crate::pieces), and the events of a large revision
//! aren't kept: watchers read them from the history.

use crate::encoding::{self, Kind, Position};
use crate::ids::LeaseId;
use crate::key_range::{End, KeyRange, successor};
use crate::overlay::Overlay;
use crate::read::{Read as _, ReadError, Space};
use crate::rejection::{Error, Rejection};
use crate::response_memory::{Reservation, decoded_bytes};
use crate::revision::Revision;
use crate::{count, lease, meta, pieces, usage};
use bytes::Bytes;
use proto::mvccpb::{Event, KeyValue, event::EventType};

/// How many bytes of keys and values a deletion reads before it deletes them.
const PAGE_BYTES: usize = 256 << 10;

/// What a command has changed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Changes {
    pub puts: u64,
    pub deletes: u64,
    /// The bytes of the keys and values that were put.
    pub put_bytes: u64,
    /// The bytes that the history has grown by; see [`crate::StoredBytes`].
    pub stored_bytes: u64,
    /// Set if the events were too large to keep. The range contains the keys of all of them.
    pub omitted: Option<KeyRange>,
}

/// The result of a [`Mutation`].
#[derive(Default)]
pub struct Effect {
    /// The events with their previous values, unless they were [omitted](Changes::omitted).
    pub events: Vec<Event>,
    pub changes: Changes,
}

/// The keys that a deletion has removed.
#[derive(Default)]
pub struct Deleted {
    pub count: i64,
    /// Their last versions in key order, if they were asked for.
    pub previous: Vec<KeyValue>,
}

/// All writes of a command. They share the revision after the current one.
pub struct Mutation<'a, 'b> {
    pub state: &'a mut Overlay<'b>,
    /// The memory of the command's response.
    pub response: &'a mut Reservation,
    before: Revision,
    effect: Effect,
    /// The memory that the events in `effect` take.
    event_bytes: usize,
    /// The first and the last key of the omitted events.
    omitted: Option<(Bytes, Bytes)>,
}

impl<'a, 'b> Mutation<'a, 'b> {
    pub fn begin(state: &'a mut Overlay<'b>, response: &'a mut Reservation) -> Result<Self, ReadError> {
        let before = meta::Meta::read(state)?.revision;
        Ok(Self {
            state,
            response,
            before,
            effect: Effect::default(),
            event_bytes: 0,
            omitted: None,
        })
    }

    /// The revision that a read within this command sees: the new revision once the command has
    /// written anything.
    pub fn revision(&self) -> Revision {
        self.before + i64::from(self.count() > 0)
    }

    /// Stores the new revision if anything was written.
    pub fn finish(mut self) -> Effect {
        if self.count() > 0 {
            let revision = self.revision();
            meta::set_revision(self.state, revision);
            pieces::finish(self.state);
        }
        self.effect.changes.omitted = self.omitted.map(|(start, last)| KeyRange {
            start,
            end: End::Before(successor(&last)),
        });
        self.effect
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, ReadError> {
        self.state
            .get(Space::Live, key)?
            .map(|value| encoding::parse_kv(Space::Live, value))
            .transpose()
    }

    /// Whether the response has room for `kv`. The writes of a committed command don't depend on that, because
    /// the members' limits may differ.
    pub fn can_return(&mut self, kv: &KeyValue) -> bool {
        !self.response.was_refused() && self.response.grow(decoded_bytes(kv)).is_ok()
    }

    /// Writes `key` and returns its previous value. The lease must exist.
    pub fn put(&mut self, key: Bytes, value: Bytes, lease: LeaseId) -> Result<Option<KeyValue>, ReadError> {
        let previous = self.get(&key)?;
        let Revision(revision) = self.before + 1;
        let kv = KeyValue {
            create_revision: previous.as_ref().map_or(revision, |p| p.create_revision),
            mod_revision: revision,
            version: previous.as_ref().map_or(1, |p| p.version + 1),
            key: key.clone(),
            value,
            lease: lease.0,
        };
        let record = self.record(Kind::Put, &kv);
        self.state.put(Space::Live, key.clone(), record);
        match &previous {
            None => count::add(self.state, &key)?,
            Some(previous) if previous.lease != lease.0 => {
                lease::detach(self.state, LeaseId(previous.lease), &key)
            }
            Some(_) => {}
        }
        lease::attach(self.state, lease, &key);
        self.effect.changes.puts += 1;
        self.effect.changes.put_bytes += (kv.key.len() + kv.value.len()) as u64;
        self.emit(EventType::Put, kv, previous.clone())?;
        Ok(previous)
    }

    /// Deletes all keys of `range`. `previous` asks for their last versions.
    pub fn delete(&mut self, range: &KeyRange, previous: bool) -> Result<Deleted, ReadError> {
        let mut deleted = Deleted::default();
        let mut rest = Some(range.clone());
        while let Some(range) = rest {
            let needs_values = self.omitted.is_none() || previous && !self.response.was_refused();
            let page;
            (page, rest) = self.live_page(range, needs_values)?;
            for kv in page {
                deleted.count += 1;
                if previous && self.can_return(&kv) {
                    deleted.previous.push(kv.clone());
                }
                self.delete_key(kv)?;
            }
        }
        Ok(deleted)
    }

    fn delete_key(&mut self, previous: KeyValue) -> Result<(), ReadError> {
        // A copy of the key doesn't keep the buffer of the value alive.
        let key = Bytes::copy_from_slice(&previous.key);
        let tombstone = KeyValue {
            key: key.clone(),
            mod_revision: self.before.0 + 1,
            ..KeyValue::default()
        };
        self.record(Kind::Tombstone, &tombstone);
        self.state.delete(Space::Live, key.clone());
        count::remove(self.state, &key)?;
        lease::detach(self.state, LeaseId(previous.lease), &key);
        self.effect.changes.deletes += 1;
        self.emit(EventType::Delete, tombstone, Some(previous))
    }

    /// The first live keys of `range`, and the part of the range that follows them, if it has more.
    fn live_page(
        &self,
        range: KeyRange,
        with_values: bool,
    ) -> Result<(Vec<KeyValue>, Option<KeyRange>), ReadError> {
        if range.is_single() {
            return Ok((self.get(&range.start)?.into_iter().collect(), None));
        }
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut cursor = self.state.cursor(Space::Live);
        cursor.seek(&range.start)?;
        while let Some((key, record)) = cursor.entry().filter(|(key, _)| !range.is_past(key)) {
            if bytes >= PAGE_BYTES {
                let start = Bytes::copy_from_slice(key);
                return Ok((page, Some(KeyRange { start, ..range })));
            }
            let kv = if with_values {
                encoding::parse_kv(Space::Live, Bytes::copy_from_slice(record))?
            } else {
                encoding::parse_head(record)?.into()
            };
            bytes += decoded_bytes(&kv);
            page.push(kv);
            cursor.advance()?;
        }
        Ok((page, None))
    }

    /// The number of events so far.
    fn count(&self) -> u64 {
        self.effect.changes.puts + self.effect.changes.deletes
    }

    /// Writes the next event of this revision to the `History` and `Keys` spaces. Returns the encoded `kv`.
    fn record(&mut self, kind: Kind, kv: &KeyValue) -> Bytes {
        // No disk holds 2^32 keys of one store.
        let sub = u32::try_from(self.count()).unwrap_or(u32::MAX);
        let revision = Revision(kv.mod_revision);
        let at = encoding::history_key(Position { revision, sub });
        let value = encoding::history_value(kind, kv);
        // Skip the first byte, which holds the kind of the event.
        let record = value.slice(1..);
        self.state.put(Space::History, at, value);
        self.state.put(
            Space::Keys,
            encoding::version_key(&kv.key, revision),
            encoding::version_value(kind, sub),
        );
        self.effect.changes.stored_bytes += usage::version_bytes(kv);
        record
    }

    /// Ends the writes of one event, and keeps the event unless the revision has become too large.
    fn emit(&mut self, kind: EventType, kv: KeyValue, previous: Option<KeyValue>) -> Result<(), ReadError> {
        self.event_bytes += decoded_bytes(&kv) + previous.as_ref().map_or(0, decoded_bytes);
        self.effect.events.push(Event {
            r#type: kind as i32,
            kv: Some(kv),
            prev_kv: previous,
        });
        if self.count() > 1 && self.event_bytes > self.state.piece_bytes() {
            for kv in self.effect.events.drain(..).filter_map(|event| event.kv) {
                let (first, last) = self.omitted.take().unwrap_or((kv.key.clone(), kv.key.clone()));
                self.omitted = Some((first.min(kv.key.clone()), last.max(kv.key)));
            }
        }
        pieces::write_if_full(self.state)
    }
}

/// Deletes a lease and all its keys in one revision, in key order.
pub fn revoke_lease(state: &mut Overlay<'_>, id: LeaseId) -> Result<Effect, Error> {
    if lease::lease(state, id)?.is_none() {
        return Err(Rejection::LeaseNotFound.into());
    }
    let mut response = Reservation::unlimited();
    let mut mutation = Mutation::begin(state, &mut response)?;
    let mut from = Some(Bytes::new());
    while let Some(first) = from {
        let keys;
        (keys, from) = lease::page_of_keys(mutation.state, id, &first)?;
        for key in keys {
            mutation.delete(&KeyRange::new(key, Bytes::new()), false)?;
        }
    }
    let effect = mutation.finish();
    lease::remove(state, id);
    Ok(effect)
}
