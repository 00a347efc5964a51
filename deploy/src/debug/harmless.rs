//! Reduces objects to what is known to be harmless.
//!
//! Keys, numbers and booleans stay. A string stays only in a field that is listed here, so the text of a new
//! or unknown field is left out. Each list has names that are separated by spaces.

use serde_json::Value;

const LEFT_OUT: &str = "(left out)";
/// Fields that hold names, addresses, amounts, or the words of an enumeration.
const FIELDS: &str = "accessModes action address addresses admissionReviewVersions apiGroup apiGroups apiVersions architecture \
    averageValue cidr clusterIP clusterIPs component containerID driver effect except externalIPs fieldPath finalizers group \
    holderIdentity host hostIP hostname hosts image imageID ip ipFamilies key kind maxSurge maxUnavailable medium \
    minAvailable mountPath name names namespace operatingSystem operations operator osImage phase plural podCIDR podCIDRs \
    podIP policyTypes port protocol provisioner qosClass reason reportingComponent reportingInstance resource resources \
    schedule scheme scope sessionAffinity sideEffects singular sizeLimit status storedVersions strategy subPath subdomain \
    targetPort timeZone topologyKey type uid values version whenDeleted whenScaled whenUnsatisfiable zone \
    finishedAt startedAt timeAdded";
/// By the conventions of the API, fields with these endings are like [`FIELDS`].
const ENDINGS: &str = "Mode Name Policy Revision Time Timestamp Type Version";
/// Fields that are harmless with all that is in them.
const TREES: &str = "allocatable allocatedResources capabilities capacity hard hostPath labels limits local matchLabels \
    nodeSelector overhead requests selector taints tolerations used";
/// Maps whose keys are chosen by users, and so say nothing about their values.
const FREE_MAPS: &str = "annotations options parameters userAnnotations volumeAttributes";
/// The keys in such maps that are known.
const ANNOTATIONS: &str = "deployment.kubernetes.io/desired-replicas deployment.kubernetes.io/max-replicas \
    deployment.kubernetes.io/revision kubectl.kubernetes.io/restartedAt kubernetes.io/config.source \
    pv.kubernetes.io/bind-completed pv.kubernetes.io/bound-by-controller pv.kubernetes.io/provisioned-by \
    storageclass.kubernetes.io/is-default-class volume.kubernetes.io/selected-node volume.kubernetes.io/storage-provisioner";
/// The fields whose `message` explains a state. Events are the `items` of their list.
const WITH_MESSAGE: &str = "conditions items status waiting";
/// The reasons whose messages quote a container's command, request or output.
const QUOTING_REASONS: &str =
    "FailedPostStartHook FailedPreStopHook PostStartHookError ProbeWarning RunContainerError Unhealthy";
/// Fields that are long and of no help.
const BULKY: &str = "managedFields openAPIV3Schema";

/// Replaces all other strings in a list of objects.
pub fn keep_harmless(list: &mut Value) {
    visit("", list);
}

fn visit(field: &str, value: &mut Value) {
    match value {
        _ if has(TREES, field) => {}
        Value::String(_) if !is_harmless(field) => *value = LEFT_OUT.into(),
        Value::Array(items) => items.iter_mut().for_each(|item| visit(field, item)),
        Value::Object(entries) if has(FREE_MAPS, field) => {
            for (_, value) in entries.iter_mut().filter(|(key, _)| !has(ANNOTATIONS, key)) {
                *value = LEFT_OUT.into();
            }
        }
        Value::Object(fields) => {
            fields.retain(|name, _| !has(BULKY, name));
            let reason = fields.get("reason").and_then(Value::as_str).unwrap_or_default();
            let keeps_message = has(WITH_MESSAGE, field) && !has(QUOTING_REASONS, reason);
            for (name, value) in fields {
                if name != "message" || !keeps_message {
                    visit(name, value);
                }
            }
        }
        _ => {}
    }
}

fn is_harmless(field: &str) -> bool {
    has(FIELDS, field) || ENDINGS.split(' ').any(|ending| field.ends_with(ending))
}

fn has(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

#[cfg(test)]
mod tests {
    use super::{LEFT_OUT, keep_harmless};
    use serde_json::{Value, json};

    fn objects(secret: &str) -> Value {
        let request = json!({"httpGet": {"port": "web", "path": secret, "httpHeaders": [{"name": "X-Key", "value": secret}]}});
        json!({"items": [
            {"metadata": {"name": "p", "labels": {"app": "shop"}, "creationTimestamp": "2026-01-01T00:00:00Z",
                "annotations": {"kapp.k14s.io/original": secret, "name": secret, "deployment.kubernetes.io/revision": "2"}},
             "spec": {"nodeName": "n1", "priority": 7, "fieldOfTomorrow": secret,
                "volumes": [{"name": "v", "csi": {"driver": "d", "volumeAttributes": {"key": secret}}}],
                "containers": [{"image": "shop:1", "command": [secret], "args": [secret], "livenessProbe": request,
                    "resources": {"limits": {"cpu": "1"}}, "lifecycle": {"preStop": request},
                    "env": [{"name": "A", "value": secret}, {"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "x"}}}]}]},
             "status": {"conditions": [{"type": "Ready", "status": "False", "message": "not ready"}],
                "containerStatuses": [{"state": {"terminated": {"reason": "Error", "message": secret}}}]}},
            {"provisioner": "d", "parameters": {"key": secret}, "mountOptions": [secret]},
            {"webhooks": [{"clientConfig": {"url": secret, "caBundle": secret}}]},
            {"reason": "FailedScheduling", "message": "0/1 nodes are available"},
            {"reason": "Unhealthy", "message": secret},
        ]})
    }

    #[test]
    fn only_text_that_is_known_to_be_harmless_stays() {
        let mut list = objects("hunter2");
        list["items"][0]["metadata"]["managedFields"] = json!([{}]);
        keep_harmless(&mut list);
        assert_eq!(list, objects(LEFT_OUT));
    }
}
