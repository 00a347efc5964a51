//! Writes the ConfigMaps that machines follow. The API accepts changes to them only from servers.

use super::{NODES, RBAC, SYSTEM, grant_role};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use kubeclient::Credentials;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use support::Env;
use trireme_config::api::{self, is_status, with_retries};
use trireme_config::flags::Server;
use trireme_config::identity::{self, ClusterId, Identity};
use trireme_config::pki::{Holder, Pki};
use trireme_config::store::StoreClient;

/// The key of a ConfigMap that has the cluster's id.
pub const CLUSTER: &str = "cluster";

pub type Data = BTreeMap<String, String>;

/// A server's client for its own API server.
pub struct Publisher(kube::Client);

impl Publisher {
    pub fn new(env: &Env, server: &Server) -> anyhow::Result<Self> {
        let pki = Pki::new(&server.keys.pki);
        let credentials = Credentials::Files(pki.identity_files(Holder::KubeletClient));
        api::client(env, &[server.api_address()], &pki.ca()?, credentials).map(Self)
    }

    /// The API server decrypts the Namespace, because the keys on disk may be an edit that isn't applied yet.
    pub async fn cluster(&self, store: &StoreClient) -> anyhow::Result<ClusterId> {
        let record = store.bytes(identity::KEY).await?.map(|entry| entry.content);
        let request = http::Request::get(format!("/api/v1/namespaces/{SYSTEM}")).body(Vec::new())?;
        let namespace = with_retries(|| self.0.request_text(request.clone())).await?;
        Ok(Identity::from_stored(record.as_deref(), Some(namespace.as_bytes()))?.id)
    }

    pub async fn read(&self, name: &str) -> anyhow::Result<Option<ConfigMap>> {
        let maps = self.maps();
        with_retries(|| maps.get_opt(name)).await
    }

    /// Gives a ConfigMap exactly this data.
    pub async fn write(&self, name: &str, data: &Data) -> anyhow::Result<()> {
        loop {
            match self.replace(name, self.read(name).await?, data).await {
                Err(error) if is_status(&error, 409) => {}
                written => return written,
            }
        }
    }

    /// Like [`Self::write`], but fails unless the ConfigMap still is `present`.
    pub async fn replace(
        &self,
        name: &str,
        mut present: Option<ConfigMap>,
        data: &Data,
    ) -> anyhow::Result<()> {
        if present.take_if(|map| is_tampered_with(map)).is_some() {
            self.remove(name).await?;
        }
        if present
            .as_ref()
            .is_some_and(|map| map.data.as_ref() == Some(data))
        {
            return Ok(());
        }
        let map = ConfigMap {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                resource_version: present.and_then(|map| map.metadata.resource_version),
                ..ObjectMeta::default()
            },
            data: Some(data.clone()),
            ..ConfigMap::default()
        };
        let (maps, parameters) = (self.maps(), PostParams::default());
        match map.metadata.resource_version {
            Some(_) => with_retries(|| maps.replace(name, &parameters, &map))
                .await
                .map(drop),
            None => with_retries(|| maps.create(&parameters, &map)).await.map(drop),
        }
    }

    /// Lets all nodes read a ConfigMap, also after somebody has deleted that permission.
    pub async fn show_to_nodes(&self, name: &str) -> anyhow::Result<()> {
        let group = format!("/apis/{RBAC}/v1/namespaces/{SYSTEM}");
        if api::get(&self.0, &format!("{group}/roles/{name}")).await.is_ok()
            && api::get(&self.0, &format!("{group}/rolebindings/{name}"))
                .await
                .is_ok()
        {
            return Ok(());
        }
        let verbs = ["get", "list", "watch"];
        let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [name], "verbs": verbs}]);
        let nodes = json!([{"apiGroup": RBAC, "kind": "Group", "name": NODES}]);
        grant_role(&self.0, name, &Value::Null, &rules, &nodes).await
    }

    pub async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let maps = self.maps();
        let release = Patch::Merge(json!({"metadata": {"finalizers": null}}));
        let removing = || async {
            maps.patch(name, &PatchParams::default(), &release).await?;
            maps.delete(name, &DeleteParams::default()).await
        };
        match with_retries(removing).await {
            Err(error) if is_status(&error, 404) => Ok(()),
            removed => removed.map(drop),
        }
    }

    fn maps(&self) -> Api<ConfigMap> {
        Api::namespaced(self.0.clone(), SYSTEM)
    }
}

/// Whether a user has frozen the stored ConfigMap or doomed it, before API servers protected it.
fn is_tampered_with(map: &ConfigMap) -> bool {
    map.immutable == Some(true)
        || map.metadata.finalizers.is_some()
        || map.metadata.owner_references.is_some()
}
