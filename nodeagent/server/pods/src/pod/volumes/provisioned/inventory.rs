//! What is in the volumes directory. The node publishes it, so that the diagnosis finds directories without a
//! PersistentVolume.

use super::{REQUEST_TIMEOUT, sharing};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use nodeagent_core::folder_volumes::DIRECTORIES;
use nodeagent_core::provisioned::{Entry, Kept};
use nodeagent_server_runtime::context::Context;
use serde_json::json;
use std::io;
use tokio::time::timeout;

/// Further directories aren't published, because an object's annotations are limited.
const MAX_PUBLISHED: usize = 2000;
/// The name of a lock. No volume can have it.
const PUBLISHING: &str = "/published volumes";

#[derive(Default)]
pub(super) struct Inventory {
    pub live: Vec<String>,
    /// The oldest comes first.
    pub kept: Vec<Kept>,
    pub removing: Vec<String>,
}

impl Inventory {
    pub async fn read(context: &Context) -> io::Result<Self> {
        Ok(Self::from_names(
            &context.host.list_directory(&context.config.volumes_dir()).await?,
        ))
    }

    pub fn from_names(names: &[String]) -> Self {
        let mut inventory = Self::default();
        for entry in names.iter().filter_map(|name| Entry::parse(name)) {
            match entry {
                Entry::Live(volume) => inventory.live.push(volume),
                Entry::Kept(kept) => inventory.kept.push(kept),
                Entry::Removing(volume) => inventory.removing.push(volume),
            }
        }
        inventory.live.sort();
        inventory.kept.sort();
        inventory
    }

    pub fn last_kept(&self, volume: &str) -> Option<&Kept> {
        self.kept.iter().rfind(|kept| kept.volume == volume)
    }
}

/// Updates the Node's annotation if it differs. The next call makes up for a failed request.
pub(super) async fn publish(context: &Context) -> io::Result<()> {
    let _guard = sharing::lock(context, PUBLISHING).await;
    let name = &context.config.node_name;
    let node = context.own_node.cache.get().and_then(|nodes| nodes.get(name));
    let Some(node) = node.filter(|_| context.config.simulated.is_none()) else {
        return Ok(());
    };
    let mut live = Inventory::read(context).await?.live;
    live.truncate(MAX_PUBLISHED);
    let wanted = (!live.is_empty()).then(|| live.join(","));
    if node
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(DIRECTORIES))
        == wanted.as_ref()
    {
        return Ok(());
    }
    let nodes: Api<Node> = Api::all(context.client.clone());
    let patch = Patch::Merge(json!({"metadata": {"annotations": {DIRECTORIES: wanted}}}));
    let patched = timeout(
        REQUEST_TIMEOUT,
        nodes.patch(name, &PatchParams::default(), &patch),
    )
    .await;
    if !matches!(patched, Ok(Ok(_))) {
        tracing::debug!("failed to publish the node's volumes");
    }
    Ok(())
}
