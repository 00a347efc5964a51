//! The informer's cache, sorted by key. It has one writer and any number of readers.

use super::changes::Changes;
use super::index::Index;
use super::kind::{Object, typed, typed_ref, unconverted};
use super::slots::Expand;
use super::table::{ObjectKey, Table, key_of};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

/// The key of an object in a [`Store`].
pub fn object_key<K: kube::Resource>(object: &K) -> ObjectKey {
    key_of(object.meta())
}

/// A read-only handle on an informer's objects. Cheap to clone.
pub struct Store<K> {
    pub(super) table: Arc<Table>,
    kind: PhantomData<fn() -> K>,
}

/// The only handle that can change a [`Store`]. An informer owns one; other sources of objects
/// create their own.
pub struct Writer<K> {
    store: Store<K>,
}

impl<K> Clone for Store<K> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.table))
    }
}

impl<K: Send + Sync + 'static> Store<K> {
    pub fn get(&self, key: &str) -> Option<Arc<K>> {
        self.table.get(key).map(typed)
    }

    /// All objects, in the order of their keys.
    pub fn list(&self) -> Vec<Arc<K>> {
        let found = self.table.range(Unbounded, Unbounded);
        found.into_iter().map(typed).collect()
    }

    pub fn list_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        // '0' follows '/' in ASCII, so this range holds exactly the keys that start with `namespace/`.
        let from = format!("{namespace}/");
        let to = format!("{namespace}0");
        let found = self.table.range(Included(from.as_str()), Excluded(to.as_str()));
        found.into_iter().map(typed).collect()
    }

    /// Reads a namespace in portions of `size` objects, and leaves compact objects compact.
    /// The store may change between two portions.
    pub fn peek_namespace(
        &self,
        namespace: &str,
        size: usize,
    ) -> impl Iterator<Item = Vec<Arc<K>>> + Send + use<K> {
        let table = Arc::clone(&self.table);
        let mut after = format!("{namespace}/");
        let to = format!("{namespace}0");
        std::iter::from_fn(move || {
            table.read(|objects| {
                let rest = objects.range::<str, _>((Excluded(after.as_str()), Excluded(to.as_str())));
                let portion: Vec<_> = rest.take(size).collect();
                after = portion.last()?.0.to_string();
                let found = portion.iter().map(|(_, entry)| entry.slot.peek());
                Some(found.map(typed).collect::<Vec<Arc<K>>>())
            })
        })
    }

    /// Keeps only about `limit` recent objects whole. For each of the others, the store keeps what `compact`
    /// returns: a function that restores an equal object when it is read. An object stays whole if `compact`
    /// returns `None`. Neither function may use the store. Only the first call has an effect.
    pub fn compact_beyond<E>(&self, limit: usize, compact: impl Fn(&K) -> Option<E> + Send + Sync + 'static)
    where
        E: Fn() -> K + Send + 'static,
    {
        let erased = move |object: &Object| -> Option<Expand> {
            let expand = compact(typed_ref::<K>(object))?;
            Some(Box::new(move || -> Object { Arc::new(expand()) }))
        };
        self.table.compact_beyond(limit, Box::new(erased));
    }

    /// The index with this name. The first call for a name creates it, and later calls ignore `values`.
    pub fn index(
        &self,
        name: &'static str,
        values: impl Fn(&K) -> Vec<String> + Send + Sync + 'static,
    ) -> Index<K> {
        let entries = self
            .table
            .index(name, Box::new(move |object| values(typed_ref(object))));
        Index::new(self.clone(), entries)
    }
}

impl<K> Store<K> {
    pub(super) fn new(table: Arc<Table>) -> Self {
        Self {
            table,
            kind: PhantomData,
        }
    }

    /// All keys, in order.
    pub fn keys(&self) -> Vec<ObjectKey> {
        self.table
            .read(|objects| objects.keys().map(|key| String::from(&**key)).collect())
    }

    pub fn len(&self) -> usize {
        self.table.read(BTreeMap::len)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the stored object could be decoded only in part.
    /// This needs no lookup unless the store has had such an object.
    pub fn is_unreadable(&self, key: &str) -> bool {
        self.table.is_unreadable(key)
    }

    pub fn is_synced(&self) -> bool {
        self.table.is_synced()
    }

    /// Waits for the first complete list.
    pub async fn synced(&self) {
        self.table.synced().await;
    }

    /// Returns all current objects and then every change; see [`Changes`].
    pub fn subscribe(&self) -> Changes<K> {
        Changes::new(self.clone(), self.table.subscribe())
    }
}

impl<K> Default for Writer<K> {
    /// Creates an empty store, which isn't synced until the first [`Writer::replace`].
    fn default() -> Self {
        let store = Store::new(Table::new());
        Self { store }
    }
}

impl<K: kube::Resource + Send + Sync + 'static> Writer<K> {
    /// Adds or replaces one object.
    pub fn apply(&self, object: K) {
        self.store.table.put(unconverted(object));
    }

    /// Removes one object.
    pub fn delete(&self, object: &K) {
        self.store.table.remove(&object_key(object));
    }

    /// Replaces the contents with `listed` and marks the store as synced.
    pub fn replace(&self, listed: Vec<K>) {
        let mut listing = self.store.table.begin_list();
        for object in listed {
            listing.add(unconverted(object));
        }
        listing.finish();
    }
}

impl<K> Writer<K> {
    /// The read-only handle.
    pub fn store(&self) -> &Store<K> {
        &self.store
    }
}

impl<K> std::fmt::Debug for Store<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store({} objects)", self.len())
    }
}
