//! The informer cache of one kind. Callers can wait until the cache reflects a write.

use super::intake::Origin;
use crate::object::{Key, MetaView, Object};
use futures::future::BoxFuture;
use kubeclient::{Change, Degraded, Index, Informer, Store};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

type Handler<K> = Box<dyn Fn(&Change<K>, Origin) + Send + Sync>;

/// How many changes are passed to the handlers before other tasks get the thread. An informer stores up to
/// 128 changes in its turn. The handlers must keep up with that, or they miss states that plans have seen.
const CHANGES_PER_TURN: usize = 1024;

/// A typed, read-only view of an informer. Cheap to clone.
pub struct Cache<K>(Arc<Shared<K>>);

struct Shared<K> {
    store: Store<K>,
    /// Keeps the informer alive. `None` if a test fills the store.
    informer: Option<Informer<K>>,
    handlers: Mutex<Vec<Handler<K>>>,
    /// The highest resourceVersion that was passed to the handlers.
    seen: watch::Sender<u64>,
    /// Whether the objects of the first list were passed to the handlers.
    has_handled_list: watch::Sender<bool>,
}

impl<K> Clone for Cache<K> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K: Object> Cache<K> {
    pub(super) fn new(store: Store<K>, informer: Option<Informer<K>>) -> Self {
        Self(Arc::new(Shared {
            store,
            informer,
            handlers: Mutex::new(Vec::new()),
            seen: watch::Sender::new(0),
            has_handled_list: watch::Sender::new(false),
        }))
    }

    /// The informer's store, for a reader that subscribes to it and so sees no replays.
    pub fn store(&self) -> &Store<K> {
        &self.0.store
    }

    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        self.0.store.get(&key.to_string())
    }

    pub fn list(&self) -> Vec<Arc<K>> {
        self.0.store.list()
    }

    pub fn list_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        self.0.store.list_namespace(namespace)
    }

    /// See [`Store::index`].
    pub fn index(
        &self,
        name: &'static str,
        values: impl Fn(&K) -> Vec<String> + Send + Sync + 'static,
    ) -> Index<K> {
        self.0.store.index(name, values)
    }

    /// The keys of the objects for which `wanted` is true.
    pub fn keys_where(&self, wanted: impl Fn(&K) -> bool) -> Vec<Key> {
        keys(&self.list(), wanted)
    }

    /// Like [`Cache::keys_where`], in one namespace.
    pub fn keys_in(&self, namespace: &str, wanted: impl Fn(&K) -> bool) -> Vec<Key> {
        keys(&self.list_namespace(namespace), wanted)
    }

    pub(super) fn handle(&self, handler: impl Fn(&Change<K>, Origin) + Send + Sync + 'static) {
        self.0.handlers.lock().push(Box::new(handler));
    }

    fn call_handlers(&self, change: &Change<K>, is_listed: bool) {
        let origin = match &change.new {
            Some(object) if is_listed => Origin::List(version(object.meta().resource_version()).unwrap_or(0)),
            _ => Origin::Watch,
        };
        for handler in self.0.handlers.lock().iter() {
            handler(change, origin);
        }
    }

    fn dispatch(&self, change: &Change<K>, is_listed: bool) {
        self.call_handlers(change, is_listed);
        let version = |object: &Option<Arc<K>>| {
            object
                .as_ref()
                .and_then(|object| version(object.meta().resource_version()))
        };
        let newest = version(&change.new).max(version(&change.old)).unwrap_or(0);
        self.0.seen.send_if_modified(|seen| {
            let grew = newest > *seen;
            *seen = newest.max(*seen);
            // Also wake the waiting tasks when an object is deleted, because that change has no newer
            // resourceVersion.
            grew || change.new.is_none()
        });
    }
}

async fn take_turns(handled: usize) {
    if (handled + 1).is_multiple_of(CHANGES_PER_TURN) {
        tokio::task::yield_now().await;
    }
}

fn keys<K: Object>(objects: &[Arc<K>], wanted: impl Fn(&K) -> bool) -> Vec<Key> {
    let objects = objects.iter().filter(|object| wanted(object));
    objects.map(|object| Key::from_meta(object.meta())).collect()
}

