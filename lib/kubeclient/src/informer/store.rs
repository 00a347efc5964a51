//! The informer's cache, sorted by key. It has one writer and any number of readers.

use super::changes::{Changes, Pending};
use super::index::{Entries, Index};
use crate::adapter::is_unreadable;
use kube::core::ObjectMeta;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// How many objects of the first list are stored in one step.
const BATCH: usize = 1024;

/// `namespace/name`, or `name` alone for a resource without namespaces.
pub type ObjectKey = String;

/// The key of an object in a [`Store`].
pub fn object_key<K: kube::Resource>(object: &K) -> ObjectKey {
    let meta = object.meta();
    let name = meta.name.as_deref().unwrap_or_default();
    match meta.namespace.as_deref() {
        Some(namespace) if !namespace.is_empty() => format!("{namespace}/{name}"),
        _ => name.to_owned(),
    }
}

/// A read-only handle on an informer's objects. Cheap to clone.
pub struct Store<K>(Arc<Shared<K>>);

/// The only handle that can change a [`Store`]. An informer owns one; other sources of objects create their own.
pub struct Writer<K> {
    store: Store<K>,
}

struct Shared<K> {
    objects: RwLock<BTreeMap<ObjectKey, Entry<K>>>,
    indexes: Mutex<BTreeMap<&'static str, Arc<Entries<K>>>>,
    subscribers: Mutex<Vec<Weak<Pending<K>>>>,
    synced: watch::Sender<bool>,
    /// The number of lists that have begun.
    lists: AtomicU32,
}

pub(super) struct Entry<K> {
    object: Arc<K>,
    stamp: Stamp,
    /// The number of the last list that had begun when the object was received.
    list: u32,
}

impl<K> Entry<K> {
    fn new<R: kube::Resource>(
        mut received: R,
        convert: impl FnOnce(R) -> K,
        stamp: Stamp,
        list: u32,
    ) -> Self {
        received.meta_mut().managed_fields = None;
        let object = Arc::new(convert(received));
        Self { object, stamp, list }
    }

    pub(super) fn object(&self) -> Arc<K> {
        Arc::clone(&self.object)
    }
}

/// Identifies a version of an object, whatever a conversion keeps of its metadata.
#[derive(Clone, Copy)]
struct Stamp {
    /// A hash of the UID.
    uid: u64,
    /// A hash of the resource version.
    version: Option<NonZeroU64>,
    is_unreadable: bool,
}

impl Stamp {
    fn new(metadata: &ObjectMeta) -> Self {
        let hash = |text: &str| BuildHasherDefault::<DefaultHasher>::default().hash_one(text);
        let version = metadata.resource_version.as_deref();
        Self {
            uid: hash(metadata.uid.as_deref().unwrap_or_default()),
            version: version.map(hash).and_then(NonZeroU64::new),
            is_unreadable: is_unreadable(metadata),
        }
    }

    fn is_same_version(self, new: Self) -> bool {
        self.version.is_some() && self.version == new.version && self.uid == new.uid
    }

    /// Whether to keep this version because `new` is unreadable. An outdated but complete object is safer than a
    /// partial one.
    fn is_last_readable(self, new: Self) -> bool {
        new.is_unreadable && !self.is_unreadable && self.uid == new.uid
    }
}

impl<K> Clone for Store<K> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K> Store<K> {
    pub fn get(&self, key: &str) -> Option<Arc<K>> {
        self.read(|objects| objects.get(key).map(Entry::object))
    }

    /// All objects, in the order of their keys.
    pub fn list(&self) -> Vec<Arc<K>> {
        self.read(|objects| objects.values().map(Entry::object).collect())
    }

