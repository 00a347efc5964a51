//! Bugs of unobserved states: the result depends on a version of an object that the operator may never see.

use crate::cluster::Cluster;
use crate::cluster::Kind::PersistentVolumeClaim;
use crate::objects::replicas;

/// Deletes a claim only if it has seen the pod while that was terminating.
pub async fn claim_of_deleted_pod(cluster: &Cluster) -> kube::Result<()> {
    let Some((database, set)) = cluster.database_and_set().await? else {
        return Ok(());
    };
    cluster.scale(&set, replicas(&database)).await?;
    if cluster.is_repaired {
        return cluster.delete_claims(replicas(&database)).await;
    }
    while let Ok(pod) = cluster.terminating.lock().await.try_recv() {
        let claim = format!("data-{pod}");
        // Only the missed event may lose the claim, and no failed request.
        while replicas(&database) == 1 && cluster.delete(PersistentVolumeClaim, &claim).await.is_err() {
            tokio::time::sleep(crate::RETRY_DELAY).await;
        }
    }
    Ok(())
}

/// Refuses to go from two or more replicas to none.
pub async fn scale_to_zero(cluster: &Cluster) -> kube::Result<()> {
    let Some((database, set)) = cluster.database_and_set().await? else {
        return Ok(());
    };
    match (replicas(&set), replicas(&database)) {
        (present @ 2.., 0) if cluster.is_repaired => cluster.scale(&set, present - 1).await,
        (2.., 0) => Ok(()),
        (_, wanted) => cluster.scale(&set, wanted).await,
    }
}

/// Refuses to scale down.
pub async fn scale_down(cluster: &Cluster) -> kube::Result<()> {
    match cluster.database_and_set().await? {
        Some((database, set)) if cluster.is_repaired || replicas(&database) > replicas(&set) => {
            cluster.scale(&set, replicas(&database)).await
        }
        _ => Ok(()),
    }
}

/// Ignores a spec with fewer replicas than its replication factor.
pub async fn replication_factor(cluster: &Cluster) -> kube::Result<()> {
    let Some((database, set)) = cluster.database_and_set().await? else {
        return Ok(());
    };
    let factor = database["spec"]["factor"].as_u64().unwrap_or(1);
    if cluster.is_repaired || replicas(&database) >= factor {
        cluster.scale(&set, replicas(&database).max(factor)).await
    } else {
        Ok(())
    }
}