/// Parses a resourceVersion. Since Kubernetes 1.35, versions of one resource can be compared as numbers.
pub(super) fn version(text: &str) -> Option<u64> {
    text.parse().ok()
}

/// The change that a write must cause in the cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expectation {
    /// The cache has the object at this resourceVersion or a later one.
    Version(u64),
    /// Like `Version`, but also met if the object is gone. A write that removes the last finalizer deletes
    /// the object, and no watch event carries that write's version.
    VersionOrGone(u64),
    /// The object with this uid is gone or terminating.
    Deletion(String),
}

/// A type-erased [`Cache`].
pub(super) trait AnyCache: Send + Sync {
    /// Passes every object and every later change to the handlers; never returns.
    fn run(&self) -> BoxFuture<'static, ()>;
    /// Waits until [`AnyCache::run`] has passed the first list to the handlers. No plan may be made earlier,
    /// because the handlers never learn of the deletion of an object that they haven't seen.
    fn synced(&self) -> BoxFuture<'static, ()>;
    /// Whether the store has the first list.
    fn is_synced(&self) -> bool;
    /// Waits until the cache shows everything that was written before this call.
    fn refreshed(&self) -> BoxFuture<'static, ()>;
    /// Waits until the cache meets the expectation.
    /// Returns whether someone else has deleted the written object since.
    fn wait_for(&self, key: Key, expectation: Expectation) -> BoxFuture<'static, bool>;
    /// Passes every object to the handlers again.
    fn replay(&self) -> BoxFuture<'static, ()>;
    /// See [`Informer::stand_by`].
    fn stand_by(&self);
    fn degraded(&self) -> Option<Degraded>;
    fn is_unreadable(&self, key: &str) -> bool;
}

