//! Maps changes of objects to keys that must be processed.

use super::cache::Cache;
use crate::object::{Key, MetaView, Object};
use kubeclient::{Change, Queue};
use support::panics;

/// Collects the watches of a controller.
pub struct Watches<'a> {
    queue: &'a Queue<Key>,
}

impl<'a> Watches<'a> {
    pub(crate) fn new(queue: &'a Queue<Key>) -> Self {
        Self { queue }
    }

    /// Enqueues an object's key whenever the object changes.
    pub fn objects<K: Object>(&mut self, cache: &Cache<K>) {
        self.related(cache, |object| Some(Key::of(object.meta())));
    }

    /// Enqueues the key of an object that was added or updated, if `wanted` is true for its new state.
    pub fn objects_where<K: Object>(&mut self, cache: &Cache<K>, wanted: fn(&K) -> bool) {
        self.on(cache, move |change| {
            let object = change.new.as_deref().filter(|object| wanted(object));
            Vec::from_iter(object.map(|object| Key::of(object.meta())))
        });
    }

    /// Enqueues the keys that `map` returns for the last known state of a changed or deleted object.
    pub fn related<K: Object, I: IntoIterator<Item = Key>>(
        &mut self,
        cache: &Cache<K>,
        map: impl Fn(&K) -> I + Send + Sync + 'static,
    ) {
        self.on(cache, move |change| {
            let object = change.new.as_deref().or(change.old.as_deref());
            object.into_iter().flat_map(&map).collect()
        });
    }

    /// When a child object changes, enqueues its previous and its current owner. If the child has no owner, enqueues
    /// those `owners` in its namespace for which `adopts` is true.
    pub fn children<C: Object, O: Object>(
        &mut self,
        cache: &Cache<C>,
        owners: &Cache<O>,
        adopts: fn(&O, &C) -> bool,
    ) {
        let owners = owners.clone();
        self.on(cache, move |change| {
            let mut keys = Vec::new();
            for child in [&change.old, &change.new].into_iter().flatten() {
                let meta = child.meta();
                match meta.controller() {
                    Some(owner) if owner.kind == O::kind(&()) => {
                        keys.push(Key::new(meta.namespace(), &owner.name));
                    }
                    Some(_) => {}
                    None => keys.extend(owners.keys_in(meta.namespace(), |owner| adopts(owner, child))),
                }
            }
            keys.dedup();
            keys
        });
    }

    /// Enqueues the keys that `map` returns for each change.
    pub fn on<K: Object>(
        &mut self,
        cache: &Cache<K>,
        map: impl Fn(&Change<K>) -> Vec<Key> + Send + Sync + 'static,
    ) {
        let queue = self.queue.clone();
        cache.handle(
            move |change| match panics::contain("event handler", || map(change)) {
                Ok(keys) => keys.into_iter().for_each(|key| queue.add(key)),
                Err(error) => {
                    let (kind, key) = (K::kind(&()), &change.key);
                    tracing::error!(%kind, key, %error, "failed to handle a watch event");
                }
            },
        );
    }

    /// The queue itself, for controllers with their own watches.
    pub fn queue(&self) -> Queue<Key> {
        self.queue.clone()
    }

    /// Enqueues a key once at startup, for example for a periodic plan that then requeues itself.
    pub fn once(&mut self, key: Key) {
        self.queue.add(key);
    }
}
