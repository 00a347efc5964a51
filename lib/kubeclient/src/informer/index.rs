//! Secondary indexes of a [`Store`], so that a lookup costs as much as its result.

use super::kind::{Object, typed};
use super::slots::Slot;
use super::store::Store;
use parking_lot::RwLock;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Finds the objects of a [`Store`] by a value that is derived from each, such as its owner or its node.
/// It changes together with the store. Cheap to clone; see [`Store::index`].
pub struct Index<K> {
    store: Store<K>,
    entries: Arc<Entries>,
}

impl<K> Clone for Index<K> {
    fn clone(&self) -> Self {
        Self::new(self.store.clone(), Arc::clone(&self.entries))
    }
}

impl<K> Index<K> {
    pub(super) fn new(store: Store<K>, entries: Arc<Entries>) -> Self {
        Self { store, entries }
    }

    /// The objects that have this value, in the order of their keys.
    pub fn get(&self, value: &str) -> Vec<Arc<K>>
    where
        K: Send + Sync + 'static,
    {
        let table = &self.store.table;
        // The table's lock keeps the index and the slots at one revision.
        let found = table.read(|_| {
            let keys = self.entries.keys.read();
            let mut slots = keys.get(value).into_iter().flat_map(BTreeMap::values);
            table.compactor.read_all(&mut slots)
        });
        found.into_iter().map(typed).collect()
    }

    /// Like [`Index::get`], but leaves compact objects compact, so that a scan displaces no recent ones.
    pub fn peek(&self, value: &str) -> Vec<Arc<K>>
    where
        K: Send + Sync + 'static,
    {
        self.store.table.read(|_| {
            let keys = self.entries.keys.read();
            let slots = keys.get(value).into_iter().flat_map(BTreeMap::values);
            slots.map(|slot| slot.peek()).map(typed).collect()
        })
    }

    /// How many objects have this value.
    pub fn count(&self, value: &str) -> usize {
        self.entries.keys.read().get(value).map_or(0, BTreeMap::len)
    }

    /// All values that some object has, in order.
    pub fn values(&self) -> Vec<String> {
        let mut values: Vec<String> = self.entries.keys.read().keys().cloned().collect();
        values.sort_unstable();
        values
    }
}

pub(super) type Values = Box<dyn Fn(&Object) -> Vec<String> + Send + Sync>;

type Slots = BTreeMap<Arc<str>, Arc<Slot>>;

/// The contents of an index. They are only changed under the store's write lock.
pub(super) struct Entries {
    values: Values,
    keys: RwLock<HashMap<String, Slots>>,
}

impl Entries {
    pub(super) fn new(values: Values) -> Self {
        Self {
            values,
            keys: RwLock::default(),
        }
    }

    pub(super) fn update(
        &self,
        key: &Arc<str>,
        slot: &Arc<Slot>,
        old: Option<&Object>,
        new: Option<&Object>,
    ) {
        let [before, after] = [old, new].map(|object| object.map(&self.values).unwrap_or_default());
        if before == after {
            return;
        }
        let mut keys = self.keys.write();
        for value in before {
            if let Some(with_value) = keys.get_mut(&value) {
                with_value.remove(key);
                if with_value.is_empty() {
                    keys.remove(&value);
                }
            }
        }
        for value in after {
            keys.entry(value)
                .or_default()
                .insert(Arc::clone(key), Arc::clone(slot));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Writer;
    use k8s_openapi::api::core::v1::ConfigMap;

    fn map(name: &str, finalizers: &[&str]) -> ConfigMap {
        let mut map = ConfigMap::default();
        map.metadata.name = Some(name.to_owned());
        map.metadata.finalizers = Some(finalizers.iter().map(|&text| text.to_owned()).collect());
        map
    }

    #[test]
    fn an_index_follows_every_kind_of_change() {
        let writer = Writer::default();
        writer.apply(map("early", &["x"]));
        let finalizers = |map: &ConfigMap| map.metadata.finalizers.clone().unwrap_or_default();
        let index = writer.store().index("finalizer", finalizers);
        let names = |value| -> Vec<String> {
            let found = index.get(value).into_iter();
            found.filter_map(|map| map.metadata.name.clone()).collect()
        };
        writer.apply(map("both", &["x", "y"]));
        assert_eq!(names("x"), ["both", "early"]);

        writer.apply(map("both", &["y", "z"]));
        writer.delete(&map("early", &[]));
        assert_eq!(index.values(), ["y", "z"]);

        writer.replace(vec![map("listed", &["y"])]);
        assert_eq!(names("y"), ["listed"]);
        assert_eq!(index.count("z"), 0);
    }
}
