//! The recent events of a cache, from which watches resume and later pages of a list are built.
//!
//! The history is bounded by size, number and age. The watch of a node's pods or of one object resumes from
//! an older revision too, if it has missed none of the dropped events.

use super::watchers::Topic;
use super::{Event, Filter};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// The history keeps at least `MIN_EVENTS` and at most `MAX_EVENTS`. Above the minimum, events are dropped
/// after `MAX_AGE`. The maximum and the age are upstream's (cacher/watch_cache.go).
const MIN_EVENTS: usize = 1000;
const MAX_EVENTS: usize = 102_400;
const MAX_AGE: Duration = Duration::from_secs(75);
/// The limit for the total size of old object versions.
/// Above it, the oldest events are dropped, even below the minimum length.
pub(super) const MAX_BYTES: usize = 128 << 20;
/// A history may have this size even if the others have taken all room.
const MIN_BYTES: usize = 2 << 20;
/// The approximate size of an event and its entry, without the JSON.
const EVENT_BYTES: usize = 768;
/// For how many nodes the newest dropped event is remembered.
const MAX_NODES: usize = 65_536;

struct Record {
    at: Instant,
    /// The topics of the object's node before and after the event.
    /// They let a node's watch skip other events quickly.
    nodes: [Option<u64>; 2],
    /// The topic of the object's namespace, for the same purpose.
    namespace: Option<u64>,
    event: Arc<Event>,
}

impl Record {
    fn size(&self) -> usize {
        EVENT_BYTES + self.event.previous.as_ref().map_or(0, |entry| entry.held_bytes())
    }
}

fn namespace_topic(namespace: &str) -> u64 {
    Topic::All(Some(namespace)).id()
}

/// The memory that the histories of all resources share. Each may have as much as is still free.
#[derive(Default)]
pub(super) struct Room {
    limit: Option<usize>,
    used: AtomicUsize,
}

impl Room {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit: Some(limit),
            used: AtomicUsize::new(0),
        }
    }

    fn share(&self) -> usize {
        let free = self
            .limit
            .map(|limit| limit.saturating_sub(self.used.load(Relaxed)));
        free.map_or(MAX_BYTES, |free| free.clamp(MIN_BYTES, MAX_BYTES))
    }
}

#[derive(Default)]
pub(super) struct History {
    room: Arc<Room>,
    records: VecDeque<Record>,
    bytes: usize,
    /// The history contains all changes after this revision.
    complete_after: i64,
    /// The cache has seen all changes after this revision, and `dropped_by_node` covers them.
    seen_after: i64,
    /// The revision of the newest dropped event, by the topic of its node.
    dropped_by_node: BTreeMap<u64, i64>,
}

impl Drop for History {
    fn drop(&mut self) {
        self.room.used.fetch_sub(self.bytes, Relaxed);
    }
}

impl History {
    pub(super) fn new(room: &Arc<Room>) -> Self {
        let mut history = Self::default();
        history.room = Arc::clone(room);
        history
    }

    pub(super) fn complete_after(&self) -> i64 {
        self.complete_after
    }

    pub(super) fn seen_after(&self) -> i64 {
        self.seen_after
    }

    /// Records that changes up to `revision` are unknown.
    pub(super) fn begin_after(&mut self, revision: i64) {
        (self.complete_after, self.seen_after) = (revision, revision);
    }

    /// Whether the history has all changes after `revision` that concern `filter`.
    /// So the watch of a quiet node resumes however much has happened on other nodes.
    pub(super) fn covers(&self, revision: i64, filter: &Filter) -> bool {
        let is_complete_for = |node: &String| {
            let dropped = self.dropped_by_node.get(&Topic::Node(node).id());
            revision >= self.seen_after && dropped.is_none_or(|dropped| *dropped <= revision)
        };
        revision >= self.complete_after || filter.node.as_ref().is_some_and(is_complete_for)
    }

    /// Iterates over the events after `revision`. If `filter` names a node or a namespace, those
    /// of others are left out.
    pub(super) fn after(
        &self,
        revision: i64,
        filter: &Filter,
    ) -> impl Iterator<Item = &Arc<Event>> + use<'_> {
        let node = filter.node.as_ref().map(|node| Topic::Node(node).id());
        let namespace = filter.namespace.as_deref().map(namespace_topic);
        let first = self
            .records
            .partition_point(|record| record.event.revision <= revision);
        self.records
            .range(first..)
            .filter(move |record| node.is_none() || record.nodes.contains(&node))
            .filter(move |record| namespace.is_none() || record.namespace == namespace)
            .map(|record| &record.event)
    }

    pub(super) fn push(&mut self, at: Instant, event: Arc<Event>) {
        let nodes =
            [&event.previous, &event.current].map(|entry| Some(Topic::Node(entry.as_ref()?.node()?).id()));
        let namespace = event
            .entries()
            .next()
            .map(|entry| namespace_topic(&entry.namespace));
        let record = Record {
            at,
            nodes,
            namespace,
            event,
        };
        self.bytes += record.size();
        self.room.used.fetch_add(record.size(), Relaxed);
        self.records.push_back(record);
    }

    /// Drops the events that are too old or too many.
    pub(super) fn trim(&mut self, now: Instant) {
        while let Some(oldest) = self.records.front() {
            let revision = oldest.event.revision;
            let is_full = self.records.len() > MAX_EVENTS || self.bytes > self.room.share();
            let is_old = self.records.len() > MIN_EVENTS && now.duration_since(oldest.at) >= MAX_AGE;
            // All events of a revision are dropped together.
            // Otherwise a watch could start with only some of them.
            if !is_full && !is_old && revision > self.complete_after {
                break;
            }
            self.complete_after = self.complete_after.max(revision);
            self.bytes -= oldest.size();
            self.room.used.fetch_sub(oldest.size(), Relaxed);
            for node in oldest.nodes.into_iter().flatten() {
                self.dropped_by_node.insert(node, revision);
            }
            self.records.pop_front();
        }
        if self.dropped_by_node.len() > MAX_NODES {
            self.dropped_by_node.clear();
            self.seen_after = self.complete_after;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Event, Filter, History, Instant};
    use crate::cache::{Decoding, Entry, stored_bytes};
    use apiserver_core::field_selector::FieldRule;
    use jsontree::json;

    #[tokio::test]
    async fn a_watch_of_one_namespace_resumes_without_visiting_the_events_of_others() {
        let mut history = History::default();
        let decoding = Decoding::new(FieldRule::built_in("", "pods", true), None);
        for revision in 1..=100 {
            let namespace = format!("space-{}", revision % 10);
            let object = json!({"metadata": {"name": "web", "namespace": namespace}});
            let key = format!("{namespace}/web");
            let entry =
                Entry::decode(key, &stored_bytes(&object), revision, &decoding, None).expect("an object");
            history.push(
                Instant::now(),
                Arc::new(Event::new(revision, Some(Arc::new(entry)), None)),
            );
        }
        let visited = |filter| {
            history
                .after(70, &filter)
                .map(|event| event.revision)
                .collect::<Vec<_>>()
        };
        assert_eq!(visited(Filter::namespace("space-3")), [73, 83, 93]);
        assert_eq!(visited(Filter::default()).len(), 30);
    }
}
