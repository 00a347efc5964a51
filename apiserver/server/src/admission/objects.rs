//! Looks up objects for admission plugins: first in the watch caches, then in the store.

use super::cel_inputs::DeferredAuthorizer;
use crate::authz::AccessRequest;
use crate::objects::fetch_for_update;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::admission::Objects;
use apiserver_core::authorization::Attributes;
use apiserver_core::{ApiError, GroupResource, Resource, tree};
use jiff::{SignedDuration, Timestamp};
use jsontree::Value;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The resources that plugins need. Their caches are filled before the first write is admitted.
const PLUGIN_RESOURCES: [(&str, &str); 11] = [
    ("", "namespaces"),
    ("", "serviceaccounts"),
    ("", "limitranges"),
    ("", "resourcequotas"),
    ("", "nodes"),
    ("", "persistentvolumeclaims"),
    ("scheduling.k8s.io", "priorityclasses"),
    ("storage.k8s.io", "storageclasses"),
    ("networking.k8s.io", "ingressclasses"),
    ("node.k8s.io", "runtimeclasses"),
    ("certificates.k8s.io", "certificatesigningrequests"),
];

/// Waits for the caches that plugins read.
pub(super) async fn prepare(state: &State) -> Result<(), ApiError> {
    if state.admission_ready.load(Ordering::Relaxed) {
        return Ok(());
    }
    for (group, resource) in PLUGIN_RESOURCES {
        state.filled(group, resource).await?;
    }
    state.configurations.prepare(state).await?;
    state.admission_ready.store(true, Ordering::Relaxed);
    Ok(())
}

/// How many times the plugins may run for one write before the write fails. Each run may ask for another
/// object that the caches lack. A node's token request needs the most runs: for the pod, a PVC, its volume,
/// its driver, and each authorization webhook.
const MAX_ROUNDS: usize = 16;

/// The wait for a default service account takes about as long as upstream's.
const ACCOUNT_ATTEMPTS: usize = 30;
const ACCOUNT_INTERVAL: Duration = Duration::from_millis(50);
/// In an older namespace, pods don't wait for it, so that they can't hold many seats.
const NEW_NAMESPACE: SignedDuration = SignedDuration::from_secs(5);

type Key = (String, String, String, String);

pub(super) struct ObjectLookup<'a> {
    state: &'a State,
    fetched: BTreeMap<Key, Option<Arc<Value>>>,
    missed: Mutex<BTreeSet<Key>>,
    /// The lists, by resource and namespace, for which the watch caches returned no objects.
    /// These keys have no name.
    empty: Mutex<BTreeSet<Key>>,
    rounds: usize,
    authorizer: DeferredAuthorizer<'a>,
}

impl<'a> ObjectLookup<'a> {
    pub(super) fn new(state: &'a State, user: &'a UserInfo) -> Self {
        Self {
            state,
            fetched: BTreeMap::new(),
            missed: Mutex::default(),
            empty: Mutex::default(),
            rounds: 0,
            authorizer: DeferredAuthorizer::new(state, user),
        }
    }

    /// Reads missing objects from the store and calls pending authorization webhooks.
    /// Returns whether the plugins must run again.
    pub(super) async fn fetch_missing(&mut self) -> Result<bool, ApiError> {
        let missed = std::mem::take(&mut *self.missed.lock());
        let mut fetched_any = self.authorizer.complete().await;
        for key in missed {
            if self.fetched.contains_key(&key) {
                continue;
            }
            let (group, resource, namespace, name) = &key;
            let Some(resource) = self.resource(group, resource) else {
                continue;
            };
            let found = self.fetch(&resource, namespace, name).await?;
            self.fetched.insert(key, found);
            fetched_any = true;
        }
        let empty = std::mem::take(&mut *self.empty.lock());
        for (group, resource, namespace, _) in empty {
            let cache = self.state.filled(&group, &resource).await?;
            fetched_any |= self
                .state
                .absences
                .has_objects(self.state, &cache, &namespace)
                .await?;
        }
        self.rounds += 1;
        if fetched_any && self.rounds >= MAX_ROUNDS {
            return Err(ApiError::service_unavailable(
                "failed to read the objects that admission needs",
            ));
        }
        Ok(fetched_any)
    }

    /// Reads an object from the store. Waits for the default service account of a new namespace, which a
    /// controller is about to create.
    async fn fetch(
        &self,
        resource: &Resource,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>, ApiError> {
        let is_default_account = resource.gvr.resource == "serviceaccounts" && name == "default";
        for _ in 0..ACCOUNT_ATTEMPTS {
            if let Some((object, ..)) = fetch_for_update(self.state, resource, namespace, name).await? {
                return Ok(Some(Arc::new(object)));
            }
            if !is_default_account || !self.is_new(namespace) {
                break;
            }
            tokio::time::sleep(ACCOUNT_INTERVAL).await;
        }
        Ok(None)
    }

    fn is_new(&self, namespace: &str) -> bool {
        let Some(namespace) = self.get("", "namespaces", "", namespace) else {
            return false;
        };
        let created = tree::text(&namespace, &["metadata", "creationTimestamp"]).parse::<Timestamp>();
        created.is_ok_and(|created| self.state.now().duration_since(created) < NEW_NAMESPACE)
    }

    fn resource(&self, group: &str, resource: &str) -> Option<Arc<Resource>> {
        let registry = self.state.registry();
        if let Some(found) = registry.lookup(group, "v1", resource) {
            return Some(Arc::clone(found));
        }
        registry
            .versions_of(&GroupResource::new(group, resource))
            .first()
            .map(|found| Arc::clone(found))
    }
}

impl Objects for ObjectLookup<'_> {
    fn get(&self, group: &str, resource: &str, namespace: &str, name: &str) -> Option<Arc<Value>> {
        let key = (
            group.to_owned(),
            resource.to_owned(),
            namespace.to_owned(),
            name.to_owned(),
        );
        if let Some(fetched) = self.fetched.get(&key) {
            return fetched.clone();
        }
        let cached = self.cached(group, resource, namespace, name);
        if cached.is_none() {
            self.missed.lock().insert(key);
        }
        cached
    }

    fn cached(&self, group: &str, resource: &str, namespace: &str, name: &str) -> Option<Arc<Value>> {
        let found = self.resource(group, resource)?;
        let cache = self.state.cache_of(&found);
        let store_key = found.key(namespace, name);
        let entry = cache.get(store_key.strip_prefix(&cache.prefix)?)?;
        Some(entry.shared())
    }

    fn list(&self, group: &str, resource: &str, namespace: &str) -> Vec<Arc<Value>> {
        let Some(found) = self.resource(group, resource) else {
            return Vec::new();
        };
        let cache = self.state.cache_of(&found);
        let filter = crate::cache::Filter::for_object(namespace, "");
        let (entries, _) = cache.list(&filter);
        if entries.is_empty() && !namespace.is_empty() {
            let key = [group, resource, namespace, ""].map(str::to_owned).into();
            self.empty.lock().insert(key);
        }
        entries.iter().map(|entry| entry.shared()).collect()
    }

    fn authorized(&self, attributes: &Attributes<'_>) -> bool {
        attributes.user.in_group("system:masters")
            || self.authorizer.allows(AccessRequest::from_attributes(attributes))
    }
}
