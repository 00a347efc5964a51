//! Runs two Deployments with one replica each, and leaves them to the faults.
//!
//! Each has a Service, and a headless one with the suffix `-pods`.

use super::requests::path_of;
use super::{Tenant, replica_set};
use crate::fields::{items, phase};
use anyhow::{bail, ensure};
use http::Method;
use serde_json::{Value, json};

/// Only its first pod becomes ready, as when its image can't be pulled any more.
pub(crate) const SHOP: &str = "shop";
/// It writes to a `ReadWriteOnce` volume that all nodes can mount.
pub(crate) const LEDGER: &str = "ledger";

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/applications/deployments";
const SERVICES: &str = "/api/v1/namespaces/applications/services";
const CLAIMS: &str = "/api/v1/namespaces/applications/persistentvolumeclaims";
const PODS: &str = "/api/v1/namespaces/applications/pods";
const GATE: &str = "example.com/started";

pub(super) async fn run(tenant: &Tenant) {
    let (modes, size) = (json!(["ReadWriteOnce"]), json!({"storage": "1Gi"}));
    let volume = json!({"metadata": {"name": LEDGER}, "spec": {"storageClassName": LEDGER,
        "accessModes": modes, "capacity": size, "hostPath": {"path": "/shared", "type": "DirectoryOrCreate"}}});
    tenant.create("/api/v1/persistentvolumes", &volume).await;
    let claim = json!({"metadata": {"name": LEDGER},
        "spec": {"storageClassName": LEDGER, "accessModes": modes, "resources": {"requests": size}}});
    tenant.create(CLAIMS, &claim).await;
    deploy(tenant, SHOP, |spec| {
        spec["readinessGates"] = json!([{"conditionType": GATE}])
    })
    .await;
    deploy(tenant, LEDGER, |spec| {
        spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": LEDGER}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    })
    .await;
    set_condition(tenant, SHOP, GATE, "True").await;
    // Let the agents come to rest. Otherwise the last steps of the start would cause another report.
    tenant.user.think(4_000, 5_000).await;
    // A node controller whose caches lag does this to the pods of a node that has returned.
    for _ in 0..4 {
        set_condition(tenant, LEDGER, "Ready", "False").await;
        tenant.user.think(50, 150).await;
    }
}

async fn deploy(tenant: &Tenant, app: &str, change_pod: impl FnOnce(&mut Value)) {
    for (name, address) in [(app.to_owned(), ""), (format!("{app}-pods"), "None")] {
        let service = json!({"metadata": {"name": name},
            "spec": {"clusterIP": address, "selector": {"app": app}, "ports": [{"port": 80}]}});
        tenant.create(SERVICES, &service).await;
    }
    let mut deployment = replica_set(app, 1);
    change_pod(&mut deployment["spec"]["template"]["spec"]);
    tenant.create(DEPLOYMENTS, &deployment).await;
}

async fn set_condition(tenant: &Tenant, app: &str, kind: &str, status: &str) {
    let attempt = async || {
        let pods = tenant.list(&format!("{PODS}?labelSelector=app%3D{app}")).await?;
        let [pod] = &pods[..] else {
            bail!("{app} has {} pods", pods.len())
        };
        ensure!(phase(pod) == "Running", "{}", pod["status"]);
        let mut conditions = items(pod, "/status/conditions").to_vec();
        conditions.retain(|condition| condition["type"] != kind);
        conditions.push(json!({"type": kind, "status": status}));
        let patch = json!({"metadata": {"resourceVersion": pod["metadata"]["resourceVersion"]},
            "status": {"conditions": conditions}});
        tenant
            .send(Method::PATCH, &format!("{}/status", path_of(PODS, pod)), &patch)
            .await
    };
    tenant.until("an application runs one pod", attempt).await;
}
