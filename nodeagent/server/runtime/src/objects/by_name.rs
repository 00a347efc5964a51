//! Reads ConfigMaps or Secrets by name. Follows the kubelet's
//! `pkg/kubelet/util/manager/watch_based_manager.go`.
//!
//! - The first read of an object is a request. So a pod that ends before its volumes are
//!   refreshed causes no watch.
//! - An object that a pod has pinned is watched from its second read on, until no pod pins it.
//! - A pinned object that is immutable is kept without a watch.
//! - While a watch fails, and beyond [`MAX_PINNED`] objects, reads are requests.

use crate::connections::{Connections, WatchSlot};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::ListParams;
use kube::{Api, Resource};
use kubeclient::Decode;
use kubeclient::{Informer, is_unreadable};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Weak};
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, timeout};

/// How long the response to a request is reused, so that pods that start together share one request.
const RESPONSE_TTL: Duration = Duration::from_secs(5);
/// The maximum number of pinned objects of one kind.
const MAX_PINNED: usize = 256;
/// How long a read waits for a new watch before it makes a request.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// A namespace and a name.
type Key = (String, String);

pub(super) trait Source:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + Decode
    + DeserializeOwned
    + Debug
    + Send
    + Sync
    + 'static
{
    fn is_immutable(&self) -> bool;
}

impl Source for ConfigMap {
    fn is_immutable(&self) -> bool {
        self.immutable == Some(true)
    }
}

impl Source for Secret {
    fn is_immutable(&self) -> bool {
        self.immutable == Some(true)
    }
}

pub(super) struct ByName<K> {
    connections: Arc<Connections>,
    env: Env,
    /// Recent responses, each with the time of its request.
    fetched: Mutex<BTreeMap<Key, (Instant, Arc<K>)>>,
    pinned: Mutex<BTreeMap<Key, Weak<Pinned<K>>>>,
}

/// An object that volumes of this node's pods refer to.
pub(super) struct Pinned<K>(Mutex<State<K>>);

enum State<K> {
    Unread,
    Fetched,
    Watched { informer: Informer<K>, _slot: WatchSlot },
    Immutable(Arc<K>),
}

impl<K: Source> ByName<K> {
    pub fn new(connections: Arc<Connections>, env: &Env) -> Self {
        Self {
            connections,
            env: env.clone(),
            fetched: Mutex::default(),
            pinned: Mutex::default(),
        }
    }

    /// Pins an object until the result is dropped. Returns `None` if too many are pinned.
    pub fn pin(&self, namespace: &str, name: String) -> Option<Arc<Pinned<K>>> {
        let key = (namespace.to_owned(), name);
        let mut all = self.pinned.lock();
        if let Some(pinned) = all.get(&key).and_then(Weak::upgrade) {
            let mut state = pinned.0.lock();
            // An immutable object may have been deleted and created again. A new pod must get the new one.
            if matches!(*state, State::Immutable(_)) {
                *state = State::Unread;
            }
            drop(state);
            return Some(pinned);
        }
        all.retain(|_, pinned| pinned.strong_count() > 0);
        if all.len() >= MAX_PINNED {
            return None;
        }
        let pinned = Arc::new(Pinned(Mutex::new(State::Unread)));
        all.insert(key, Arc::downgrade(&pinned));
        Some(pinned)
    }

    /// Returns the object, or `None` if it doesn't exist.
    pub async fn get(&self, namespace: &str, name: &str) -> kube::Result<Option<Arc<K>>> {
        if !super::may_exist(name) {
            return Ok(None);
        }
        let key = (namespace.to_owned(), name.to_owned());
        let pinned = self.pinned.lock().get(&key).and_then(Weak::upgrade);
        let Some(pinned) = pinned else {
            return self.fetch(&key, RESPONSE_TTL).await;
        };
        let (informer, max_age) = match &*pinned.0.lock() {
            State::Immutable(object) => return Ok(Some(Arc::clone(object))),
            State::Watched { informer, .. } => (Some(informer.clone()), RESPONSE_TTL),
            State::Fetched => match self.recent(&key, RESPONSE_TTL) {
                Some(object) => return Ok(Some(object)),
                None => (None, RESPONSE_TTL),
            },
            // The response may be kept for good, so it must not be older than the pod.
            State::Unread => (None, Duration::ZERO),
        };
        let watched = match informer.or_else(|| self.watch(&key, &pinned)) {
            Some(informer) => read(&informer).await,
            None => None,
        };
        let object = match watched {
            Some(object) => object,
            None => self.fetch(&key, max_age).await?,
        };
        let mut state = pinned.0.lock();
        match &object {
            Some(object) if object.is_immutable() => *state = State::Immutable(Arc::clone(object)),
            _ if matches!(*state, State::Unread) => *state = State::Fetched,
            _ => {}
        }
        Ok(object)
    }

    /// Starts to watch an object that has been fetched before.
    fn watch(&self, (namespace, name): &Key, pinned: &Pinned<K>) -> Option<Informer<K>> {
        let mut state = pinned.0.lock();
        if !matches!(*state, State::Fetched) {
            return None;
        }
        let slot = self.connections.watch_slot();
        let slot = slot
            .inspect_err(|error| tracing::warn!(%error, "failed to watch {namespace}/{name}"))
            .ok()?;
        let selection = ListParams::default().fields(&format!("metadata.name={name}"));
        let informer = Informer::new(Api::namespaced(slot.client(), namespace), selection, &self.env);
        *state = State::Watched {
            informer: informer.clone(),
            _slot: slot,
        };
        Some(informer)
    }

    fn recent(&self, key: &Key, max_age: Duration) -> Option<Arc<K>> {
        let fetched = self.fetched.lock();
        let (at, object) = fetched.get(key)?;
        (at.elapsed() < max_age).then(|| Arc::clone(object))
    }

    async fn fetch(&self, key: &Key, max_age: Duration) -> kube::Result<Option<Arc<K>>> {
        if let Some(object) = self.recent(key, max_age) {
            return Ok(Some(object));
        }
        let now = Instant::now();
        let api: Api<K> = Api::namespaced(self.connections.client(), &key.0);
        let object = api.get_opt(&key.1).await?.map(Arc::new);
        let mut fetched = self.fetched.lock();
        fetched.retain(|other, (at, _)| other != key && at.elapsed() < RESPONSE_TTL);
        // Only existing objects are kept, because a missing one may be created at any moment.
        fetched.extend(object.clone().map(|object| (key.clone(), (now, object))));
        Ok(object)
    }
}

/// Returns what a watch knows of its object, or `None` if that isn't reliable.
async fn read<K: Source>(informer: &Informer<K>) -> Option<Option<Arc<K>>> {
    timeout(SYNC_TIMEOUT, informer.synced()).await.ok()?;
    let object = informer.store().list().pop();
    let is_partial = object.as_ref().is_some_and(|object| is_unreadable(object.meta()));
    (informer.degraded().is_none() && !is_partial).then_some(object)
}
