//! Edits the objects of a backup for the cluster that is restored from it.

use apiserver_server::Codec;
use bytes::Bytes;
use controllers::NODE_RESTORED;
use jiff::Timestamp;
use kuberules::folder_volumes::PROVISIONER;
use kuberules::hold;
use kuberules::status::{NODE_OF_ORIGINAL, SILENT_SINCE_RESTORE};
use serde_json::{Value, json};
use std::net::IpAddr;
use trireme_formats::identity::Relation;

pub const NODES: &str = "/registry/nodes/";
/// The Node conditions that the node's agent reports itself.
const REPORTED: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
/// The taint for nodes whose `Ready` condition is `Unknown`.
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

pub type Edit = fn(Value, Timestamp) -> Value;

/// Returns the edits, each with the prefix of its keys.
pub fn edits(relation: Relation, has_new_trust: bool) -> Vec<(&'static str, Edit)> {
    let silence: Edit = match relation {
        Relation::Copy => |node, now| unreachable(node, now, NODE_OF_ORIGINAL),
        Relation::Successor => |node, now| unreachable(node, now, SILENT_SINCE_RESTORE),
    };
    let mut edits = vec![(NODES, silence)];
    if has_new_trust {
        edits.push(("/registry/secrets/", without_token));
    }
    if relation == Relation::Copy {
        edits.extend::<[(&str, Edit); _]>([
            (NODES, without_addresses),
            ("/registry/namespaces/", held),
            ("/registry/pods/", unscheduled),
            ("/registry/services/", |service, _| {
                without(service, "/status/loadBalancer", &["ingress"])
            }),
            ("/registry/endpoints/", without_pods),
            ("/registry/discovery.k8s.io/endpointslices/", without_pods),
            ("/registry/persistentvolumes/", retained),
            (
                "/registry/snapshot.storage.k8s.io/volumesnapshotcontents/",
                retained,
            ),
        ]);
    }
    edits
}

/// Returns the object that is stored at `key`, if it can be read.
pub fn decode(codec: &Codec, key: &str, value: &Bytes) -> Option<Value> {
    let object = serde_json::from_slice(&codec.open(key.as_bytes(), value).ok()?);
    object.ok().filter(Value::is_object)
}

/// Returns a Node's IP addresses.
pub fn addresses(node: &Value) -> Vec<IpAddr> {
    let entries = node["status"]["addresses"].as_array().into_iter().flatten();
    entries
        .filter_map(|entry| entry["address"].as_str()?.parse().ok())
        .collect()
}

fn without(mut object: Value, parent: &str, fields: &[&str]) -> Value {
    if let Some(Value::Object(parent)) = object.pointer_mut(parent) {
        parent.retain(|field, _| !fields.contains(&field.as_str()));
    }
    object
}

fn held(mut namespace: Value, _: Timestamp) -> Value {
    namespace["metadata"]["labels"][hold::LABEL] = "true".into();
    namespace
}

/// Takes a pod off its node, because a node of the copy may have the same name and would run it at once.
/// It is scheduled again when its namespace is released.
fn unscheduled(pod: Value, _: Timestamp) -> Value {
    let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let is_mirror = pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_string();
    if has_ended || is_mirror || !pod["spec"]["nodeName"].is_string() {
        return without(pod, "/status", &["podIP", "podIPs", "hostIP", "hostIPs"]);
    }
    let mut pod = without(pod, "/spec", &["nodeName"]);
    let class = pod["status"].get("qosClass").cloned();
    pod["status"] = json!({"phase": "Pending"});
    if let Some(class) = class {
        pod["status"]["qosClass"] = class;
    }
    pod
}

/// The API servers issue a new token for such a Secret.
fn without_token(secret: Value, _: Timestamp) -> Value {
    if secret["type"] == "kubernetes.io/service-account-token" {
        without(secret, "/data", &["token", "ca.crt"])
    } else {
        secret
    }
}

