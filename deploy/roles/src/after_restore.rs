//! Corrects stale machine state in a restored store: API servers that may no longer exist, and nodes that
//! look ready although they haven't reported since the backup.

use anyhow::Context as _;
use apiserver_server::Codec;
use apiserver_server::store_health::MACHINES;
use controllers::NODE_RESTORED;
use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_config::store::{ORDER, StoreClient, TURN, UPGRADES};

/// Key prefix of the API servers' endpoint leases.
const API_SERVERS: &str = "/registry/masterleases";
const NODES: &str = "/registry/nodes/";
/// The Node conditions that the node's agent reports itself.
const REPORTED: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
/// The taint for nodes whose `Ready` condition is `Unknown`.
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// Deletes the servers' leases and records, and marks the nodes as unreachable, so that no pod is bound to a
/// node before it has reported again. The store must have no other clients. An empty store isn't changed.
pub async fn forget(store: &StoreClient, codec: &Codec, now: Timestamp) -> anyhow::Result<()> {
    store.remove(API_SERVERS, true).await?;
    store.remove(MACHINES.trim_end_matches('/'), true).await?;
    // The backup may have been taken during a rollout, perhaps the very one that is being taken back.
    for key in [TURN, ORDER, UPGRADES.trim_end_matches('/')] {
        store.remove(key, true).await?;
    }
    for key in store.keys(NODES).await? {
        let Some(stored) = store.bytes(&key).await? else {
            continue;
        };
        let read = || {
            anyhow::Ok(serde_json::from_slice(
                &codec.open(key.as_bytes(), &stored.content)?,
            )?)
        };
        let node = unreachable(read().with_context(|| format!("failed to read {key}"))?, now);
        let value = codec.seal(&key, &serde_json::to_vec(&node)?);
        store.replace_bytes(&key, stored.revision, &value).await?;
    }
    Ok(())
}

/// Marks a node as the node lifecycle controller does after missed heartbeats, but leaves the
/// status of its pods unchanged.
fn unreachable(mut node: Value, now: Timestamp) -> Value {
    let now = now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let conditions = node["status"]["conditions"].as_array_mut();
    for condition in conditions.into_iter().flatten() {
        let is_reported = REPORTED.iter().any(|kind| condition["type"] == *kind);
        if is_reported && condition["status"] != "Unknown" {
            condition["status"] = "Unknown".into();
            condition["reason"] = NODE_RESTORED.into();
            condition["message"] = "The cluster was restored from a backup.".into();
            condition["lastTransitionTime"] = now.clone().into();
        }
    }
    let taints = &mut node["spec"]["taints"];
    if !taints.is_array() {
        *taints = json!([]);
    }
    if let Some(taints) = taints.as_array_mut()
        && !taints
            .iter()
            .any(|taint| taint["key"] == UNREACHABLE && taint["effect"] == "NoSchedule")
    {
        taints.push(json!({"key": UNREACHABLE, "effect": "NoSchedule", "timeAdded": now}));
    }
    node
}

#[cfg(test)]
mod tests {
    use super::unreachable;
    use jiff::Timestamp;
    use serde_json::json;

    #[test]
    fn a_node_of_the_past_takes_no_pods_and_keeps_the_rest() {
        let node = json!({"metadata": {"name": "w"}, "spec": {"podCIDR": "10.1.0.0/24"}, "status": {"conditions": [
            {"type": "Ready", "status": "True", "reason": "KubeletReady", "lastHeartbeatTime": "2026-01-01T00:00:00Z"},
            {"type": "Mine", "status": "True"},
        ]}});
        let node = unreachable(node, Timestamp::UNIX_EPOCH);
        let ready = &node["status"]["conditions"][0];
        assert_eq!(
            (&ready["status"], &ready["reason"]),
            (&json!("Unknown"), &json!("ClusterRestored"))
        );
        assert_eq!(ready["lastHeartbeatTime"], "2026-01-01T00:00:00Z");
        assert_eq!(node["status"]["conditions"][1]["status"], "True");
        assert_eq!(node["spec"]["podCIDR"], "10.1.0.0/24");
        let taint = json!({"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule", "timeAdded": "1970-01-01T00:00:00Z"});
        assert_eq!(node["spec"]["taints"], json!([taint]));
        assert_eq!(unreachable(node.clone(), Timestamp::UNIX_EPOCH), node);
    }
}
