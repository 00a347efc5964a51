//! The informer's cache, sorted by key. It has one writer and any number of readers.

use super::changes::{Changes, Pending};
use super::index::{Entries, Index};
use crate::adapter::is_unreadable;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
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
    objects: RwLock<BTreeMap<ObjectKey, Arc<K>>>,
    indexes: Mutex<BTreeMap<&'static str, Arc<Entries<K>>>>,
    subscribers: Mutex<Vec<Weak<Pending<K>>>>,
    synced: watch::Sender<bool>,
}

impl<K> Clone for Store<K> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K> Store<K> {
    pub fn get(&self, key: &str) -> Option<Arc<K>> {
        self.read(|objects| objects.get(key).cloned())
    }

    /// All objects, in the order of their keys.
    pub fn list(&self) -> Vec<Arc<K>> {
        self.read(|objects| objects.values().cloned().collect())
    }

    pub fn list_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        // '0' follows '/' in ASCII, so this range holds exactly the keys that start with `namespace/`.
        let (from, to) = (format!("{namespace}/"), format!("{namespace}0"));
        self.read(|objects| {
            objects
                .range(from..to)
                .map(|(_, object)| Arc::clone(object))
                .collect()
        })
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
            for (key, object) in objects.iter() {
                entries.update(key, None, Some(&**object));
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

    pub(super) fn read<T>(&self, look: impl FnOnce(&BTreeMap<ObjectKey, Arc<K>>) -> T) -> T {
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
        }));
        Self { store }
    }
}

impl<K: kube::Resource> Writer<K> {
    /// The read-only handle.
    pub fn store(&self) -> &Store<K> {
        &self.store
    }

    /// Adds or replaces one object.
    pub fn apply(&self, mut object: K) {
        object.meta_mut().managed_fields = None;
        let key = object_key(&object);
        let mut objects = self.store.0.objects.write();
        if objects
            .get(&key)
            .is_some_and(|old| is_last_readable(&**old, &object))
        {
            return;
        }
        let new = Arc::new(object);
        let old = objects.insert(key.clone(), Arc::clone(&new));
        self.store.notify(&key, old.as_ref(), Some(&new));
    }

    /// Removes one object.
    pub fn delete(&self, object: &K) {
        let key = object_key(object);
        let mut objects = self.store.0.objects.write();
        if let Some(old) = objects.remove(&key) {
            self.store.notify(&key, Some(&old), None);
        }
    }

    /// Replaces the contents with `listed` and marks the store as synced.
    pub fn replace(&self, listed: Vec<K>) {
        let mut objects = self.store.0.objects.write();
        let mut before = std::mem::take(&mut *objects);
        for mut object in listed {
            let key = object_key(&object);
            let old = before.remove(&key);
            match old {
                Some(old) if is_same_version(&*old, &object) || is_last_readable(&*old, &object) => {
                    objects.insert(key, old);
                }
                old => {
                    object.meta_mut().managed_fields = None;
                    self.store.notify(&key, old.as_ref(), Some(&object));
                    objects.insert(key, Arc::new(object));
                }
            }
        }
        for (key, old) in before {
            self.store.notify(&key, Some(&old), None);
        }
        drop(objects);
        self.store.0.synced.send_replace(true);
    }
}

/// Whether to keep `old` because `new` is unreadable. An outdated but complete object is safer than a partial one.
fn is_last_readable<K: kube::Resource>(old: &K, new: &K) -> bool {
    is_unreadable(new.meta()) && !is_unreadable(old.meta()) && old.meta().uid == new.meta().uid
}

fn is_same_version<K: kube::Resource>(left: &K, right: &K) -> bool {
    let (left, right) = (left.meta(), right.meta());
    left.resource_version.is_some()
        && left.resource_version == right.resource_version
        && left.uid == right.uid
}

impl<K> std::fmt::Debug for Store<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store({} objects)", self.len())
    }
}
