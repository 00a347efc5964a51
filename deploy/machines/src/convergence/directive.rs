//! What servers tell nodes, which have no access to the store. It is a ConfigMap that only servers can write.

use crate::desired::node_rollout::{Changed, Stage};
use crate::desired::order::Order;
use crate::desired::state::NodeSettings;
use crate::permissions::{Data, SYSTEM};
use anyhow::Context as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::Api;
use serde::{Deserialize, Serialize};
use trireme_config::api::bounded;
use trireme_config::identity::ClusterId;

/// The name of the ConfigMap, and of its Role and RoleBinding.
pub(super) const NAME: &str = "trireme-nodes";
const KEY: &str = "directive";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Directive {
    pub cluster: ClusterId,
    pub settings: NodeSettings,
    pub stage: Stage,
    pub order: Option<Order>,
    pub changes: Vec<Changed>,
}

impl Directive {
    pub fn to_data(&self) -> serde_json::Result<Data> {
        Ok(Data::from([(KEY.to_owned(), serde_json::to_string(self)?)]))
    }

    /// Returns `None` until a server has published a directive.
    pub fn from_config_map(map: Option<ConfigMap>) -> anyhow::Result<Option<Self>> {
        let text = map.and_then(|map| map.data?.remove(KEY));
        let directive = text.map(|text| serde_json::from_str(&text)).transpose();
        directive.context("the nodes' settings are damaged")
    }

    pub async fn read(client: &kube::Client) -> anyhow::Result<Option<Self>> {
        Self::from_config_map(bounded(maps(client).get_opt(NAME)).await?)
    }
}

pub(super) fn maps(client: &kube::Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), SYSTEM)
}

/// Returns the last changes of the cluster's settings, newest first.
pub async fn last_changes(client: &kube::Client) -> anyhow::Result<Vec<Changed>> {
    Ok(Directive::read(client)
        .await?
        .map_or(Vec::new(), |directive| directive.changes))
}
