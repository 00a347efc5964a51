//! One informer for each kind, shared by all controllers.
//!
//! A controller waits only for the caches that its constructor asks for. So a kind that can't be listed stops only the
//! controllers that read it.

use super::cache::{AnyCache, Cache, Expectation};
use crate::object::{Key, Object, ResourceType};
use crate::trimming::trim;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::ListParams;
use kubeclient::{Degraded, Delivery, Informer, Store};
use parking_lot::Mutex;
use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use support::panics::supervise;
use tokio_util::task::AbortOnDropHandle;

/// How long a plan waits until the caches show the writes of the previous one. Upstream's expectations last 5
/// minutes. Here, a watch is resumed within seconds, or its kind is listed again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// A resource and a field selector. An empty selector selects everything.
type CacheId = (ResourceType, String);

pub struct Informers {
    client: kube::Client,
    env: Env,
    caches: Mutex<BTreeMap<CacheId, Entry>>,
    /// The caches that were asked for since the last call of [`Informers::assign_requested`].
    requested: Mutex<BTreeSet<CacheId>>,
    /// The caches that each controller reads.
    inputs: Mutex<BTreeMap<&'static str, BTreeSet<CacheId>>>,
}

#[derive(Clone)]
struct Entry {
    typed: Arc<dyn Any + Send + Sync>,
    any: Arc<dyn AnyCache>,
}

impl Informers {
    pub fn new(client: kube::Client, env: &Env) -> Self {
        Self {
            client,
            env: env.clone(),
            caches: Mutex::new(BTreeMap::new()),
            requested: Mutex::default(),
            inputs: Mutex::default(),
        }
    }

    /// The cache of a kind. Pods and nodes are [trimmed](crate::trimming).
    /// The first call for a kind starts its informer; must be called inside a runtime.
    pub fn cache<K: Object>(&self) -> Cache<K> {
        self.selected("")
    }

    /// The cache of the objects that a field selector selects.
    /// The runner doesn't wait for writes to reach this cache.
    pub fn selected<K: Object>(&self, fields: &str) -> Cache<K> {
        let id = (ResourceType::for_kind::<K>(), fields.to_owned());
        self.requested.lock().insert(id.clone());
        let mut caches = self.caches.lock();
        let entry = caches.entry(id).or_insert_with(|| {
            let api = Api::<K>::all(self.client.clone());
            let informer = if fields.is_empty() {
                let delivery = if TypeId::of::<K>() == TypeId::of::<Pod>() {
                    Delivery::PLACEMENT_OF_PODS
                } else {
                    Delivery::default()
                };
                Informer::with_delivery(api, ListParams::default(), delivery, &self.env, |mut object| {
                    trim(&mut object);
                    object
                })
            } else {
                Informer::new(api, ListParams::default().fields(fields), &self.env)
            };
            let store: &dyn Any = informer.store();
            if let Some(pods) = store.downcast_ref::<Store<Pod>>() {
                crate::compacting::enable(pods);
            }
            let cache = Cache::new(informer.store().clone(), Some(informer));
            Entry {
                typed: Arc::new(cache.clone()),
                any: Arc::new(cache),
            }
        });
        entry
            .typed
            .downcast_ref::<Cache<K>>()
            .expect("an entry's key is made from the type of its cache")
            .clone()
    }

    /// Notes that this controller reads the caches that were asked for since the last call.
    pub fn assign_requested(&self, controller: &'static str) {
        let requested = std::mem::take(&mut *self.requested.lock());
        self.inputs.lock().insert(controller, requested);
    }

    /// The cache of a kind, if a controller has asked for it.
    pub fn existing<K: Object>(&self) -> Option<Cache<K>> {
        let caches = self.caches.lock();
        let entry = caches.get(&(ResourceType::for_kind::<K>(), String::new()))?;
        entry.typed.downcast_ref().cloned()
    }

    fn entries(&self) -> Vec<Entry> {
        let caches = self.caches.lock();
        caches.values().cloned().collect()
    }

