//! The objects of one resource and the recent changes to them.

use super::history::{History, Room};
use super::objects::{KeyRange, Objects, Snapshot};
use super::watchers::{Watcher, Watchers};
use super::{Change, Entry, Event, Filter};
use crate::ledger::{Accounts, Cost, Ledger, Tally, account_of};
use crate::store::layout::EVENTS;
use crate::store::{Defect, Unreadable};
use apiserver_core::ApiError;
use parking_lot::RwLock;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, timeout_at};

/// The queue length of one watcher: one second of events at 1,000 changes per second.
/// A watcher whose queue is full is dropped, and its client resumes from its last resourceVersion.
const WATCHER_QUEUE: usize = 1024;
/// Interval between progress requests while a client waits for a revision.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after the first progress notification without a newer revision. It doubles with each further one.
const FIRST_PROGRESS_BACKOFF: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CacheError {
    /// The revision is older than the kept history.
    #[error("too old resource version: {wanted} ({oldest})")]
    TooOld { wanted: i64, oldest: i64 },
    #[error("the cache didn't reach revision {wanted} in time, it is at {current}")]
    Behind { wanted: i64, current: i64 },
    #[error("the cache isn't filled yet")]
    NotReady,
    #[error("this API server has lost contact with the store")]
    Stale,
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

impl From<CacheError> for ApiError {
    fn from(error: CacheError) -> Self {
        let unsigned = |revision: i64| u64::try_from(revision).unwrap_or(0);
        match error {
            CacheError::TooOld { wanted, oldest } => {
                Self::too_old_resource_version(unsigned(wanted), unsigned(oldest))
            }
            CacheError::Behind { wanted, current } => {
                Self::resource_version_too_large(unsigned(wanted), unsigned(current))
            }
            CacheError::Unreadable(value) => value.into(),
            // Upstream also returns 429. After a 429, client-go resumes its watch; after other
            // errors, it lists again.
            CacheError::Stale => Self::too_many_requests(error.to_string(), 1),
            CacheError::NotReady => Self::too_many_requests("storage is (re)initializing", 1),
        }
    }
}

/// A change of a key in the store.
pub(super) enum Update {
    Put(Arc<Entry>),
    Unreadable(Defect),
    Delete,
}

/// Where a watch starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// Begins with all existing objects.
    Snapshot,
    /// Begins with the first change after this revision.
    After(i64),
}

/// The initial events of a watch, and the queue of later events.
pub(crate) struct Subscription {
    pub initial: Vec<(Change, Arc<Event>)>,
    /// `initial` covers all changes up to this revision.
    pub revision: i64,
    /// Closed when the watcher was too slow or the cache lost its history.
    pub queue: mpsc::Receiver<(Change, Arc<Event>)>,
}

/// One page of a list.
pub(crate) struct Page {
    pub entries: Vec<Arc<Entry>>,
    /// The revision of the snapshot that the page is from.
    pub revision: i64,
    /// The number of matching entries after this page.
    /// With selectors, it is 1 if any entry remains and 0 otherwise.
    pub remaining: usize,
}

/// Where the caches of a server count their objects and their past events.
#[derive(Clone, Default)]
pub(crate) struct Accounting {
    ledger: Arc<Ledger>,
    room: Arc<Room>,
}

impl Accounting {
    pub(crate) fn new(ledger: &Arc<Ledger>, memory_bytes: u64) -> Self {
        Self {
            ledger: Arc::clone(ledger),
            room: Arc::new(Room::new(
                usize::try_from(memory_bytes / 16).unwrap_or(usize::MAX),
            )),
        }
    }
}

pub(crate) struct WatchCache {
    /// The prefix of all store keys of the resource.
    pub(crate) prefix: String,
    state: RwLock<State>,
    revision: watch::Sender<i64>,
    /// Changed only while `state` is locked for writing.
    is_stale: watch::Sender<bool>,
    pub(super) progress_wanted: Notify,
    /// How often the store had gone back before the contents were listed.
    pub(super) rewinds: watch::Sender<u64>,
    accounting: Accounting,
}

#[derive(Default)]
struct State {
    objects: Objects,
    /// The keys whose values are unreadable. Such a key is also in `objects` if an earlier value
    /// was readable.
    unreadable: BTreeMap<String, Defect>,
    history: History,
    revision: i64,
    watchers: Watchers,
    tally: Tally,
    /// The highest revision of former contents. It is above `revision` only if the store has gone back.
    abandoned: i64,
    is_closed: bool,
}

