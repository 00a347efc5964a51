//! The registered watchers and the newest events.
//!
//! A watcher is *synced* while it has received every event up to the published revision. New events are
//! pushed to its stream's queue as they are published. When that queue is full, the watcher falls *behind*:
//! its stream catches up from a ring buffer of recent events or from disk, at the speed of its client. Other
//! streams aren't affected.
//!
//! Invariants:
//! - Publishing, registering and catching up happen under one lock, so no event is lost or seen
//!   twice between them.
//! - The content of a stream's queue is ordered by revision. A progress notification in the queue therefore
//!   guarantees that everything before it has been sent (etcd issue 15220).

use super::changed_keys::{ChangedKeys, Spans};
use super::event::{
    Behind, CatchUp, Delivery, EncodedEvents, Interest, Message, Missed, Published, Subscription,
};
use kvstore_core::{HistoryPage, KeyRange, Revision, WatchIndex};
use parking_lot::Mutex;
use proto::mvccpb::Event;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use support::{Bug, InjectedBug};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc};

/// The size of the ring buffer of recent events, from which watchers that are slightly behind catch up.
const RING_BYTES: usize = 8 << 20;
/// The maximum size of the events in one message; a single revision may exceed it.
const MESSAGE_BYTES: usize = 1 << 20;
/// The capacity of a stream's queue. When it is full, watchers fall behind and catch up later (etcd: 128).
const STREAM_QUEUE: usize = 128;
/// The queue also counts as full with this many bytes of events, which its client may never read.
const STREAM_QUEUE_BYTES: usize = 4 << 20;

/// Whether a watcher has received all published events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SyncState {
    Synced,
    Behind {
        /// The next revision to process.
        next: Revision,
        /// The number of queued messages that the stream must deliver first, because they contain
        /// older events.
        after: u64,
    },
}

struct Watcher {
    interest: Interest,
    sync_state: SyncState,
    /// The first revision that the watcher asked for. It only matters if the store hasn't reached it yet.
    first: Revision,
    /// The start revision in the client's request. 0 means from now on.
    start_revision: Revision,
}

/// The id of a stream and the id of a watcher in it.
type WatcherKey = (u64, i64);

/// The synced watchers with the same key range and filters, each with its first requested revision.
type Group = BTreeMap<WatcherKey, Revision>;

/// The synced watchers in groups, so that an event is matched and encoded once for all watchers with the same
/// key range and filters.
#[derive(Default)]
struct Synced {
    groups: BTreeMap<u64, (Interest, Group)>,
    by_interest: BTreeMap<Interest, u64>,
    index: WatchIndex<u64>,
    next: u64,
}

impl Synced {
    fn insert(&mut self, interest: &Interest, watcher: WatcherKey, first: Revision) {
        let id = match self.by_interest.get(interest) {
            Some(id) => *id,
            None => {
                let id = self.next;
                self.next += 1;
                self.by_interest.insert(interest.clone(), id);
                self.index.insert(&interest.range, id);
                self.groups.insert(id, (interest.clone(), Group::default()));
                id
            }
        };
        if let Some((_, group)) = self.groups.get_mut(&id) {
            group.insert(watcher, first);
        }
    }

    fn remove(&mut self, interest: &Interest, watcher: WatcherKey) {
        let Some(id) = self.by_interest.get(interest).copied() else {
            return;
        };
        let Some((_, group)) = self.groups.get_mut(&id) else {
            return;
        };
        group.remove(&watcher);
        if group.is_empty() {
            self.groups.remove(&id);
            self.by_interest.remove(interest);
            self.index.remove(&interest.range, &id);
        }
    }
}

struct Stream {
    queue: mpsc::Sender<Message>,
    behind: Arc<Notify>,
    /// The total number of messages that have been put into the queue.
    queued: u64,
    /// The sizes of the messages that may still be in the queue, oldest first, and their sum.
    sizes: VecDeque<usize>,
    bytes: usize,
    watchers: BTreeMap<i64, Watcher>,
}

impl Stream {
    /// Queues events that begin at the revision `first`.
    /// Returns the watchers that have fallen behind instead.
    fn push(&mut self, delivery: Delivery, first: Revision) -> Vec<i64> {
        self.forget_taken();
        let size = delivery.events.size();
        match self.queue.try_reserve() {
            Ok(place) if self.bytes < STREAM_QUEUE_BYTES => place.send(Message::Events(delivery)),
            // The stream has ended and is about to unsubscribe.
            Err(TrySendError::Closed(())) => return Vec::new(),
            Ok(_) | Err(TrySendError::Full(())) => {
                for watch_id in &delivery.watch_ids {
                    if let Some(watcher) = self.watchers.get_mut(watch_id) {
                        watcher.sync_state = SyncState::Behind {
                            next: first,
                            after: self.queued,
                        };
                    }
                }
                self.behind.notify_one();
                return delivery.watch_ids;
            }
        }
        self.count(size);
        Vec::new()
    }