    /// Spawns the tasks that pass changes to the handlers. Dropping the returned handles stops the tasks.
    pub fn start(&self) -> Vec<AbortOnDropHandle<()>> {
        self.entries()
            .into_iter()
            .map(|entry| support::spawn(supervise("controller", move || entry.any.run())))
            .map(AbortOnDropHandle::new)
            .collect()
    }

    /// The first problem that makes a cache unreliable, if there is one.
    pub fn degraded(&self) -> Option<Degraded> {
        self.entries().iter().find_map(|entry| entry.any.degraded())
    }

    /// Whether any cache holds an object with this key that could be only partly deserialized.
    pub(super) fn is_unreadable(&self, key: &Key) -> bool {
        let key = key.to_string();
        let caches = self.caches.lock();
        caches.values().any(|entry| entry.any.is_unreadable(&key))
    }

    /// Waits until the handlers have seen the first complete list of every kind. Needs [`Informers::start`].
    pub(super) async fn synced(&self) {
        join_all(self.entries().iter().map(|entry| entry.any.synced())).await;
    }

    /// For each of `controllers`, a future that ends when its handlers have seen the first list of each cache
    /// that it reads. One without [assigned](Informers::assign_requested) caches waits for all.
    ///
    /// With `refreshes`, these caches then also show everything that was written before this call, in
    /// particular by the previous leader. Each cache is refreshed once.
    pub fn ready(&self, controllers: &[&str], refreshes: bool) -> Vec<BoxFuture<'static, ()>> {
        let mut caches = Vec::new();
        for (id, entry) in self.caches.lock().iter() {
            let cache = Arc::clone(&entry.any);
            let ready = async move {
                cache.synced().await;
                if refreshes {
                    cache.refreshed().await;
                }
            };
            caches.push((id.clone(), ready.boxed().shared()));
        }
        let inputs = self.inputs.lock();
        let mut all = Vec::new();
        for controller in controllers {
            let own = inputs.get(*controller);
            let read = caches
                .iter()
                .filter(|(id, _)| own.is_none_or(|own| own.contains(id)));
            all.push(join_all(read.map(|(_, ready)| ready.clone())).map(|_| ()).boxed());
        }
        all
    }

    /// Lets large caches lag until [`Informers::ready`] refreshes them.
    /// Leases and Nodes don't, because a standby notes when each heartbeat arrives.
    pub fn stand_by(&self) {
        let caches = self.caches.lock();
        for ((resource, _), entry) in caches.iter() {
            if !matches!(resource.kind.as_str(), "Lease" | "Node") {
                entry.any.stand_by();
            }
        }
    }

    /// Passes every object to its handlers again, because another leader may have changed things
    /// in the meantime.
    pub async fn replay(&self) {
        for entry in self.entries() {
            entry.any.replay().await;
        }
    }

    /// Waits until the caches show what was written.
    /// Returns whether someone else has deleted a written object since.
    pub(super) async fn wait_for_writes(&self, written: Vec<(ResourceType, Key, Expectation)>) -> bool {
        let mut waits = Vec::new();
        for (resource, key, expectation) in written {
            let entry = self.caches.lock().get(&(resource, String::new())).cloned();
            // No controller plans with a cache that hasn't synced, and it may never do so.
            if let Some(entry) = entry.filter(|entry| entry.any.is_synced()) {
                waits.push(entry.any.wait_for(key, expectation));
            }
        }
        // Wait for one write at a time, because every change of a kind wakes all that wait for it.
        let mut is_any_deleted = false;
        let all = async {
            for wait in waits {
                is_any_deleted |= wait.await;
            }
        };
        if tokio::time::timeout(CATCH_UP_TIMEOUT, all).await.is_err() {
            tracing::warn!(
                "timed out waiting for the informer caches to show a controller's write; continuing anyway"
            );
        }
        is_any_deleted
    }
}
