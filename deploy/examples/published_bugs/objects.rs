//! The objects of a database, and the steps that several bugs share.

use crate::cluster::Cluster;
use crate::cluster::Kind::{Database, PersistentVolumeClaim, StatefulSet};
use serde_json::{Value, json};

/// The name of the database, and of its main StatefulSet.
pub const DB: &str = "db";

pub fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

pub fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

pub fn replicas(object: &Value) -> u64 {
    object["spec"]["replicas"].as_u64().unwrap_or(1)
}

pub fn storage(database: &Value) -> &str {
    database["spec"]["storage"].as_str().unwrap_or("1Mi")
}

pub fn storage_of_set(set: &Value) -> &Value {
    &set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"]
}

/// Gives `contents` a name, and the database as its owner.
pub fn owned(database: &Value, name: &str, mut contents: Value) -> Value {
    let owner = json!({"apiVersion": "bugs.example.com/v1", "kind": "Database", "name": DB, "uid": database["metadata"]["uid"]});
    contents["metadata"] = json!({"name": name, "labels": {"app": DB}, "ownerReferences": [owner]});
    contents
}

pub fn secret(database: &Value, name: &str) -> Value {
    owned(database, name, json!({"stringData": {"key": name}}))
}

pub fn pod_spec() -> Value {
    json!({"containers": [{"name": DB, "image": "trireme/hello:1"}]})
}

pub fn set(database: &Value, name: &str) -> Value {
    let labels = json!({"app": name});
    let claim = json!({"metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": storage(database)}}}});
    let spec = json!({"replicas": replicas(database), "selector": {"matchLabels": labels}, "podManagementPolicy": "Parallel",
        "template": {"metadata": {"labels": labels}, "spec": pod_spec()}, "volumeClaimTemplates": [claim]});
    owned(database, name, json!({"spec": spec}))
}

impl Cluster {
    /// Reads the database and its StatefulSet from the API, and creates a missing set.
    pub async fn database_and_set(&self) -> kube::Result<Option<(Value, Value)>> {
        let Some(database) = self.get(Database, DB).await? else {
            return Ok(None);
        };
        let found = self.get(StatefulSet, DB).await?;
        if found.is_none() {
            self.create(StatefulSet, set(&database, DB)).await?;
        }
        Ok(found.map(|set| (database, set)))
    }

    pub async fn scale(&self, set: &Value, count: u64) -> kube::Result<()> {
        if replicas(set) == count {
            Ok(())
        } else {
            self.patch(StatefulSet, DB, json!({"spec": {"replicas": count}}))
                .await
        }
    }

    /// Deletes the claims of the replicas from this ordinal on.
    pub async fn delete_claims(&self, from: u64) -> kube::Result<()> {
        for claim in self.list(PersistentVolumeClaim).await? {
            if name(&claim)
                .rsplit('-')
                .next()
                .and_then(|ordinal| ordinal.parse().ok())
                >= Some(from)
            {
                self.delete(PersistentVolumeClaim, name(&claim)).await?;
            }
        }
        Ok(())
    }

    pub async fn expand_claims(&self, database: &Value) -> kube::Result<()> {
        for claim in self.list(PersistentVolumeClaim).await? {
            // The sizes have one digit and one unit.
            if claim["spec"]["resources"]["requests"]["storage"].as_str() < Some(storage(database)) {
                let patch = json!({"spec": {"resources": {"requests": {"storage": storage(database)}}}});
                self.patch(PersistentVolumeClaim, name(&claim), patch).await?;
            }
        }
        Ok(())
    }

    pub async fn set_state(&self, state: &str) -> kube::Result<()> {
        self.patch(Database, DB, json!({"status": {"state": state}}))
            .await
    }
}
