//! Requests and caches. As client-go's, the caches begin with a list that accepts any revision.

use anyhow::Context as _;
use futures::StreamExt as _;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, ResourceExt as _};
use kube_runtime::reflector::{self, ObjectRef, Store};
use kube_runtime::{WatchStreamExt as _, watcher};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, Notify, mpsc};
use trireme_config::kubeconfig;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Database,
    StatefulSet,
    Pod,
    PersistentVolumeClaim,
    Secret,
    Service,
    PodDisruptionBudget,
}

impl Kind {
    const WATCHED: [Self; 4] = [
        Self::Database,
        Self::StatefulSet,
        Self::Pod,
        Self::PersistentVolumeClaim,
    ];

    fn resource(self) -> ApiResource {
        let group = match self {
            Self::Database => "bugs.example.com",
            Self::StatefulSet => "apps",
            Self::PodDisruptionBudget => "policy",
            _ => "",
        };
        ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", &format!("{self:?}")))
    }
}

pub struct Cluster {
    pub is_repaired: bool,
    client: Client,
    namespace: String,
    caches: BTreeMap<Kind, Store<DynamicObject>>,
    changed: Arc<Notify>,
    /// The names of the pods that an event has shown with a `deletionTimestamp`.
    pub terminating: Mutex<mpsc::Receiver<String>>,
}

/// Treats one status code as a success.
fn unless<T>(code: u16, result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(kube::Error::Api(status)) if status.code == code => Ok(()),
        result => result.map(drop),
    }
}

impl Cluster {
    /// Returns once the caches are filled.
    pub async fn watch(is_repaired: bool) -> anyhow::Result<Self> {
        let access = kubeconfig::read(&kubeconfig::path()?).context("failed to read the kubeconfig")?;
        let (seen, terminating) = mpsc::channel(64);
        let mut cluster = Self {
            is_repaired,
            client: trireme_machines::access::Access::remote(&access)?.client,
            namespace: std::env::var("TRIREME_NAMESPACE").context("TRIREME_NAMESPACE isn't set")?,
            caches: BTreeMap::new(),
            changed: Arc::default(),
            terminating: Mutex::new(terminating),
        };
        for kind in Kind::WATCHED {
            let cache = reflector::store::Writer::new(kind.resource());
            cluster.caches.insert(kind, cache.as_reader());
            // With pages, the kube crate asks for the latest revision.
            let unpaged = watcher::Config {
                page_size: None,
                ..watcher::Config::default()
            };
            let events = watcher(cluster.api(kind), unpaged.any_semantic());
            let (changed, seen) = (Arc::clone(&cluster.changed), seen.clone());
            tokio::spawn(events.default_backoff().reflect(cache).for_each(move |event| {
                if let Ok(watcher::Event::Apply(pod) | watcher::Event::InitApply(pod)) = event
                    && kind == Kind::Pod
                    && pod.metadata.deletion_timestamp.is_some()
                {
                    let _nobody_reads = seen.try_send(pod.name_any());
                }
                changed.notify_one();
                async {}
            }));
        }
        for cache in cluster.caches.values() {
            cache.wait_until_ready().await?;
        }
        Ok(cluster)
    }

    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    fn api(&self, kind: Kind) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.namespace, &kind.resource())
    }

    pub async fn get(&self, kind: Kind, name: &str) -> kube::Result<Option<Value>> {
        Ok(self.api(kind).get_opt(name).await?.map(|object| json!(object)))
    }

    /// Reads from a cache. The repaired operator asks the API instead.
    pub async fn cached(&self, kind: Kind, name: &str) -> kube::Result<Option<Value>> {
        if self.is_repaired {
            return self.get(kind, name).await;
        }
        let key = ObjectRef::new_with(name, kind.resource()).within(&self.namespace);
        Ok(self.caches[&kind].get(&key).map(|object| json!(*object)))
    }

    pub async fn list(&self, kind: Kind) -> kube::Result<Vec<Value>> {
        let listed = self
            .api(kind)
            .list(&ListParams::default().labels("app=db"))
            .await?;
        Ok(listed.into_iter().map(|object| json!(object)).collect())
    }

    pub async fn create(&self, kind: Kind, object: Value) -> kube::Result<()> {
        let mut object: DynamicObject = serde_json::from_value(object).map_err(kube::Error::SerdeError)?;
        object.types = DynamicObject::new("", &kind.resource()).types;
        self.api(kind)
            .create(&PostParams::default(), &object)
            .await
            .map(drop)
    }

    /// Creates an object unless it exists.
    pub async fn ensure(&self, kind: Kind, object: Value) -> kube::Result<()> {
        match self
            .get(kind, object["metadata"]["name"].as_str().unwrap_or_default())
            .await?
        {
            Some(_) => Ok(()),
            None => unless(409, self.create(kind, object).await),
        }
    }

    pub async fn patch(&self, kind: Kind, name: &str, patch: Value) -> kube::Result<()> {
        let patched = self
            .api(kind)
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await;
        patched.map(drop)
    }

    pub async fn delete(&self, kind: Kind, name: &str) -> kube::Result<()> {
        self.delete_with(kind, name, DeleteParams::background()).await
    }

    pub async fn delete_with(&self, kind: Kind, name: &str, parameters: DeleteParams) -> kube::Result<()> {
        match self.get(kind, name).await? {
            Some(object) if !crate::objects::is_terminating(&object) => {
                unless(404, self.api(kind).delete(name, &parameters).await)
            }
            _ => Ok(()),
        }
    }
}
