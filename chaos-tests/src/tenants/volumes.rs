//! Runs a pod with a provisioned volume, and deletes the claim while the pod uses it.
//! Also lets two claims compete for a volume that was made by hand.

use super::requests::path_of;
use super::{Tenant, pod};
use crate::fields::{phase, text, uid};
use anyhow::ensure;
use serde_json::{Value, json};

const CLAIMS: &str = "/api/v1/namespaces/volumes/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const PODS: &str = "/api/v1/namespaces/volumes/pods";

pub(super) async fn run(tenant: &Tenant) {
    while let Some(round) = tenant.next_round().await {
        provision(tenant, &format!("data-{round}")).await;
        compete(tenant, &format!("manual-{round}")).await;
    }
}

fn claim(name: &str, class: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {
        "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

async fn provision(tenant: &Tenant, name: &str) {
    let claim = tenant.create(CLAIMS, &claim(name, "standard")).await;
    let mut pod = pod("archive", "archive:1");
    pod["metadata"]["name"] = name.into();
    pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let pod = tenant.create(PODS, &pod).await;
    let runs = async || {
        let pod = tenant.get(&path_of(PODS, &pod)).await?;
        ensure!(phase(&pod) == "Running", "{}", pod["status"]);
        Ok(())
    };
    tenant.until("a pod with a new claim runs", runs).await;
    tenant.delete(CLAIMS, &claim).await;
    tenant.user.think(300, 1_500).await;
    tenant.delete(PODS, &pod).await;
    let is_reclaimed = async || {
        tenant.is_gone(CLAIMS, &claim).await?;
        for volume in tenant.list(VOLUMES).await? {
            ensure!(
                text(&volume, "/spec/claimRef/uid") != uid(&claim),
                "{}",
                volume["status"]
            );
        }
        Ok(())
    };
    tenant
        .until("an unused claim is deleted with its volume", is_reclaimed)
        .await;
}

async fn compete(tenant: &Tenant, class: &str) {
    let claims = [
        tenant.create(CLAIMS, &claim(&format!("{class}-a"), class)).await,
        tenant.create(CLAIMS, &claim(&format!("{class}-b"), class)).await,
    ];
    let volume = json!({"metadata": {"name": class}, "spec": {"storageClassName": class,
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}}});
    let volume = tenant.create(VOLUMES, &volume).await;
    let is_bound = async || {
        let has_won = |claim: &Value| claim["spec"]["volumeName"] == class && phase(claim) == "Bound";
        ensure!(
            tenant.list(CLAIMS).await?.iter().any(has_won),
            "no claim has {class}"
        );
        Ok(())
    };
    tenant.until("an available volume is bound", is_bound).await;
    tenant.delete(VOLUMES, &volume).await;
    for claim in &claims {
        tenant.delete(CLAIMS, claim).await;
    }
    let is_gone = async || tenant.is_gone(VOLUMES, &volume).await;
    tenant.until("a released volume can be deleted", is_gone).await;
}
