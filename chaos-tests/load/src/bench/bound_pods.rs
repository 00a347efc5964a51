//! One watch that reports each pod once, when it has got a node.

use crate::client::Client;
use anyhow::ensure;
use serde::Deserialize;
use std::collections::HashSet;

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub name: String,
    pub namespace: String,
    uid: String,
    pub resource_version: String,
    deletion_timestamp: Option<String>,
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    object: Object,
}

#[derive(Deserialize)]
struct Object {
    #[serde(default)]
    metadata: Metadata,
}

/// Calls `report` for every bound pod. Fails if one is deleted, which no load asks for.
pub async fn follow(
    connection: Client,
    mut report: impl FnMut(Metadata) -> anyhow::Result<()>,
) -> anyhow::Result<!> {
    const FROM_ALL_PODS: &str = "0";
    let mut seen = HashSet::new();
    let mut version = FROM_ALL_PODS.to_owned();
    // A server may end a watch at any time.
    loop {
        let path = format!("/api/v1/pods?watch=1&fieldSelector=spec.nodeName!%3D&resourceVersion={version}");
        let mut watch = connection.watch(&path).await?;
        while let Some(events) = watch.next::<Event>().await? {
            for event in events {
                if event.kind == "ERROR" {
                    FROM_ALL_PODS.clone_into(&mut version);
                    continue;
                }
                let pod = event.object.metadata;
                ensure!(
                    pod.deletion_timestamp.is_none(),
                    "the pod {} was evicted",
                    pod.name
                );
                version.clone_from(&pod.resource_version);
                if seen.insert(pod.uid.clone()) {
                    report(pod)?;
                }
            }
        }
    }
}