    /// Records that a message of `size` bytes was queued.
    fn count(&mut self, size: usize) {
        self.queued += 1;
        self.bytes += size;
        self.sizes.push_back(size);
        self.forget_taken();
    }

    fn forget_taken(&mut self) {
        let waiting = self.queue.max_capacity() - self.queue.capacity();
        let taken = self.sizes.len().saturating_sub(waiting);
        self.bytes -= self.sizes.drain(..taken).sum::<usize>();
    }
}

/// Divides a group by stream, and by the first revision that its watchers get of a batch that
/// starts at `begin`.
fn receivers(group: &Group, begin: Revision) -> Vec<((u64, Revision), Vec<i64>)> {
    let mut receivers: Vec<(_, Vec<i64>)> = Vec::new();
    for ((stream, watch_id), first) in group {
        let key = (*stream, begin.max(*first));
        match receivers.last_mut() {
            Some((last, watch_ids)) if *last == key => watch_ids.push(*watch_id),
            _ => receivers.push((key, vec![*watch_id])),
        }
    }
    receivers
}

#[derive(Default)]
struct State {
    /// The last published revision.
    revision: Revision,
    ring: VecDeque<Published>,
    ring_bytes: usize,
    changed_keys: ChangedKeys,
    synced: Synced,
    streams: BTreeMap<u64, Stream>,
    next_stream: u64,
}

impl State {
    /// The events in the ring buffer that match `interest`, from revision `from` on, up to the
    /// size of one message.
    fn recent(&self, interest: &Interest, from: Revision) -> HistoryPage {
        let start = self.ring.partition_point(|published| published.revision < from);
        let mut page = HistoryPage {
            events: Vec::new(),
            next_revision: self.revision + 1,
        };
        let mut bytes = 0;
        for published in self.ring.range(start..) {
            if bytes >= MESSAGE_BYTES {
                page.next_revision = published.revision;
                break;
            }
            let before = page.events.len();
            page.events
                .extend(published.events.iter().filter_map(|event| interest.pick(event)));
            if page.events.len() > before {
                bytes += published.bytes;
            }
        }
        page
    }

    /// Sends the events of a batch to the synced watchers, in one message for the equal watchers of a stream.
    fn publish(&mut self, batch: Vec<Published>) {
        let Some(last) = batch.last().map(|published| published.revision) else {
            return;
        };
        let state = self;
        // Collect the matching events of the whole batch for each group of watchers.
        let mut hits: BTreeMap<u64, Vec<(Revision, &Event)>> = BTreeMap::new();
        for published in &batch {
            for event in published.events.iter() {
                let Some(kv) = &event.kv else { continue };
                state.synced.index.matching(&kv.key, |group| {
                    let found = state.synced.groups.get(group);
                    if found.is_some_and(|(interest, _)| interest.wants(event)) {
                        hits.entry(*group).or_default().push((published.revision, event));
                    }
                });
            }
        }
        let mut fallen: Vec<WatcherKey> = Vec::new();
        for (group, events) in hits {
            let Some((interest, group)) = state.synced.groups.get(&group) else {
                continue;
            };
            let since = |first: Revision| events.iter().filter(move |(revision, _)| *revision >= first);
            let encode = |first| EncodedEvents::new(since(first).map(|(_, event)| *event), interest.previous);
            let begin = events.first().map_or(last, |(revision, _)| *revision);
            let shared = encode(begin);
            for ((stream_id, first), watch_ids) in receivers(group, begin) {
                let events = if first == begin {
                    shared.clone()
                } else {
                    encode(first)
                };
                let Some(stream) = state.streams.get_mut(&stream_id).filter(|_| !events.is_empty()) else {
                    continue;
                };
                let delivery = Delivery {
                    watch_ids,
                    revision: last,
                    events,
                };
                let behind = stream.push(delivery, first);
                fallen.extend(behind.into_iter().map(|watch_id| (stream_id, watch_id)));
            }
        }
        for watcher in fallen {
            let found = state
                .streams
                .get(&watcher.0)
                .and_then(|stream| stream.watchers.get(&watcher.1));
            if let Some(found) = found {
                state.synced.remove(&found.interest, watcher);
            }
        }
        state.revision = last;
        for published in batch {
            state.changed_keys.push(&published);
            state.ring_bytes += published.bytes;
            state.ring.push_back(published);
        }
        while state.ring_bytes > RING_BYTES && state.ring.len() > 1 {
            if let Some(old) = state.ring.pop_front() {
                state.ring_bytes -= old.bytes;
            }
        }
    }
}