impl<K: Object> AnyCache for Cache<K> {
    fn run(&self) -> BoxFuture<'static, ()> {
        let cache = self.clone();
        Box::pin(async move {
            if let Some(informer) = &cache.0.informer {
                informer.synced().await;
            }
            let listed = cache.0.store.len();
            let mut changes = cache.0.store.subscribe().with_unseen_deletions();
            for handled in 0..listed {
                let Some(change) = changes.try_recv() else { break };
                cache.dispatch(&change, true);
                take_turns(handled).await;
            }
            cache.0.has_handled_list.send_replace(true);
            for handled in 0..usize::MAX {
                cache.dispatch(&changes.recv().await, false);
                take_turns(handled).await;
            }
        })
    }

    fn synced(&self) -> BoxFuture<'static, ()> {
        let cache = self.clone();
        Box::pin(async move {
            let mut has_handled_list = cache.0.has_handled_list.subscribe();
            // The sender lives in `cache`, so waiting can't fail.
            let _ = has_handled_list.wait_for(|has_handled| *has_handled).await;
        })
    }

    fn is_synced(&self) -> bool {
        self.0.store.is_synced()
    }

    fn refreshed(&self) -> BoxFuture<'static, ()> {
        let informer = self.0.informer.clone();
        Box::pin(async move {
            if let Some(informer) = informer {
                informer.refreshed().await;
            }
        })
    }

    fn wait_for(&self, key: Key, expectation: Expectation) -> BoxFuture<'static, bool> {
        let cache = self.clone();
        Box::pin(async move {
            let mut seen = cache.0.seen.subscribe();
            loop {
                let upto = *seen.borrow_and_update();
                let object = cache.get(&key);
                let is_gone = object.is_none();
                let met = match &expectation {
                    Expectation::VersionOrGone(_) if is_gone => true,
                    Expectation::Version(wanted) | Expectation::VersionOrGone(wanted) => {
                        let have = object
                            .as_ref()
                            .and_then(|object| version(object.meta().resource_version()));
                        upto >= *wanted || have.is_some_and(|have| have >= *wanted)
                    }
                    Expectation::Deletion(uid) => object.is_none_or(|object| {
                        let meta = object.meta();
                        meta.uid() != uid || meta.is_terminating()
                    }),
                };
                if met || seen.changed().await.is_err() {
                    return met && is_gone && matches!(expectation, Expectation::Version(_));
                }
            }
        })
    }

    fn stand_by(&self) {
        if let Some(informer) = &self.0.informer {
            informer.stand_by();
        }
    }

    fn degraded(&self) -> Option<Degraded> {
        self.0.informer.as_ref()?.degraded()
    }

    fn is_unreadable(&self, key: &str) -> bool {
        self.0.store.is_unreadable(key)
    }

    fn replay(&self) -> BoxFuture<'static, ()> {
        let cache = self.clone();
        Box::pin(async move {
            for (handled, key) in cache.0.store.keys().into_iter().enumerate() {
                // The object may have changed while other tasks had the thread.
                if let new @ Some(_) = cache.0.store.get(&key) {
                    cache.call_handlers(&Change { key, old: None, new }, true);
                }
                take_turns(handled).await;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{AnyCache as _, CHANGES_PER_TURN, Cache, Expectation, Key};
    use k8s_openapi::api::core::v1::Pod;
    use kubeclient::Writer;
    use std::time::Duration;
    use tokio::sync::mpsc::unbounded_channel;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn the_handlers_learn_of_a_deletion_right_after_a_long_first_list() {
        let pod = |number: usize| {
            let mut pod = Pod::default();
            pod.metadata.name = Some(format!("{number:05}"));
            pod
        };
        let last = 3 * CHANGES_PER_TURN;
        let writer = Writer::default();
        writer.replace((0..=last).map(pod).collect());
        let cache = Cache::new(writer.store().clone(), None);
        let (report, mut deleted) = unbounded_channel();
        cache.handle(move |change, _| {
            if change.new.is_none() {
                report.send(change.key.clone()).unwrap();
            }
        });
        tokio::spawn(cache.run());
        cache.synced().await;
        writer.delete(&pod(last));
        let key = timeout(Duration::from_secs(1), deleted.recv()).await.unwrap();
        assert_eq!(key, pod(last).metadata.name);
    }

    #[tokio::test(start_paused = true)]
    async fn a_written_object_that_a_later_list_lacks_is_reported_as_deleted() {
        let pod = serde_json::json!({"metadata": {"namespace": "a", "name": "kept", "resourceVersion": "7"}});
        let writer = Writer::<Pod>::default();
        writer.replace(vec![serde_json::from_value(pod).unwrap()]);
        let cache = Cache::new(writer.store().clone(), None);
        tokio::spawn(cache.run());
        for (name, expectation, is_reported) in [
            ("kept", Expectation::Version(7), false),
            ("brief", Expectation::Version(6), true),
            ("finalized", Expectation::VersionOrGone(6), false),
        ] {
            assert_eq!(
                cache.wait_for(Key::new("a", name), expectation).await,
                is_reported,
                "{name}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_that_is_deleted_at_once_ends_the_wait_for_its_creation() {
        let pod = serde_json::json!({"metadata": {"namespace": "a", "name": "p", "resourceVersion": "5"}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let writer = Writer::default();
        let cache = Cache::new(writer.store().clone(), None);
        tokio::spawn(cache.run());
        cache.synced().await;
        writer.apply(pod.clone());
        writer.delete(&pod);
        let visible = cache.wait_for(Key::new("a", "p"), Expectation::Version(5));
        assert!(timeout(Duration::from_secs(1), visible).await.unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn the_removal_of_the_last_finalizer_is_visible_once_the_object_is_gone() {
        let pod = serde_json::json!({"metadata": {"namespace": "a", "name": "p", "resourceVersion": "5"}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let writer = Writer::default();
        writer.apply(pod.clone());
        let cache = Cache::new(writer.store().clone(), None);
        tokio::spawn(cache.run());
        let mut visible = cache.wait_for(Key::new("a", "p"), Expectation::VersionOrGone(6));
        assert!(timeout(Duration::from_secs(1), &mut visible).await.is_err());
        writer.delete(&pod);
        assert!(timeout(Duration::from_secs(1), visible).await.is_ok());
    }
}
