//! Messages between the hub and the streams.

use super::Spans;
use bytes::{BufMut as _, Bytes, BytesMut};
use kvstore_core::{HistoryPage, KeyRange, Revision};
use prost::Message as _;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use std::sync::Arc;
use tokio::sync::{Notify, mpsc};

/// The events of one revision, with previous values.
#[derive(Debug, Clone)]
pub struct Published {
    pub revision: Revision,
    pub events: Arc<[Event]>,
    /// The approximate size of the events in memory.
    pub bytes: usize,
}

impl Published {
    pub fn new(revision: Revision, events: Vec<Event>) -> Self {
        let size = |event: &Event| {
            let kv = |kv: &Option<KeyValue>| kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
            kv(&event.kv) + kv(&event.prev_kv) + 64
        };
        Self {
            revision,
            bytes: events.iter().map(size).sum(),
            events: events.into(),
        }
    }
}

/// The key range and filters of a watch. Watchers with the same range and filters share their encoded events.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interest {
    pub range: KeyRange,
    pub no_puts: bool,
    pub no_deletes: bool,
    pub previous: bool,
}

impl Interest {
    /// Whether this watcher gets an event whose key is in its range.
    pub fn wants(&self, event: &Event) -> bool {
        match event.r#type() {
            EventType::Put => !self.no_puts,
            EventType::Delete => !self.no_deletes,
        }
    }

    /// The event as this watcher receives it; `None` if it is filtered out.
    pub fn pick(&self, event: &Event) -> Option<Event> {
        let kv = event.kv.as_ref()?;
        if !self.wants(event) || !self.range.contains(&kv.key) {
            return None;
        }
        Some(Event {
            r#type: event.r#type,
            kv: Some(kv.clone()),
            prev_kv: event.prev_kv.clone().filter(|_| self.previous),
        })
    }
}

/// The tag of field 11, `events`, of an `etcdserverpb.WatchResponse`.
const EVENTS_TAG: u8 = 11 << 3 | 2;
/// The most bytes that an event takes besides its two values: its type, and three tags with lengths.
const EVENT_FRAMING: usize = 2 + 3 * 6;

/// Events encoded as fields of a `WatchResponse`, shared by all watchers that receive them.
#[derive(Debug, Clone)]
pub struct EncodedEvents {
    bytes: Bytes,
    /// The offset in `bytes` at which each event ends.
    ends: Arc<[usize]>,
}

impl EncodedEvents {
    /// Encodes `events`. Their previous values are included only if `previous` is set.
    pub fn new<'a>(events: impl IntoIterator<Item = &'a Event> + Clone, previous: bool) -> Self {
        let size = |event: &Event| {
            let shown = event.kv.iter().chain(event.prev_kv.as_ref().filter(|_| previous));
            EVENT_FRAMING + shown.map(KeyValue::encoded_len).sum::<usize>()
        };
        let mut bytes = BytesMut::with_capacity(events.clone().into_iter().map(size).sum());
        let mut ends = Vec::new();
        for event in events {
            let shown;
            let event = if previous || event.prev_kv.is_none() {
                event
            } else {
                shown = Event {
                    prev_kv: None,
                    ..event.clone()
                };
                &shown
            };
            let length = event.encoded_len();
            bytes.put_u8(EVENTS_TAG);
            prost::encoding::encode_varint(length as u64, &mut bytes);
            event.encode_raw(&mut bytes);
            ends.push(bytes.len());
        }
        Self {
            bytes: bytes.freeze(),
            ends: ends.into(),
        }
    }

    /// The events of all `parts`, in their order.
    pub fn concat(parts: &[Self]) -> Self {
        if let [only] = parts {
            return only.clone();
        }
        let mut bytes = BytesMut::with_capacity(parts.iter().map(Self::size).sum());
        let mut ends = Vec::new();
        for part in parts {
            ends.extend(part.ends.iter().map(|end| bytes.len() + end));
            bytes.put_slice(&part.bytes);
        }
        Self {
            bytes: bytes.freeze(),
            ends: ends.into(),
        }
    }

    /// The number of bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// All events in one buffer.
    pub fn whole(&self) -> Bytes {
        self.bytes.clone()
    }

    /// Splits the events into parts of at most `limit` bytes. A larger event gets a part of its own.
    pub fn parts(&self, limit: usize) -> Vec<Bytes> {
        let mut parts = Vec::new();
        let mut start = 0;
        let mut end = 0;
        for next in self.ends.iter().copied() {
            if next - start > limit && end > start {
                parts.push(self.bytes.slice(start..end));
                start = end;
            }
            end = next;
        }
        parts.push(self.bytes.slice(start..end));
        parts
    }
}

/// Events that one or more watchers of a stream get.
#[derive(Debug)]
pub struct Delivery {
    pub watch_ids: Vec<i64>,
    /// With these events, the watchers have all of theirs up to this revision.
    pub revision: Revision,
    pub events: EncodedEvents,
}

/// A message to a stream.
#[derive(Debug)]
pub enum Message {
    Events(Delivery),
    Progress {
        /// The watcher that is notified; -1 addresses all watchers of the stream.
        watch_id: i64,
        revision: Revision,
    },
}

/// The receiving end through which a stream gets messages from the hub.
pub struct Subscription {
    pub id: u64,
    pub queue: mpsc::Receiver<Message>,
    /// Notified when a watcher of the stream has fallen behind.
    pub behind: Arc<Notify>,
}

/// Whether a stream has a watcher that needs to catch up.
pub enum Behind {
    Nobody,
    /// A watcher is behind, but its older events must leave the queue first.
    AfterQueue,
    Now(CatchUp),
}

/// The revisions that a watcher has missed.
pub struct CatchUp {
    pub watch_id: i64,
    pub interest: Interest,
    pub from: Revision,
    pub to: Revision,
    pub missed: Missed,
}

/// Where the events are that a watcher has missed.
pub enum Missed {
    /// The next events, which were still in the ring buffer.
    Recent(HistoryPage),
    /// The revisions to read from disk.
    OnDisk(Spans),
}