/// The numbers of watchers, streams and queued messages, for the metrics.
#[derive(Debug, Clone, Copy, Default)]
pub struct HubSizes {
    pub watchers: u64,
    pub streams: u64,
    /// Watchers that are not synced.
    pub behind: u64,
    /// Messages that wait in the streams' queues.
    pub pending: u64,
}

/// Distributes a member's events to its watch streams.
pub struct WatchHub {
    state: Mutex<State>,
    injected_bug: InjectedBug,
}

impl WatchHub {
    pub fn new(revision: Revision) -> Self {
        Self {
            state: Mutex::new(State {
                revision,
                changed_keys: ChangedKeys::after(revision),
                ..State::default()
            }),
            injected_bug: InjectedBug::NONE,
        }
    }

    /// Enables a deliberate bug, with which a simulation test proves that it can detect such a bug.
    pub fn with_injected_bug(mut self, injected_bug: InjectedBug) -> Self {
        self.injected_bug = injected_bug;
        self
    }

    pub fn revision(&self) -> Revision {
        self.state.lock().revision
    }

    pub fn sizes(&self) -> HubSizes {
        let state = self.state.lock();
        let mut sizes = HubSizes {
            streams: state.streams.len() as u64,
            ..HubSizes::default()
        };
        for stream in state.streams.values() {
            sizes.watchers += stream.watchers.len() as u64;
            sizes.pending += (stream.queue.max_capacity() - stream.queue.capacity()) as u64;
            let behind = stream
                .watchers
                .values()
                .filter(|watcher| watcher.sync_state != SyncState::Synced);
            sizes.behind += behind.count() as u64;
        }
        sizes
    }

    pub fn subscribe(&self) -> Subscription {
        let mut state = self.state.lock();
        let (sender, queue) = mpsc::channel(STREAM_QUEUE);
        let behind = Arc::new(Notify::new());
        let id = state.next_stream;
        state.next_stream += 1;
        state.streams.insert(
            id,
            Stream {
                queue: sender,
                behind: Arc::clone(&behind),
                queued: 0,
                sizes: VecDeque::new(),
                bytes: 0,
                watchers: BTreeMap::new(),
            },
        );
        Subscription { id, queue, behind }
    }

    pub fn unsubscribe(&self, stream: u64) {
        let mut state = self.state.lock();
        if let Some(gone) = state.streams.remove(&stream) {
            for (watch_id, watcher) in gone.watchers {
                state.synced.remove(&watcher.interest, (stream, watch_id));
            }
        }
    }

    /// Adds a watcher for every event from `start_revision` on, or from now on if it is 0.
    /// Returns the last published revision.
    pub fn watch(
        &self,
        stream: u64,
        watch_id: i64,
        interest: Interest,
        start_revision: Revision,
    ) -> Revision {
        let mut state = self.state.lock();
        let first = if start_revision == Revision::NONE {
            state.revision + 1
        } else {
            start_revision
        };
        let sync_state = if first > state.revision || self.injected_bug.is(Bug::WatchGapAtResumption) {
            SyncState::Synced
        } else {
            SyncState::Behind {
                next: first,
                after: 0,
            }
        };
        if sync_state == SyncState::Synced {
            state.synced.insert(&interest, (stream, watch_id), first);
        }
        if let Some(stream) = state.streams.get_mut(&stream) {
            stream.watchers.insert(
                watch_id,
                Watcher {
                    interest,
                    sync_state,
                    first,
                    start_revision,
                },
            );
            if sync_state != SyncState::Synced {
                stream.behind.notify_one();
            }
        }
        state.revision
    }

    /// Removes a watcher. Returns whether there was one.
    pub fn unwatch(&self, stream: u64, watch_id: i64) -> bool {
        let mut state = self.state.lock();
        let gone = state
            .streams
            .get_mut(&stream)
            .and_then(|stream| stream.watchers.remove(&watch_id));
        if let Some(watcher) = &gone {
            state.synced.remove(&watcher.interest, (stream, watch_id));
        }
        gone.is_some()
    }

    /// Sends new events to the synced watchers.
    pub fn publish(&self, batch: Vec<Published>) {
        let mut state = self.state.lock();
        let mut part = Vec::new();
        let mut bytes = 0;
        for published in batch {
            if bytes > 0 && bytes + published.bytes > MESSAGE_BYTES {
                state.publish(std::mem::take(&mut part));
                bytes = 0;
            }
            bytes += published.bytes;
            part.push(published);
        }
        state.publish(part);
    }