impl WatchCache {
    pub(super) fn new(prefix: String, mut accounting: Accounting) -> Self {
        if prefix == EVENTS {
            // Events are counted whether or not they have a cache.
            accounting.ledger = Arc::default();
        }
        Self {
            accounting,
            rewinds: watch::Sender::new(0),
            prefix,
            state: RwLock::default(),
            revision: watch::Sender::new(0),
            is_stale: watch::Sender::new(false),
            progress_wanted: Notify::new(),
        }
    }

    /// Returns the revision up to which all changes have been applied, or 0 before the initial
    /// list is complete.
    pub(crate) fn revision(&self) -> i64 {
        *self.revision.borrow()
    }

    pub(crate) fn get(&self, key: &str) -> Option<Arc<Entry>> {
        self.read(|state| state.objects.get(key).cloned())
    }

    /// The number of keys, readable or not.
    pub(crate) fn len(&self) -> usize {
        self.read(|state| {
            let unknown = state
                .unreadable
                .keys()
                .filter(|key| state.objects.get(key).is_none());
            state.objects.len() + unknown.count()
        })
    }

    pub(super) fn unreadable_count(&self) -> usize {
        self.read(|state| state.unreadable.len())
    }

    /// Fails if an unreadable stored value could match `filter`.
    /// Call this before relying on an object's absence.
    pub(crate) fn check_readable(&self, filter: &Filter) -> Result<(), Unreadable> {
        self.read(|state| state.check_readable(&self.prefix, filter))
    }

    /// Returns the matching entries in key order, and the cache's revision.
    pub(crate) fn list(&self, filter: &Filter) -> (Vec<Arc<Entry>>, i64) {
        let keys = KeyRange::new(filter, "");
        let (objects, revision) = self.read(|state| (state.objects.snapshot(filter, &keys), state.revision));
        let matching = objects.iter().filter(|entry| filter.matches(entry));
        (matching.cloned().collect(), revision)
    }

    /// Returns at most `limit` matching entries (0: all), starting at the key `start`, as they were at
    /// revision `at` (0: the current one).
    ///
    /// # Errors
    /// When the changes since `at` are no longer kept, or not known yet, or an unreadable value could match.
    pub(crate) fn page(
        &self,
        filter: &Filter,
        start: &str,
        limit: usize,
        at: i64,
    ) -> Result<Page, CacheError> {
        let keys = KeyRange::new(filter, start);
        let state = self.state.read();
        state.check_readable(&self.prefix, filter)?;
        if at != 0 && !state.history.covers(at, filter) {
            return Err(state.too_old(at));
        }
        if at > state.revision {
            return Err(CacheError::Behind {
                wanted: at,
                current: state.revision,
            });
        }
        let revision = if at == 0 { state.revision } else { at };
        let present = state.objects.snapshot(filter, &keys);
        let since: Vec<_> = state.history.after(revision, filter).cloned().collect();
        drop(state);

        // The state at `revision` of each object that has changed since, and the number of objects then.
        let mut before = BTreeMap::new();
        let mut count = present.len;
        for event in since.iter().rev() {
            if let Some(entry) = event.entries().next().filter(|entry| keys.contains(&entry.key)) {
                before.insert(entry.key.as_str(), event.previous.as_ref());
                count = (count + usize::from(event.previous.is_some()))
                    .saturating_sub(usize::from(event.current.is_some()));
            }
        }
        let mut objects = reverted(&present, &before);
        let limit = if limit == 0 { usize::MAX } else { limit };
        let matching = objects.by_ref().filter(|entry| filter.matches(entry));
        let entries: Vec<_> = matching.take(limit).cloned().collect();
        let remaining = if filter.selects() {
            // As upstream, the selectors aren't evaluated beyond the page, so the last page may be empty.
            usize::from(objects.any(|entry| filter.could_match(&entry.key)))
        } else if filter.name.is_some() {
            objects.filter(|entry| filter.matches(entry)).count()
        } else {
            count.saturating_sub(entries.len())
        };
        Ok(Page {
            entries,
            revision,
            remaining,
        })
    }

    /// Starts a watch. No event is lost between `initial` and the queue.
    pub(crate) fn subscribe(&self, start: Start, filter: Filter) -> Result<Subscription, CacheError> {
        self.add_watcher(start, filter, false)
    }

    /// Like [`Self::subscribe`], but fails if the cache is stale or an unreadable value could match.
    pub(crate) fn subscribe_client(&self, start: Start, filter: Filter) -> Result<Subscription, CacheError> {
        self.add_watcher(start, filter, true)
    }

