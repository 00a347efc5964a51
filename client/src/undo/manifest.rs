//! Separates what a user wants of an object from what the cluster has added to it.

use crate::history::difference::remove;
use crate::subject::{items, text};
use kuberules::status::is_terminal_phase;
use serde_json::Value;

const SERVER_METADATA: [&str; 7] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
];
/// The annotations in which controllers keep their state.
const CONTROLLER_ANNOTATIONS: [&str; 7] = [
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
];
/// The ConfigMaps and Secrets in `kube-system` to which servers copy their settings, authorities
/// and revocations.
const OWN_RECORDS: [&str; 8] = [
    "trireme-authorities",
    "trireme-images",
    "trireme-nodes",
    "trireme-revocations",
    "trireme-settings",
    "trireme-settings-files",
    "trireme-upgrade",
    "trireme-wireguard",
];
/// The labels that hold a Job's UID.
const JOB_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

/// Returns the kind of a built-in object. A custom resource may have the same kind, and none of its rules.
pub fn built_in_kind(object: &Value) -> &str {
    let group = text(&object["apiVersion"])
        .split_once('/')
        .map_or("", |(group, _)| group);
    if group.contains('.') && !group.ends_with(".k8s.io") {
        ""
    } else {
        text(&object["kind"])
    }
}

pub fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

pub fn owners(object: &Value) -> impl Iterator<Item = &Value> {
    items(&object["metadata"]["ownerReferences"])
}

pub fn has_controller(object: &Value) -> bool {
    owners(object).any(|owner| owner["controller"] == true)
}

pub fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

/// Whether the cluster makes this object by itself. A new claim would be empty, and a new Secret would have
/// another password, so they don't count.
pub fn is_derived(object: &Value) -> bool {
    let metadata = &object["metadata"];
    match built_in_kind(object) {
        "PersistentVolumeClaim" => owners(object).any(|owner| owner["kind"] == "Pod"),
        "Secret" => false,
        "ConfigMap" if metadata["name"] == "kube-root-ca.crt" => true,
        "Endpoints" if metadata["labels"]["endpoints.kubernetes.io/managed-by"] == "endpoint-controller" => {
            true
        }
        _ => has_controller(object),
    }
}

/// Whether machines would follow an earlier state of this object, against the cluster's real one.
pub fn is_own_record(object: &Value) -> bool {
    let metadata = &object["metadata"];
    matches!(built_in_kind(object), "ConfigMap" | "Secret")
        && metadata["namespace"] == "kube-system"
        && OWN_RECORDS.contains(&text(&metadata["name"]))
}

/// Whether it is a pod or a Job that has ended.
pub fn has_ended(object: &Value) -> bool {
    let status = &object["status"];
    match built_in_kind(object) {
        "Pod" => is_terminal_phase(text(&status["phase"])),
        "Job" => items(&status["conditions"]).any(|condition| {
            matches!(text(&condition["type"]), "Complete" | "Failed") && condition["status"] == "True"
        }),
        _ => false,
    }
}

/// Returns what is written to create the object again. A Service keeps its addresses, and a claim its volume.
pub fn for_creation(object: &Value) -> Value {
    let mut manifest = object.clone();
    remove(&mut manifest, "", "status");
    for field in SERVER_METADATA {
        remove(&mut manifest, "/metadata", field);
    }
    for name in CONTROLLER_ANNOTATIONS {
        remove(&mut manifest, "/metadata/annotations", name);
    }
    if manifest["metadata"]["annotations"]
        .as_object()
        .is_some_and(serde_json::Map::is_empty)
    {
        remove(&mut manifest, "/metadata", "annotations");
    }
    match built_in_kind(object) {
        "Pod" => {
            for field in ["nodeName", "ephemeralContainers"] {
                remove(&mut manifest, "/spec", field);
            }
        }
        "Job" if object["spec"]["manualSelector"] != true => {
            remove(&mut manifest, "/spec", "selector");
            for label in JOB_LABELS {
                remove(&mut manifest, "/metadata/labels", label);
                remove(&mut manifest, "/spec/template/metadata/labels", label);
            }
        }
        _ => {}
    }
    manifest
}

/// Returns the fields that an update may take back. Finalizers and what is allocated stay as they are.
pub fn for_update(object: &Value) -> Value {
    let mut manifest = for_creation(object);
    remove(&mut manifest, "/metadata", "finalizers");
    let allocated: &[&str] = match built_in_kind(object) {
        "Service" if object["spec"]["clusterIP"] != "None" => &["clusterIP", "clusterIPs"],
        "PersistentVolumeClaim" => &["volumeName"],
        "PersistentVolume" => &["claimRef"],
        _ => &[],
    };
    for field in allocated {
        remove(&mut manifest, "/spec", field);
    }
    manifest
}

/// Removes those of a Service's addresses and node ports that `refusal` says it can't have, so that it gets
/// new ones. Returns what was given up.
pub fn release(service: &mut Value, refusal: &str) -> Option<String> {
    let spec = &mut service["spec"];
    if refusal.contains("spec.clusterIP") && !matches!(text(&spec["clusterIP"]), "" | "None") {
        let lost = format!("cluster IP {}", text(&spec["clusterIP"]));
        remove(spec, "", "clusterIP");
        remove(spec, "", "clusterIPs");
        return Some(lost);
    }
    if let Some(port) = spec["healthCheckNodePort"]
        .as_i64()
        .filter(|_| refusal.contains("healthCheckNodePort"))
    {
        remove(spec, "", "healthCheckNodePort");
        return Some(format!("node port {port}"));
    }
    let mut ports = spec.get_mut("ports")?.as_array_mut()?.iter_mut().enumerate();
    let (_, port) = ports.find(|(place, _)| refusal.contains(&format!("spec.ports[{place}].nodePort")))?;
    let lost = format!("node port {}", port["nodePort"].as_i64()?);
    remove(port, "", "nodePort");
    Some(lost)
}

#[cfg(test)]
mod tests {
    use super::{for_creation, release};
    use serde_json::json;

    #[test]
    fn a_job_gets_a_selector_for_its_new_uid() {
        let labels = json!({"app": "a", "controller-uid": "1", "batch.kubernetes.io/controller-uid": "1"});
        let mut job = json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"uid": "1", "labels": labels}, "status": {},
            "spec": {"selector": {}, "template": {"metadata": {"labels": labels}}},
        });
        let metadata = json!({"labels": {"app": "a"}});
        assert_eq!(
            for_creation(&job),
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": {"template": {"metadata": metadata}}})
        );
        job["apiVersion"] = json!("batch.example.com/v1");
        assert_eq!(for_creation(&job)["spec"], job["spec"]);
    }

    #[test]
    fn a_service_gives_up_only_what_is_taken() {
        let mut service =
            json!({"spec": {"clusterIP": "10.0.0.9", "ports": [{"nodePort": 30001}, {"nodePort": 30002}]}});
        let taken = "spec.ports[1].nodePort: Invalid value: 30002: provided port is already allocated";
        assert_eq!(release(&mut service, taken).unwrap(), "node port 30002");
        assert_eq!(release(&mut service, taken), None);
        assert_eq!(
            service,
            json!({"spec": {"clusterIP": "10.0.0.9", "ports": [{"nodePort": 30001}, {}]}})
        );
    }
}
