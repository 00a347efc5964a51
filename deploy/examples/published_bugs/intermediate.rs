//! Bugs of intermediate states: the operator ends between two writes, and never makes the second one.

use crate::cluster::Cluster;
use crate::cluster::Kind::{Database, Pod, Secret, StatefulSet};
use crate::objects::{DB, is_terminating, owned, pod_spec, replicas, secret, storage, storage_of_set};
use kube::api::DeleteParams;
use serde_json::{Value, json};

/// Takes the first of two Secrets as the sign that both exist.
async fn pair(cluster: &Cluster, database: &Value, names: [&str; 2]) -> kube::Result<()> {
    if cluster.is_repaired || cluster.get(Secret, names[0]).await?.is_none() {
        for name in names {
            cluster.ensure(Secret, secret(database, name)).await?;
        }
    }
    Ok(())
}

pub async fn keystores(cluster: &Cluster) -> kube::Result<()> {
    match cluster.get(Database, DB).await? {
        Some(database) => pair(cluster, &database, ["ca-keystore", "keystore"]).await,
        None => Ok(()),
    }
}

pub async fn shard_certificates(cluster: &Cluster) -> kube::Result<()> {
    match cluster.get(Database, DB).await? {
        Some(database) if database["spec"]["enabled"] == true => {
            pair(cluster, &database, ["ssl", "ssl-internal"]).await
        }
        _ => Ok(()),
    }
}

/// Takes the second of two Secrets as the sign, and fails for good if the first one exists.
pub async fn issued_certificates(cluster: &Cluster) -> kube::Result<()> {
    let Some(database) = cluster.get(Database, DB).await? else {
        return Ok(());
    };
    if cluster.get(Secret, "ssl-internal").await?.is_none() {
        for object in ["ssl", "ssl-internal"].map(|name| secret(&database, name)) {
            if cluster.is_repaired {
                cluster.ensure(Secret, object).await?
            } else {
                cluster.create(Secret, object).await?
            }
        }
    }
    Ok(())
}

/// Notes a scale-down only after it has begun it. Without that note, the claim stays.
pub async fn scale_down(cluster: &Cluster) -> kube::Result<()> {
    let Some((database, set)) = cluster.database_and_set().await? else {
        return Ok(());
    };
    let wanted = replicas(&database);
    if wanted < replicas(&set) {
        if cluster.is_repaired {
            cluster.set_state("Ongoing").await?;
        }
        cluster.scale(&set, wanted).await?;
        return cluster.set_state("Ongoing").await;
    }
    if database["status"]["state"] == "Ongoing" {
        cluster.delete_claims(wanted).await?;
        cluster.set_state("Done").await?;
    }
    cluster.scale(&set, wanted).await
}

/// Notes that the pod must restart only after it has changed the configuration.
pub async fn configuration(cluster: &Cluster) -> kube::Result<()> {
    let Some(database) = cluster.get(Database, DB).await? else {
        return Ok(());
    };
    let data = json!({"data": {"properties": database["spec"]["config"]}});
    match cluster.get(Secret, "config").await? {
        None => cluster.create(Secret, owned(&database, "config", data)).await?,
        Some(present) if present["data"] != data["data"] => {
            if cluster.is_repaired {
                cluster.set_state("OutOfSync").await?;
            }
            cluster.patch(Secret, "config", data).await?;
            cluster.set_state("OutOfSync").await?;
        }
        Some(_) => {}
    }
    let database = cluster.get(Database, DB).await?.unwrap_or(database);
    if database["status"]["state"] == "OutOfSync" {
        cluster.delete(Pod, "node").await?;
        cluster.set_state("InSync").await?;
    }
    cluster
        .ensure(Pod, owned(&database, "node", json!({"spec": pod_spec()})))
        .await
}

/// Learns from the StatefulSet that the claims must grow, and deletes that set first.
pub async fn expansion(cluster: &Cluster) -> kube::Result<()> {
    let Some((database, set)) = cluster.database_and_set().await? else {
        return Ok(());
    };
    if !is_terminating(&set) && storage_of_set(&set) != storage(&database) {
        if cluster.is_repaired {
            cluster.expand_claims(&database).await?;
        }
        cluster
            .delete_with(StatefulSet, DB, DeleteParams::orphan())
            .await?;
        cluster.expand_claims(&database).await?;
    }
    Ok(())
}
