//! The cluster's record of its last backup, which `trireme status` shows.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::Path;
use trireme_host::requests;

/// ConfigMap that records the last backup.
const RECORD: &str = "trireme-last-backup";
pub(crate) const NAMESPACE: &str = "kube-system";

/// Time and path of the last backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    pub time: String,
    pub file: String,
}

/// Returns the record of the last backup, if there is one.
pub async fn last(client: &kube::Client) -> anyhow::Result<Option<Record>> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let map = requests::bounded(maps.get_opt(RECORD)).await?;
    let data = map.and_then(|map| map.data).unwrap_or_default();
    let text = |key: &str| data.get(key).cloned();
    Ok(text("time")
        .zip(text("file"))
        .map(|(time, file)| Record { time, file }))
}

/// Records in the cluster that a backup was saved to `file`.
pub async fn remember(client: &kube::Client, file: &Path, time: Timestamp) -> anyhow::Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let time = time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": RECORD}, "data": {"time": time, "file": file.display().to_string()}});
    let patch = PatchParams::apply("trireme").force();
    requests::bounded(maps.patch(RECORD, &patch, &Patch::Apply(map)))
        .await
        .map(drop)
}

/// Removes the record of the last backup, if that is at or below `place`.
pub(crate) async fn forget(client: &kube::Client, place: &Path) -> anyhow::Result<()> {
    if last(client)
        .await?
        .is_some_and(|record| Path::new(&record.file).starts_with(place))
    {
        let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
        requests::bounded(maps.delete(RECORD, &DeleteParams::default())).await?;
    }
    Ok(())
}