/// Without a node's address, nobody calls its agent or routes to its pods. CNI plugins note it in annotations.
/// Without its ids, no driver or autoscaler finds its machine.
fn without_addresses(mut node: Value, _: Timestamp) -> Value {
    let addresses: Vec<_> = addresses(&node).iter().map(ToString::to_string).collect();
    let has_address = |text: &str| addresses.iter().any(|address| text.contains(address));
    if let Some(Value::Object(annotations)) = node.pointer_mut("/metadata/annotations") {
        annotations.retain(|_, value| !value.as_str().is_some_and(has_address));
    }
    let node = without(
        node,
        "/metadata/annotations",
        &["csi.volume.kubernetes.io/nodeid"],
    );
    let node = without(node, "/spec", &["providerID"]);
    without(node, "/status", &["addresses", "volumesAttached", "volumesInUse"])
}

/// Removes the pods from Endpoints or from an EndpointSlice.
fn without_pods(mut object: Value, _: Timestamp) -> Value {
    let is_pod = |entry: &Value| entry["targetRef"]["kind"] == "Pod";
    let has_pod = |entries: &Value| {
        entries
            .as_array()
            .is_some_and(|entries| entries.iter().any(is_pod))
    };
    for field in ["endpoints", "subsets"] {
        if let Some(Value::Array(entries)) = object.get_mut(field) {
            entries.retain(|entry| {
                !(is_pod(entry) || has_pod(&entry["addresses"]) || has_pod(&entry["notReadyAddresses"]))
            });
        }
    }
    object
}

/// Keeps a storage driver in the copy from deleting the original's disk or snapshot.
fn retained(mut object: Value, _: Timestamp) -> Value {
    if object["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] != PROVISIONER {
        for field in ["/spec/persistentVolumeReclaimPolicy", "/spec/deletionPolicy"] {
            if let Some(policy) = object.pointer_mut(field) {
                *policy = "Retain".into();
            }
        }
    }
    object
}

