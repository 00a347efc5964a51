//! The fault `rollout`: restarts the workload of a pod, as `kubectl rollout restart` does.

use crate::oracles::controller;
use crate::readiness::{KINDS, ROLLOUT};
use anyhow::Context as _;
use serde_json::{Value, json};
use trireme_host::requests;

/// Sets the annotation of the pods' template to `stamp`. Returns why that can have no effect, if so.
pub async fn restart(client: &kube::Client, pod: &str, stamp: &str) -> anyhow::Result<Option<&'static str>> {
    let (namespace, name) = pod.split_once('/').context("the pod has no namespace")?;
    let pod = requests::get(client, &format!("/api/v1/namespaces/{namespace}/pods/{name}")).await?;
    let pod: Value = serde_json::from_str(&pod)?;
    let path = controller(&pod).and_then(|(kind, name)| {
        let (_, resource) = KINDS.iter().find(|(known, _)| *known == kind)?;
        Some(format!("/apis/apps/v1/namespaces/{namespace}/{resource}/{name}"))
    });
    let Some(path) = path else {
        return Ok(Some("belongs to no Deployment, StatefulSet or DaemonSet"));
    };
    let workload: Value = serde_json::from_str(&requests::get(client, &path).await?)?;
    if workload["spec"]["paused"] == true || workload["spec"]["updateStrategy"]["type"] == "OnDelete" {
        return Ok(Some(
            "belongs to a workload that is paused or has the strategy OnDelete",
        ));
    }
    let patch = json!({"spec": {"template": {"metadata": {"annotations": {ROLLOUT: stamp}}}}});
    let request = http::Request::patch(path)
        .header(http::header::CONTENT_TYPE, "application/merge-patch+json")
        .body(serde_json::to_vec(&patch)?)?;
    requests::bounded(client.request_text(request)).await?;
    Ok(None)
}
