//! Maps changes of objects to keys that must be processed.

use super::cache::Cache;
use super::intake::Intake;
use super::{Selectors, Urgency};
use crate::object::{Key, MetaView, Object};
use crate::selecting::Selecting;
use kubeclient::{Change, Queue};
use std::sync::Arc;
use support::panics;

type Map<K> = Box<dyn Fn(&Change<K>) -> Vec<(Key, Urgency)> + Send + Sync>;

/// Collects the watches of a controller.
pub struct Watches<'a> {
    intake: &'a Arc<Intake>,
}

impl<'a> Watches<'a> {
    pub(super) fn new(intake: &'a Arc<Intake>) -> Self {
        Self { intake }
    }

    /// Enqueues an object's key whenever the object changes.
    pub fn objects<K: Object>(&mut self, cache: &Cache<K>) {
        self.objects_paced(cache, |_| Urgency::Now);
    }

    /// Like [`Watches::objects`], as urgently as `urgency` says.
    pub fn objects_paced<K: Object>(&mut self, cache: &Cache<K>, urgency: fn(&Change<K>) -> Urgency) {
        self.paced(cache, urgency, |change| {
            let object = change.new.as_deref().or(change.old.as_deref());
            object
                .map(|object| Key::from_meta(object.meta()))
                .into_iter()
                .collect::<Vec<_>>()
        });
    }

    /// Enqueues the key of an object that was added or updated, if `wanted` is true for its new state.
    pub fn objects_where<K: Object>(&mut self, cache: &Cache<K>, wanted: fn(&K) -> bool) {
        self.on(cache, move |change| {
            let object = change.new.as_deref().filter(|object| wanted(object));
            object
                .map(|object| Key::from_meta(object.meta()))
                .into_iter()
                .collect::<Vec<_>>()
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

    /// When a child object changes, enqueues its previous and its current owner.
    /// If the child has no owner, enqueues those `owners` that select it and for which `adopts` is true.
    pub fn children<C: Object, O: Selecting>(
        &mut self,
        cache: &Cache<C>,
        owners: &Cache<O>,
        adopts: fn(&O, &C) -> bool,
    ) {
        self.children_paced(cache, owners, |_| Urgency::Now, adopts);
    }

    /// Like [`Watches::children`], as urgently as `urgency` says.
    pub fn children_paced<C: Object, O: Selecting>(
        &mut self,
        cache: &Cache<C>,
        owners: &Cache<O>,
        urgency: fn(&Change<C>) -> Urgency,
        adopts: fn(&O, &C) -> bool,
    ) {
        let owners = Selectors::new(owners);
        self.paced(cache, urgency, move |change| {
            let mut keys = Vec::new();
            for child in [&change.old, &change.new].into_iter().flatten() {
                let meta = child.meta();
                match meta.controller() {
                    Some(owner) if owner.kind == O::kind(&()) => {
                        keys.push(Key::new(meta.namespace(), &owner.name));
                    }
                    Some(_) => {}
                    None => {
                        let candidates = owners.candidates(meta);
                        let adopters = candidates.iter().filter(|owner| adopts(owner, child));
                        keys.extend(adopters.map(|owner| Key::from_meta(owner.meta())));
                    }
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
        self.paced(cache, |_| Urgency::Now, map);
    }

    /// Like [`Watches::on`], as urgently as `urgency` says.
    pub fn paced<K: Object>(
        &mut self,
        cache: &Cache<K>,
        urgency: fn(&Change<K>) -> Urgency,
        map: impl Fn(&Change<K>) -> Vec<Key> + Send + Sync + 'static,
    ) {
        self.paced_by_key(cache, move |change| match urgency(change) {
            Urgency::Never => Vec::new(),
            urgency => with_urgency(map(change), urgency),
        });
    }

    /// Like [`Watches::on`], with an urgency for each key.
    pub fn paced_by_key<K: Object>(
        &mut self,
        cache: &Cache<K>,
        map: impl Fn(&Change<K>) -> Vec<(Key, Urgency)> + Send + Sync + 'static,
    ) {
        self.register(cache, Box::new(map));
    }

    /// `map` is boxed so that this is compiled once for each kind, not for each watch.
    fn register<K: Object>(&mut self, cache: &Cache<K>, map: Map<K>) {
        let intake = Arc::clone(self.intake);
        cache.handle(move |change, origin| {
            let handled = panics::contain("event handler", || {
                for (key, urgency) in map(change) {
                    if urgency != Urgency::Never {
                        intake.add(key, urgency, origin);
                    }
                }
            });
            if let Err(error) = handled {
                log_panic(&K::kind(&()), &change.key, error);
            }
        });
    }

    /// The queue itself, for controllers with their own watches.
    /// They must implement `Controller::is_obsolete`.
    pub fn queue(&self) -> Queue<Key> {
        self.intake.queue.clone()
    }

    /// Enqueues a key once at startup, for example for a periodic plan that then requeues itself.
    pub fn once(&mut self, key: Key) {
        self.intake.queue.add(key);
    }
}

fn with_urgency(keys: Vec<Key>, urgency: Urgency) -> Vec<(Key, Urgency)> {
    keys.into_iter().map(|key| (key, urgency)).collect()
}

fn log_panic(kind: &str, key: &str, error: panics::Panicked) {
    tracing::error!(%kind, key, %error, "failed to handle a watch event");
}