/// Marks a node as the node lifecycle controller does after missed heartbeats, but leaves the
/// status of its pods unchanged.
fn unreachable(mut node: Value, now: Timestamp, message: &str) -> Value {
    let now = now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let conditions = node["status"]["conditions"].as_array_mut();
    for condition in conditions.into_iter().flatten() {
        if !REPORTED.iter().any(|kind| condition["type"] == *kind) {
            continue;
        }
        // A restore of a copy doesn't make the original's nodes its own.
        if condition["message"] != NODE_OF_ORIGINAL {
            condition["message"] = message.into();
        }
        if condition["status"] != "Unknown" {
            condition["status"] = "Unknown".into();
            condition["reason"] = NODE_RESTORED.into();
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
    use super::*;

    fn amended(relation: Relation, key: &str, object: &Value) -> Value {
        let edits = edits(relation, relation == Relation::Copy)
            .into_iter()
            .filter(|(prefix, _)| key.starts_with(prefix));
        edits.fold(object.clone(), |object, (_, edit)| {
            edit(object, Timestamp::UNIX_EPOCH)
        })
    }

    #[test]
    fn only_a_successor_keeps_what_leads_to_the_original() {
        let ip = "192.0.2.7";
        let node = json!({"metadata": {"annotations": {"flannel.alpha.coreos.com/public-ip": ip}},
                          "status": {"addresses": [{"type": "InternalIP", "address": ip}]}});
        let pod =
            json!({"status": {"podIP": ip, "podIPs": [{"ip": ip}], "hostIP": ip, "hostIPs": [{"ip": ip}]}});
        let slice = json!({"endpoints": [{"addresses": [ip], "targetRef": {"kind": "Pod"}}]});
        let endpoints = json!({"subsets": [{"addresses": [{"ip": ip, "targetRef": {"kind": "Pod"}}]}]});
        let service = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
        let token = json!({"type": "kubernetes.io/service-account-token", "data": {"token": "signed"}});
        let disk = json!({"spec": {"csi": {}, "persistentVolumeReclaimPolicy": "Delete"}});
        for (key, object, lead) in [
            ("/registry/nodes/n", node, ip),
            ("/registry/pods/a/p", pod, ip),
            ("/registry/discovery.k8s.io/endpointslices/a/s", slice, ip),
            ("/registry/endpoints/a/s", endpoints, ip),
            ("/registry/services/a/s", service, ip),
            ("/registry/secrets/a/t", token, "signed"),
            ("/registry/persistentvolumes/v", disk, "Delete"),
        ] {
            let has_lead = |relation| amended(relation, key, &object).to_string().contains(lead);
            assert!(
                has_lead(Relation::Successor) && !has_lead(Relation::Copy),
                "{key}"
            );
        }
    }

    #[test]
    fn only_a_copy_holds_its_namespaces_and_takes_running_pods_off_their_nodes() {
        let namespace = json!({"metadata": {"name": "a"}});
        let pod =
            |phase| json!({"spec": {"nodeName": "n"}, "status": {"phase": phase, "qosClass": "Burstable"}});
        let copied = |key, object| amended(Relation::Copy, key, &object);
        assert_eq!(
            amended(Relation::Successor, "/registry/namespaces/a", &namespace),
            namespace
        );
        assert_eq!(
            amended(Relation::Successor, "/registry/pods/a/p", &pod("Running")),
            pod("Running")
        );
        assert_eq!(
            copied("/registry/namespaces/a", namespace)["metadata"]["labels"][hold::LABEL],
            "true"
        );
        assert_eq!(
            copied("/registry/pods/a/p", pod("Running")),
            json!({"spec": {}, "status": {"phase": "Pending", "qosClass": "Burstable"}})
        );
        assert_eq!(copied("/registry/pods/a/p", pod("Succeeded")), pod("Succeeded"));
    }

    #[test]
    fn a_copy_keeps_what_users_have_written() {
        for (key, object) in [
            (
                "/registry/secrets/a/s",
                json!({"type": "Opaque", "data": {"token": "mine"}}),
            ),
            (
                "/registry/endpoints/a/s",
                json!({"subsets": [{"addresses": [{"ip": "192.0.2.9"}]}]}),
            ),
            ("/registry/pods/a/p", json!({"spec": {}})),
        ] {
            assert_eq!(amended(Relation::Copy, key, &object), object);
        }
    }

    #[test]
    fn a_node_of_the_past_takes_no_pods_and_keeps_the_rest() {
        let node = json!({"metadata": {"name": "w"}, "spec": {"podCIDR": "10.1.0.0/24"}, "status": {"conditions": [
            {"type": "Ready", "status": "True", "reason": "KubeletReady", "lastHeartbeatTime": "2026-01-01T00:00:00Z"},
            {"type": "Mine", "status": "True"},
        ]}});
        let node = unreachable(node, Timestamp::UNIX_EPOCH, "");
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
        assert_eq!(unreachable(node.clone(), Timestamp::UNIX_EPOCH, ""), node);
    }

    #[test]
    fn a_node_that_was_lost_before_the_backup_stays_lost_and_tells_of_the_restore() {
        let node = json!({"status": {"conditions": [
            {"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown"},
        ]}});
        for (relation, message) in [
            (Relation::Successor, SILENT_SINCE_RESTORE),
            (Relation::Copy, NODE_OF_ORIGINAL),
        ] {
            assert_eq!(
                amended(relation, "/registry/nodes/n", &node)["status"]["conditions"],
                json!([{"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown", "message": message}])
            );
        }
    }

    #[test]
    fn the_nodes_of_the_original_stay_foreign_when_a_copy_is_restored() {
        let node = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        let in_copy = amended(Relation::Copy, "/registry/nodes/n", &node);
        let restored = amended(Relation::Successor, "/registry/nodes/n", &in_copy);
        assert_eq!(restored["status"]["conditions"][0]["message"], NODE_OF_ORIGINAL);
    }
}
