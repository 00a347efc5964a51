//! The open watches of a cache, indexed so that an event visits only those that it may concern.

use super::json::LARGE_BYTES;
use super::{Change, Event, Filter};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use tokio::sync::mpsc;

/// A client's watcher is dropped when the objects in its queue have this size, as when the queue is full.
const MAX_QUEUED_BYTES: usize = 64 << 20;

pub(super) struct Watcher {
    /// Whether a client opened the watch. The server's own watchers stay open while the cache is stale.
    pub is_client: bool,
    pub filter: Filter,
    pub queue: mpsc::Sender<(Change, Arc<Event>)>,
    /// The numbers and sizes of the large events that may still be queued, oldest first.
    large: VecDeque<(usize, usize)>,
    large_bytes: usize,
    sent: usize,
}

impl Watcher {
    pub(super) fn new(filter: Filter, queue: mpsc::Sender<(Change, Arc<Event>)>, is_client: bool) -> Self {
        Self {
            is_client,
            filter,
            queue,
            large: VecDeque::new(),
            large_bytes: 0,
            sent: 0,
        }
    }

    /// Queues an event that holds `bytes`. Returns whether the watcher keeps up.
    fn offer(&mut self, change: Change, event: &Arc<Event>, bytes: usize) -> bool {
        if self.is_client && bytes >= LARGE_BYTES {
            let received = self
                .sent
                .saturating_sub(self.queue.max_capacity() - self.queue.capacity());
            let gone = self.large.partition_point(|(number, _)| *number < received);
            self.large_bytes -= self.large.drain(..gone).map(|(_, bytes)| bytes).sum::<usize>();
            self.large.push_back((self.sent, bytes));
            self.large_bytes += bytes;
        }
        self.sent += 1;
        self.large_bytes <= MAX_QUEUED_BYTES && self.queue.try_send((change, Arc::clone(event))).is_ok()
    }
}

/// What all objects have in common that a watcher can match. The options are the namespace.
#[derive(Hash)]
pub(super) enum Topic<'a> {
    Name(Option<&'a str>, &'a str),
    Node(&'a str),
    Label(Option<&'a str>, &'a str, &'a str),
    Reduced,
    All(Option<&'a str>),
}

impl<'a> Topic<'a> {
    /// Returns the narrowest topic of a filter.
    fn from_filter(filter: &'a Filter) -> Self {
        let namespace = filter.namespace.as_deref();
        match (&filter.name, &filter.node, &filter.label) {
            (Some(name), ..) => Self::Name(namespace, name),
            (_, Some(node), _) => Self::Node(node),
            (.., Some((key, value))) => Self::Label(namespace, key, value),
            _ if filter.is_reduced && !filter.selects() => Self::Reduced,
            _ => Self::All(namespace),
        }
    }

    /// Topics with the same id only cost each other time, because the filter decides about each event.
    pub(super) fn id(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

#[derive(Default)]
pub(super) struct Watchers {
    by_topic: BTreeMap<u64, Vec<Watcher>>,
    /// The keys of all [`Topic::Label`]s that are watched, or were since the last sweep.
    label_keys: BTreeSet<String>,
    /// How many watchers may be added before the closed ones are removed.
    until_sweep: usize,
}

impl Watchers {
    pub(super) fn add(&mut self, watcher: Watcher) {
        let label_key = |watcher: &Watcher| Some(watcher.filter.label.as_ref()?.0.clone());
        // Without this, closed watchers would leak for topics that never have an event.
        if self.until_sweep == 0 {
            self.retain(|watcher| !watcher.queue.is_closed());
            self.until_sweep = self.by_topic.values().map(Vec::len).sum::<usize>() / 2 + 1;
            self.label_keys = self.by_topic.values().flatten().filter_map(label_key).collect();
        }
        self.until_sweep -= 1;
        self.label_keys.extend(label_key(&watcher));
        let topic = Topic::from_filter(&watcher.filter).id();
        self.by_topic.entry(topic).or_default().push(watcher);
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&Watcher) -> bool) {
        self.by_topic.retain(|_, watchers| {
            watchers.retain(&keep);
            !watchers.is_empty()
        });
    }

    /// Queues an event for the watchers that it concerns, and drops those that are gone or too slow.
    pub(super) fn send(&mut self, event: &Arc<Event>) {
        let topics = self.topics(event);
        let watchers = topics.iter().filter_map(|topic| self.by_topic.get(topic));
        event.set_audience(watchers.map(Vec::len).sum());
        let bytes = event.entries().map(|entry| entry.held_bytes()).max().unwrap_or(0);
        for topic in topics {
            let Some(watchers) = self.by_topic.get_mut(&topic) else {
                continue;
            };
            watchers.retain_mut(|watcher| match event.change_for(&watcher.filter) {
                Some(change) => watcher.offer(change, event, bytes),
                None => !watcher.queue.is_closed(),
            });
            if watchers.is_empty() {
                self.by_topic.remove(&topic);
            }
        }
    }

    /// Returns the topics of an event, each once.
    fn topics(&self, event: &Event) -> Vec<u64> {
        let mut topics = Vec::with_capacity(32);
        let mut last = None;
        for entry in event.entries() {
            topics.extend(entry.node().map(|node| Topic::Node(node).id()));
            let selected = (&entry.namespace, &entry.name, Arc::as_ptr(&entry.labels));
            if last.replace(selected) == Some(selected) {
                continue;
            }
            for namespace in [None, Some(entry.namespace.as_str())] {
                topics.extend([
                    Topic::All(namespace).id(),
                    Topic::Name(namespace, &entry.name).id(),
                ]);
                let labels = entry.labels.iter();
                let labels = labels.filter(|(key, _)| self.label_keys.contains(*key));
                topics.extend(labels.map(|(key, value)| Topic::Label(namespace, key, value).id()));
            }
        }
        let reduced = Topic::Reduced.id();
        if self.by_topic.contains_key(&reduced) && event.changes_reduction() {
            topics.push(reduced);
        }
        topics.sort_unstable();
        topics.dedup();
        topics
    }
}
