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

    /// Passes a change to the indexes and the subscribers. The caller holds the write lock.
    fn notify(&self, key: &str, old: Option<&Arc<K>>, new: Option<&K>) {
        for index in self.0.indexes.lock().values() {
            index.update(key, old.map(Arc::as_ref), new);
        }
        let subscribers = self.0.subscribers.lock();
        for subscriber in subscribers.iter().filter_map(Weak::upgrade) {
            subscriber.changed(key, old);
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
        self.put(object, Origin::Watch, &|object| object);
    }

    /// Removes one object.
    pub fn delete(&self, object: &K) {
        self.remove(&object_key(object));
    }

    /// Replaces the contents with `listed` and marks the store as synced.
    pub fn replace(&self, listed: Vec<K>) {
        self.begin_list();
        for object in listed {
            self.put(object, Origin::List, &|object| object);
        }
        self.end_list();
    }
}

/// Where an object came from. A list repeats objects that haven't changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    List,
    Watch,
}

impl<K> Writer<K> {
    /// The read-only handle.
    pub fn store(&self) -> &Store<K> {
        &self.store
    }

    /// Converts and stores one object, unless the stored version is to be kept. No lock is held during the conversion.
    pub(super) fn put<R: kube::Resource>(&self, mut received: R, origin: Origin, convert: &impl Fn(R) -> K) {
        let (key, stamp) = (object_key(&received), Stamp::new(received.meta()));
        let list = self.store.0.lists.load(Ordering::Relaxed);
        if let Some(old) = self.store.0.objects.write().get_mut(&key)
            && (old.stamp.is_last_readable(stamp)
                || (origin == Origin::List && old.stamp.is_same_version(stamp)))
        {
            old.list = list;
            return;
        }
        received.meta_mut().managed_fields = None;
        let new = Arc::new(convert(received));
        let object = Arc::clone(&new);
        let mut objects = self.store.0.objects.write();
        let old = objects.insert(key.clone(), Entry { object, stamp, list });
        self.store
            .notify(&key, old.as_ref().map(|old| &old.object), Some(&new));
        drop(objects);
    }

    pub(super) fn remove(&self, key: &str) {
        let mut objects = self.store.0.objects.write();
        if let Some(old) = objects.remove(key) {
            self.store.notify(key, Some(&old.object), None);
        }
    }

    /// Begins a list. Its objects are stored as they arrive.
    pub(super) fn begin_list(&self) {
        self.store.0.lists.fetch_add(1, Ordering::Relaxed);
    }

    /// Removes the objects that the list didn't contain, and marks the store as synced.
    pub(super) fn end_list(&self) {
        let list = self.store.0.lists.load(Ordering::Relaxed);
        let gone: Vec<ObjectKey> = self.store.read(|objects| {
            let gone = objects.iter().filter(|(_, entry)| entry.list != list);
            gone.map(|(key, _)| key.clone()).collect()
        });
        for key in gone {
            self.remove(&key);
        }
        self.store.0.synced.send_replace(true);
    }
}

impl<K> std::fmt::Debug for Store<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store({} objects)", self.len())
    }
}
