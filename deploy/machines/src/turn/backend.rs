//! Where the record of the turn is kept.

use super::record::Record;
use crate::permissions::{self, SYSTEM};
use crate::setup::as_node;
use anyhow::Context as _;
use async_trait::async_trait;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use support::Env;
use trireme_config::api::{self, bounded, is_status};
use trireme_config::flags::{Agent, Server};
use trireme_config::store::{ROTATION, StoreClient, TURN};

/// Name of the nodes' ConfigMap, and of its Role and RoleBinding.
const NAME: &str = "trireme-upgrade";
const RECORD: &str = "record";

/// Each request has a new client, because certificates and store members change during a turn.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Returns the record and its version, or `None` if the cluster has no place for one.
    async fn read(&self) -> anyhow::Result<Option<(Record, String)>>;

    /// Writes the record if it still has this version. Returns whether it did.
    async fn replace(&self, version: &str, record: &Record) -> anyhow::Result<bool>;

    /// Returns the revision of the last progress of a rotation that concerns these machines.
    async fn rotation(&self) -> anyhow::Result<Option<i64>>;
}

/// The record of servers and store machines, in the store.
pub struct Servers<'a>(pub &'a Env, pub &'a Server);

#[async_trait]
impl Backend for Servers<'_> {
    async fn read(&self) -> anyhow::Result<Option<(Record, String)>> {
        let store = StoreClient::new(self.0, self.1)?;
        let (record, revision) = store
            .get(TURN, "the record of upgrades")
            .await?
            .unwrap_or_default();
        Ok(Some((record, revision.to_string())))
    }

    async fn replace(&self, version: &str, record: &Record) -> anyhow::Result<bool> {
        let store = StoreClient::new(self.0, self.1)?;
        store.replace(TURN, version.parse()?, record).await
    }

    async fn rotation(&self) -> anyhow::Result<Option<i64>> {
        let store = StoreClient::new(self.0, self.1)?;
        Ok(store.bytes(ROTATION).await?.map(|entry| entry.revision))
    }
}

/// The record of the nodes, in a ConfigMap.
pub enum Nodes<'a> {
    AsNode(&'a Env, &'a Agent),
    AsServer(&'a Env, &'a Server),
}

impl Nodes<'_> {
    fn maps(&self) -> anyhow::Result<Api<ConfigMap>> {
        let client = match self {
            Self::AsNode(env, agent) => {
                as_node(env, agent)?.context("the cluster hasn't admitted this node")?
            }
            Self::AsServer(env, server) => api::for_server(env, server)?,
        };
        Ok(Api::namespaced(client, SYSTEM))
    }
}

#[async_trait]
impl Backend for Nodes<'_> {
    async fn read(&self) -> anyhow::Result<Option<(Record, String)>> {
        let map = match bounded(self.maps()?.get(NAME)).await {
            // Only servers from `init` and `join` create the ConfigMap, and the permission to read it.
            Err(error) if is_status(&error, 403) || is_status(&error, 404) => return Ok(None),
            map => map?,
        };
        let record = match map.data.unwrap_or_default().get(RECORD) {
            Some(text) => serde_json::from_str(text).context("the record of upgrades is damaged")?,
            None => Record::default(),
        };
        Ok(Some((record, map.metadata.resource_version.unwrap_or_default())))
    }

    async fn replace(&self, version: &str, record: &Record) -> anyhow::Result<bool> {
        let data = json!({RECORD: serde_json::to_string(record)?});
        let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version}, "data": data}));
        match bounded(self.maps()?.patch(NAME, &PatchParams::default(), &patch)).await {
            Err(error) if is_status(&error, 409) => Ok(false),
            patched => patched.map(|_| true),
        }
    }

    async fn rotation(&self) -> anyhow::Result<Option<i64>> {
        Ok(None)
    }
}

/// Creates the nodes' ConfigMap unless it exists, and allows nodes to read and patch it.
pub async fn offer_to_nodes(admin: &kube::Client) -> anyhow::Result<()> {
    let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME], "verbs": ["get", "patch"]}]);
    let nodes = json!([{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "system:nodes"}]);
    let map = json!({"metadata": {"name": NAME, "namespace": SYSTEM}});
    permissions::create::<ConfigMap>(&Api::namespaced(admin.clone(), SYSTEM), map).await?;
    permissions::grant_role(admin, NAME, &Value::Null, &rules, &nodes).await
}
