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
        self.on(cache, |change| {
            let object = change.new.as_ref().or(change.old.as_ref());
            object.map(|object| Key::of(object.meta())).into_iter().collect()
        });
    }

    /// Enqueues a changed child's previous and current owner of kind `owner_kind`. For an orphan, enqueues
    /// the keys that `adopters` returns.
    pub fn children<C: Object>(
        &mut self,
        cache: &Cache<C>,
        owner_kind: &'static str,
        adopters: impl Fn(&C) -> Vec<Key> + Send + Sync + 'static,
    ) {
        self.on(cache, move |change| {
            let mut keys = Vec::new();
            for child in [&change.old, &change.new].into_iter().flatten() {
                let meta = child.meta();
                match meta.controller() {
                    Some(owner) if owner.kind == owner_kind => {
                        keys.push(Key::new(meta.namespace(), &owner.name));
                    }
                    Some(_) => {}
                    None => keys.extend(adopters(child)),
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