    fn add_watcher(&self, start: Start, filter: Filter, is_client: bool) -> Result<Subscription, CacheError> {
        let (sender, queue) = mpsc::channel(WATCHER_QUEUE);
        let mut state = self.state.write();
        if is_client {
            if self.is_stale() {
                return Err(CacheError::Stale);
            }
            state.check_readable(&self.prefix, &filter)?;
        }
        let (objects, missed) = match start {
            Start::Snapshot => (
                state.objects.snapshot(&filter, &KeyRange::new(&filter, "")),
                Vec::new(),
            ),
            Start::After(revision) => (Snapshot::default(), state.events_after(revision, &filter)?),
        };
        state
            .watchers
            .add(Watcher::new(filter.clone(), sender, is_client));
        let revision = state.revision;
        drop(state);

        let existing = objects.iter().filter(|entry| filter.matches(entry));
        let existing = existing.map(|entry| (Change::Added, Arc::new(Event::initial(Arc::clone(entry)))));
        let missed = missed
            .into_iter()
            .filter_map(|event| Some((event.change_for(&filter)?, event)));
        Ok(Subscription {
            initial: existing.chain(missed).collect(),
            revision,
            queue,
        })
    }

    /// Waits until the cache has completed its initial list.
    pub(crate) async fn ready(&self, within: Duration) -> Result<(), CacheError> {
        self.wait_until(1, within).await.map_err(|_| CacheError::NotReady)
    }

    /// Waits until the cache has reached the revision `wanted`.
    pub(crate) async fn wait_until(&self, wanted: i64, within: Duration) -> Result<(), CacheError> {
        let deadline = Instant::now() + within;
        let mut revision = self.revision.subscribe();
        let mut backoff = FIRST_PROGRESS_BACKOFF;
        loop {
            let current = *revision.borrow_and_update();
            if current >= wanted {
                return Ok(());
            }
            // A CRD has changed. The client's next request gets the new cache.
            if self.is_closed() {
                return Err(CacheError::NotReady);
            }
            if Instant::now() >= deadline {
                return Err(CacheError::Behind { wanted, current });
            }
            self.progress_wanted.notify_one();
            let retry_at = deadline.min(Instant::now() + PROGRESS_INTERVAL);
            // `changed` and `wait_for` can't fail, because the cache owns the sender.
            let has_responded = timeout_at(retry_at, revision.changed()).await.is_ok();
            if has_responded && self.revision() == current {
                // The store member is behind, or the revision doesn't exist yet. Asking again at once would be
                // a busy loop. The first pause is short, because a follower usually lags by one round trip.
                let retry_at = retry_at.min(Instant::now() + backoff);
                let _ = timeout_at(retry_at, revision.wait_for(|reached| *reached != current)).await;
                backoff = PROGRESS_INTERVAL.min(backoff * 2);
            }
        }
    }

    /// Replaces the contents with a new list. The history is cleared and all watches end, so
    /// their clients list again.
    pub(super) fn fill(&self, objects: Objects, unreadable: BTreeMap<String, Defect>, revision: i64) {
        let mut accounts = Accounts::default();
        let all = Filter::default();
        for entry in objects.snapshot(&all, &KeyRange::new(&all, "")).iter() {
            accounts.change(account_of(&self.prefix, &entry.key), Cost::default(), entry.cost);
        }
        let mut filled = State {
            tally: Tally::new(&self.accounting.ledger, &self.prefix, accounts),
            history: History::new(&self.accounting.room),
            abandoned: self.read(|state| state.abandoned.max(state.revision)),
            objects,
            unreadable,
            revision,
            ..State::default()
        };
        filled.history.begin_after(revision);
        // The former contents are freed after the lock has been released.
        let mut former = std::mem::replace(&mut *self.state.write(), filled);
        // The watches end before the revision is published. Otherwise one could send a bookmark with that
        // revision, and its client would resume after changes that it has never received.
        drop(std::mem::take(&mut former.watchers));
        drop(std::mem::take(&mut former.tally));
        self.revision.send_replace(revision);
    }