    pub fn list_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        // '0' follows '/' in ASCII, so this range holds exactly the keys that start with `namespace/`.
        let (from, to) = (format!("{namespace}/"), format!("{namespace}0"));
        self.read(|objects| objects.range(from..to).map(|(_, entry)| entry.object()).collect())
    }

    /// The index with this name. The first call for a name creates it, and later calls ignore `values`.
    pub fn index(
        &self,
        name: &'static str,
        values: impl Fn(&K) -> Vec<String> + Send + Sync + 'static,
    ) -> Index<K> {
        let objects = self.0.objects.read();
        let mut indexes = self.0.indexes.lock();
        let entries = indexes.entry(name).or_insert_with(|| {
            let entries = Entries::new(Box::new(values));
            for (key, entry) in objects.iter() {
                entries.update(key, None, Some(&*entry.object));
            }
            Arc::new(entries)
        });
        Index::new(self.clone(), Arc::clone(entries))
    }

    pub fn len(&self) -> usize {
        self.read(BTreeMap::len)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn is_synced(&self) -> bool {
        *self.0.synced.borrow()
    }

    /// Waits for the first complete list.
    pub async fn synced(&self) {
        let mut synced = self.0.synced.subscribe();
        // The sender lives in `self`, so waiting can't fail.
        let _ = synced.wait_for(|synced| *synced).await;
    }

    /// Returns all current objects and then every change; see [`Changes`].
    pub fn subscribe(&self) -> Changes<K> {
        // Writers notify while they hold the write lock, so no change falls between this snapshot and the registration.
        let objects = self.0.objects.read();
        let pending = Arc::new(Pending::new(objects.keys().cloned()));
        let mut subscribers = self.0.subscribers.lock();
        subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        subscribers.push(Arc::downgrade(&pending));
        Changes::new(self.clone(), pending)
    }

    pub(super) fn read<T>(&self, look: impl FnOnce(&BTreeMap<ObjectKey, Entry<K>>) -> T) -> T {
        look(&self.0.objects.read())
    }

    /// Stores entries, and removes the keys that have none, in one step.
    fn change(&self, changes: impl IntoIterator<Item = (ObjectKey, Option<Entry<K>>)>) {
        let mut objects = self.0.objects.write();
        for (key, entry) in changes {
            let new = entry.as_ref().map(Entry::object);
            let old = match entry {
                Some(entry) => objects.insert(key.clone(), entry),
                None => objects.remove(&key),
            };
            if old.is_some() || new.is_some() {
                self.notify(&key, old.as_ref().map(|old| &old.object), new.as_deref());
            }
        }
    }

    /// Passes a change to the indexes and the subscribers. The caller holds the write lock.
    fn notify(&self, key: &str, old: Option<&Arc<K>>, new: Option<&K>) {
        for index in self.0.indexes.lock().values() {
            index.update(key, old.map(Arc::as_ref), new);
        }
        let subscribers = self.0.subscribers.lock();
        for subscriber in subscribers.iter().filter_map(Weak::upgrade) {
            subscriber.changed(key, old, new.is_none());
        }
    }
}

impl<K> Default for Writer<K> {
    /// Creates an empty store, which isn't synced until the first [`Writer::replace`].
    fn default() -> Self {
        let store = Store(Arc::new(Shared {
            objects: RwLock::new(BTreeMap::new()),
            indexes: Mutex::default(),
            subscribers: Mutex::new(Vec::new()),
            synced: watch::Sender::new(false),
            lists: AtomicU32::new(0),
        }));
        Self { store }
    }
}

impl<K: kube::Resource> Writer<K> {
    /// Adds or replaces one object.
    pub fn apply(&self, object: K) {
        self.put(object, |object| object);
    }

    /// Removes one object.
    pub fn delete(&self, object: &K) {
        self.remove(&object_key(object));
    }

    /// Replaces the contents with `listed` and marks the store as synced.
    pub fn replace(&self, listed: Vec<K>) {
        let mut listing = self.begin_list();
        for object in listed {
            listing.add(object, |object| object);
        }
        listing.finish();
    }
}

impl<K> Writer<K> {
    /// The read-only handle.
    pub fn store(&self) -> &Store<K> {
        &self.store
    }

    /// Converts and stores one object. No lock is held during the conversion.
    pub(super) fn put<R: kube::Resource>(&self, received: R, convert: impl FnOnce(R) -> K) {
        let (key, stamp) = (object_key(&received), Stamp::new(received.meta()));
        let old = self.store.read(|objects| objects.get(&key).map(|old| old.stamp));
        if !old.is_some_and(|old| old.is_last_readable(stamp)) {
            let entry = Entry::new(
                received,
                convert,
                stamp,
                self.store.0.lists.load(Ordering::Relaxed),
            );
            self.store.change([(key, Some(entry))]);
        }
    }

    pub(super) fn remove(&self, key: &str) {
        self.store.change([(key.to_owned(), None)]);
    }

    pub(super) fn begin_list(&self) -> Listing<'_, K> {
        Listing {
            store: &self.store,
            number: self.store.0.lists.fetch_add(1, Ordering::Relaxed).wrapping_add(1),
            changes: Vec::new(),
        }
    }
}

/// A list that is arriving. The first list is stored in batches. A later list collects only the objects that have
/// changed, and stores them together, so that readers of a synced store never see a mixture of two revisions.
pub(super) struct Listing<'a, K> {
    store: &'a Store<K>,
    number: u32,
    changes: Vec<(ObjectKey, Option<Entry<K>>)>,
}

impl<K> Listing<'_, K> {
    pub(super) fn add<R: kube::Resource>(&mut self, received: R, convert: impl FnOnce(R) -> K) {
        let (key, stamp) = (object_key(&received), Stamp::new(received.meta()));
        if let Some(old) = self.store.0.objects.write().get_mut(&key) {
            old.list = self.number;
            if old.stamp.is_same_version(stamp) || old.stamp.is_last_readable(stamp) {
                return;
            }
        }
        self.changes
            .push((key, Some(Entry::new(received, convert, stamp, self.number))));
        if self.changes.len() >= BATCH && !self.store.is_synced() {
            self.store.change(self.changes.drain(..));
        }
    }

    /// Removes the objects that the list didn't contain, and marks the store as synced.
    pub(super) fn finish(mut self) {
        self.store.read(|objects| {
            let gone = objects.iter().filter(|(_, entry)| entry.list != self.number);
            self.changes.extend(gone.map(|(key, _)| (key.clone(), None)));
        });
        self.store.change(self.changes);
        self.store.0.synced.send_replace(true);
    }
}

impl<K> std::fmt::Debug for Store<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store({} objects)", self.len())
    }
}
