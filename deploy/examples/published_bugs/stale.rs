//! Bugs of stale states: the operator deletes what its cache shows as unwanted, although that cache is older
//! than one that it has acted on. The repaired operator reads from the API instead.

use crate::cluster::Cluster;
use crate::cluster::Kind::{
    self, Database, PersistentVolumeClaim, Pod, PodDisruptionBudget, Secret, Service, StatefulSet,
};
use crate::objects::{DB, is_terminating, owned, replicas, set, storage, storage_of_set};
use kube::api::DeleteParams;
use serde_json::{Value, json};

/// Keeps a StatefulSet, and a finalizer that runs `clean_up`.
async fn finalized(cluster: &Cluster, clean_up: impl AsyncFn() -> kube::Result<()>) -> kube::Result<()> {
    let Some(database) = cluster.cached(Database, DB).await? else {
        return Ok(());
    };
    let version = &database["metadata"]["resourceVersion"];
    let finalizers = |list: Value| json!({"metadata": {"resourceVersion": version, "finalizers": list}});
    if is_terminating(&database) {
        clean_up().await?;
        return cluster.patch(Database, DB, finalizers(Value::Null)).await;
    }
    if database["metadata"]["finalizers"].is_null() {
        cluster
            .patch(Database, DB, finalizers(json!(["bugs.example.com/clean-up"])))
            .await?;
    }
    cluster.ensure(StatefulSet, set(&database, DB)).await
}

pub async fn claims_by_label(cluster: &Cluster) -> kube::Result<()> {
    finalized(cluster, async || cluster.delete_claims(0).await).await
}

pub async fn claims_by_name(cluster: &Cluster) -> kube::Result<()> {
    let clean_up = async || match cluster.cached(PersistentVolumeClaim, "data-db-0").await? {
        Some(_) => cluster.delete(PersistentVolumeClaim, "data-db-0").await,
        None => Ok(()),
    };
    finalized(cluster, clean_up).await
}

pub async fn set_by_name(cluster: &Cluster) -> kube::Result<()> {
    finalized(cluster, async || cluster.delete(StatefulSet, DB).await).await
}

pub async fn claim_of_deleted_pod(cluster: &Cluster) -> kube::Result<()> {
    let Some((database, set)) = cluster.database_and_set().await? else {
        return Ok(());
    };
    cluster.scale(&set, replicas(&database)).await?;
    if cluster
        .cached(Pod, "db-1")
        .await?
        .is_some_and(|pod| is_terminating(&pod))
    {
        cluster.delete(PersistentVolumeClaim, "data-db-1").await?;
    }
    cluster.delete_claims(replicas(&database)).await
}

pub async fn budget(cluster: &Cluster) -> kube::Result<()> {
    let Some(database) = cluster.cached(Database, DB).await? else {
        return Ok(());
    };
    let limit = &database["spec"]["maxUnavailable"];
    let present = cluster.get(PodDisruptionBudget, DB).await?;
    if present.is_some_and(|budget| budget["spec"]["maxUnavailable"] != *limit) {
        cluster.delete(PodDisruptionBudget, DB).await?;
    }
    let spec = json!({"maxUnavailable": limit, "selector": {"matchLabels": {"app": DB}}});
    cluster
        .ensure(PodDisruptionBudget, owned(&database, DB, json!({"spec": spec})))
        .await
}

pub async fn unowned_secret(cluster: &Cluster) -> kube::Result<()> {
    match cluster.cached(Database, DB).await? {
        Some(_) => {
            cluster
                .ensure(Secret, json!({"metadata": {"name": "certificates"}}))
                .await
        }
        None => cluster.delete(Secret, "certificates").await,
    }
}

/// Keeps an object while the database has it enabled.
async fn optional(
    cluster: &Cluster,
    kind: Kind,
    name: &str,
    object: impl Fn(&Value) -> Value,
) -> kube::Result<()> {
    match cluster.cached(Database, DB).await? {
        Some(database) if database["spec"]["enabled"] == true => {
            cluster.ensure(kind, object(&database)).await
        }
        Some(_) => cluster.delete(kind, name).await,
        None => Ok(()),
    }
}

pub async fn config_servers(cluster: &Cluster) -> kube::Result<()> {
    optional(cluster, StatefulSet, "cfg", |database| set(database, "cfg")).await
}

pub async fn console(cluster: &Cluster) -> kube::Result<()> {
    let service = |database: &Value| owned(database, "ui", json!({"spec": {"ports": [{"port": 9000}]}}));
    optional(cluster, Service, "ui", service).await
}

pub async fn expansion(cluster: &Cluster) -> kube::Result<()> {
    let Some(database) = cluster.cached(Database, DB).await? else {
        return Ok(());
    };
    cluster.expand_claims(&database).await?;
    let present = cluster.get(StatefulSet, DB).await?;
    if present.is_some_and(|set| storage_of_set(&set) != storage(&database)) {
        cluster
            .delete_with(StatefulSet, DB, DeleteParams::orphan())
            .await?;
    }
    cluster.ensure(StatefulSet, set(&database, DB)).await
}

pub async fn scale_down(cluster: &Cluster) -> kube::Result<()> {
    let Some(database) = cluster.cached(Database, DB).await? else {
        return Ok(());
    };
    match cluster.get(StatefulSet, DB).await? {
        Some(set) => cluster.scale(&set, replicas(&database)).await?,
        None => cluster.create(StatefulSet, set(&database, DB)).await?,
    }
    cluster.delete_claims(replicas(&database)).await
}
