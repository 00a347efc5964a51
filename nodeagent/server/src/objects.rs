//! ConfigMaps, Secrets and other objects to which pods refer. They are fetched when needed and cached for a while.
//!
//! The Node authorizer only lets an agent read the objects of its own pods, one by one, so there is no informer.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Secret};
use kube::api::{Api, PostParams};
use kube::{Client, Resource};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::ServiceAccount;

/// How long an object is cached. Pods that start together share one request, and changes still show up quickly
/// (upstream allows up to a minute).
const FRESH: Duration = Duration::from_secs(5);

type Key = (String, String);

/// The time of a request, and the object that it returned.
type Entry<K> = (Instant, Option<Arc<K>>);

type Cache<K> = Mutex<BTreeMap<Key, Entry<K>>>;

pub(crate) struct Objects {
    client: Client,
    config_maps: Cache<ConfigMap>,
    secrets: Cache<Secret>,
}

impl Objects {
    pub fn new(client: Client) -> Self {
        Self {
            client,
            config_maps: Cache::default(),
            secrets: Cache::default(),
        }
    }

    /// Fetches a ConfigMap through the cache. Returns `None` if it doesn't exist.
    pub async fn config_map(&self, namespace: &str, name: &str) -> kube::Result<Option<Arc<ConfigMap>>> {
        self.cached(&self.config_maps, namespace, name).await
    }

    pub async fn secret(&self, namespace: &str, name: &str) -> kube::Result<Option<Arc<Secret>>> {
        self.cached(&self.secrets, namespace, name).await
    }

    /// Fetches a PVC and, if it is bound, its PersistentVolume.
    pub async fn claim(
        &self,
        namespace: &str,
        name: &str,
    ) -> kube::Result<Option<(PersistentVolumeClaim, Option<PersistentVolume>)>> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), namespace);
        let Some(claim) = claims.get_opt(name).await? else {
            return Ok(None);
        };
        let bound = claim.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Bound");
        let volume = match claim.spec.as_ref().and_then(|s| s.volume_name.clone()) {
            Some(volume) if bound => {
                let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
                volumes.get_opt(&volume).await?
            }
            _ => None,
        };
        Ok(Some((claim, volume)))
    }

    pub async fn token(
        &self,
        namespace: &str,
        account: &str,
        request: &TokenRequest,
    ) -> kube::Result<TokenRequest> {
        let accounts: Api<ServiceAccount> = Api::namespaced(self.client.clone(), namespace);
        accounts
            .create_subresource("token", account, &PostParams::default(), request)
            .await
    }

    async fn cached<K>(&self, cache: &Cache<K>, namespace: &str, name: &str) -> kube::Result<Option<Arc<K>>>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + DeserializeOwned + Debug,
    {
        let key = (namespace.to_owned(), name.to_owned());
        let now = Instant::now();
        {
            let entries = cache.lock();
            // Only existing objects are cached, because a missing one may be created at any moment.
            if let Some((at, Some(object))) = entries.get(&key)
                && now.duration_since(*at) < FRESH
            {
                return Ok(Some(Arc::clone(object)));
            }
        }
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let object = api.get_opt(name).await?.map(Arc::new);
        let mut entries = cache.lock();
        entries.retain(|_, (at, _)| now.duration_since(*at) < FRESH);
        entries.insert(key, (now, object.clone()));
        Ok(object)
    }
}