    /// Applies changes in order and queues their events for the watchers.
    pub(super) fn apply(&self, changes: Vec<(String, i64, Update)>, revision: i64) {
        let mut state = self.state.write();
        let now = Instant::now();
        for (key, changed_at, update) in changes {
            let current = match update {
                Update::Put(entry) => Some(entry),
                Update::Delete => None,
                Update::Unreadable(defect) => {
                    state.watchers.retain(|watcher| !watcher.filter.could_match(&key));
                    state.unreadable.insert(key, defect);
                    continue;
                }
            };
            if state.unreadable.remove(&key).is_some() {
                // The key's previous value was unreadable, so the event history has a gap.
                // Clients that watch from an older revision must list again.
                state.history.begin_after(changed_at);
            }
            let previous = match &current {
                Some(entry) => state.objects.insert(Arc::clone(entry)),
                None => state.objects.remove(&key),
            };
            if current.is_none() && previous.is_none() {
                continue;
            }
            let [old, new] = [&previous, &current]
                .map(|entry| entry.as_ref().map_or_else(Cost::default, |entry| entry.cost));
            state.tally.change(account_of(&self.prefix, &key), old, new);
            let event = Arc::new(Event::new(changed_at, current, previous));
            state.watchers.send(&event);
            state.history.push(now, event);
        }
        state.history.trim(now);
        state.revision = state.revision.max(revision);
        let revision = state.revision;
        drop(state);
        // The revision is published last, so that a reader who sees it finds all its events in the queues.
        // An unchanged revision is published too: it tells `wait_until` that the store has responded.
        self.revision.send_replace(revision);
    }

    pub(super) fn progress(&self, revision: i64) {
        self.apply(Vec::new(), revision);
    }

    /// Whether the store watch has stopped working, so that the cache may be arbitrarily far behind.
    pub(crate) fn is_stale(&self) -> bool {
        *self.is_stale.borrow()
    }

    /// Waits until the cache isn't stale.
    pub(super) async fn recovered(&self) {
        // `wait_for` can't fail, because the cache owns the sender.
        let _ = self.is_stale.subscribe().wait_for(|is_stale| !is_stale).await;
    }

    pub(super) fn set_stale(&self, is_stale: bool) {
        let mut state = self.state.write();
        self.is_stale.send_replace(is_stale);
        state.watchers.retain(|watcher| !(is_stale && watcher.is_client));
    }

    /// Ends all watches and leaves the ledger, when the cache stops.
    pub(super) fn close(&self) {
        let mut state = self.state.write();
        (state.watchers, state.tally) = Default::default();
        state.is_closed = true;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.read(|state| state.is_closed)
    }

    fn read<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        look(&self.state.read())
    }
}

impl State {
    fn check_readable(&self, prefix: &str, filter: &Filter) -> Result<(), Unreadable> {
        match self.unreadable.iter().find(|(key, _)| filter.could_match(key)) {
            Some((key, defect)) => Err(defect.at(format!("{prefix}{key}"))),
            None => Ok(()),
        }
    }

    fn too_old(&self, wanted: i64) -> CacheError {
        let oldest = self.history.complete_after();
        CacheError::TooOld { wanted, oldest }
    }

    /// Returns the events after `revision` that may concern `filter`.
    fn events_after(&self, revision: i64, filter: &Filter) -> Result<Vec<Arc<Event>>, CacheError> {
        // The client has seen changes that a restore has undone, so it must list again.
        if revision > self.revision && revision <= self.abandoned {
            return Err(self.too_old(revision));
        }
        // The watch of one object needs no history if that object hasn't changed.
        let only = filter.key().and_then(|key| self.objects.get(&key));
        if revision >= self.history.seen_after() && only.is_some_and(|entry| entry.revision <= revision) {
            return Ok(Vec::new());
        }
        if !self.history.covers(revision, filter) {
            return Err(self.too_old(revision));
        }
        Ok(self.history.after(revision, filter).cloned().collect())
    }
}

/// Iterates over the objects in key order, with the states in `before` replacing the present ones.
fn reverted<'a>(
    present: &'a Snapshot,
    before: &'a BTreeMap<&str, Option<&'a Arc<Entry>>>,
) -> impl Iterator<Item = &'a Arc<Entry>> {
    let mut present = present.iter().peekable();
    let mut past = before.iter().peekable();
    std::iter::from_fn(move || {
        let order = match (present.peek(), past.peek()) {
            (None, None) => return None,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(entry), Some((key, _))) => entry.key.as_str().cmp(key),
        };
        if order.is_le() {
            let entry = present.next();
            if order.is_lt() {
                return Some(entry);
            }
        }
        past.next().map(|(_, entry)| *entry)
    })
    .flatten()
}

#[cfg(test)]
mod tests;