    /// Moves to `revision` without its events: after a snapshot has replaced the state, or for a revision that
    /// is too large for memory. The watchers of any of `keys` then have to catch up from disk.
    pub fn jump(&self, revision: Revision, keys: &KeyRange) {
        let mut state = self.state.lock();
        let state = &mut *state;
        let next = state.revision + 1;
        state.revision = revision;
        state.ring.clear();
        state.ring_bytes = 0;
        state.changed_keys = ChangedKeys::after(revision);
        if self.injected_bug.is(Bug::WatchGapAtSnapshot) {
            return;
        }
        for (stream_id, stream) in &mut state.streams {
            for (watch_id, watcher) in &mut stream.watchers {
                let is_concerned = watcher.first <= revision && watcher.interest.range.overlaps(keys);
                if watcher.sync_state == SyncState::Synced && is_concerned {
                    watcher.sync_state = SyncState::Behind {
                        next: next.max(watcher.first),
                        after: stream.queued,
                    };
                    state.synced.remove(&watcher.interest, (*stream_id, *watch_id));
                }
            }
            stream.behind.notify_one();
        }
    }

    /// Finds the next watcher of `stream` that is behind, in round-robin order after `last`.
    /// `delivered` is the number of queued messages that the stream has delivered.
    pub fn catch_up(&self, stream: u64, last: i64, delivered: u64) -> Behind {
        let state = self.state.lock();
        let Some(stream) = state.streams.get(&stream) else {
            return Behind::Nobody;
        };
        let mut waiting = false;
        let mut behind = |(id, watcher): (&i64, &Watcher)| match watcher.sync_state {
            SyncState::Behind { next, after } if after <= delivered => {
                Some((*id, next, watcher.interest.clone()))
            }
            SyncState::Behind { .. } => {
                waiting = true;
                None
            }
            SyncState::Synced => None,
        };
        let found = stream
            .watchers
            .range(last.saturating_add(1)..)
            .find_map(&mut behind)
            .or_else(|| stream.watchers.iter().find_map(&mut behind));
        let Some((watch_id, from, interest)) = found else {
            return if waiting {
                Behind::AfterQueue
            } else {
                Behind::Nobody
            };
        };
        let to = state.revision;
        let missed = match state.ring.front() {
            Some(oldest) if oldest.revision <= from => Missed::Recent(state.recent(&interest, from)),
            _ => {
                let found = state.changed_keys.find(&interest.range, from, to);
                // Without the keys, any revision may concern the watcher.
                Missed::OnDisk(found.unwrap_or_else(|| Spans {
                    revisions: vec![from..=to],
                    next: to + 1,
                }))
            }
        };
        Behind::Now(CatchUp {
            watch_id,
            interest,
            from,
            to,
            missed,
        })
    }

    /// Records that a watcher has received all events before `next`.
    /// It becomes synced if no later events were published.
    pub fn caught_up(&self, stream: u64, watch_id: i64, next: Revision) {
        let mut state = self.state.lock();
        let synced = next > state.revision;
        let state = &mut *state;
        let Some(watcher) = state
            .streams
            .get_mut(&stream)
            .and_then(|stream| stream.watchers.get_mut(&watch_id))
        else {
            return;
        };
        if synced {
            watcher.sync_state = SyncState::Synced;
            state
                .synced
                .insert(&watcher.interest, (stream, watch_id), watcher.first);
        } else {
            watcher.sync_state = SyncState::Behind { next, after: 0 };
        }
    }

    /// Queues a progress notification for one watcher, or for all watchers of the stream if `watch_id` is
    /// `None`. As in etcd, it is queued only if those watchers exist, are all synced and have reached their
    /// start revisions (`server/storage/mvcc/watchable_store.go`, `progressIfSync`).
    pub fn progress(&self, stream: u64, watch_id: Option<i64>) {
        let mut state = self.state.lock();
        let state = &mut *state;
        let Some(stream) = state.streams.get_mut(&stream) else {
            return;
        };
        let ready = |watcher: &Watcher| {
            if self.injected_bug.is(Bug::EarlyProgress) {
                return true;
            }
            watcher.sync_state == SyncState::Synced && watcher.start_revision <= state.revision
        };
        let ready = match watch_id {
            Some(id) => stream.watchers.get(&id).is_some_and(ready),
            None => !stream.watchers.is_empty() && stream.watchers.values().all(ready),
        };
        if ready {
            let notice = Message::Progress {
                watch_id: watch_id.unwrap_or(-1),
                revision: state.revision,
            };
            // If the queue is full, drop the notification. The queued events tell the client the revision.
            if stream.queue.try_send(notice).is_ok() {
                stream.count(0);
            }
        }
    }
}

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
