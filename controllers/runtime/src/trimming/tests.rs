use super::{trim, with_containers};
use crate::testing::{merged, object, owned_by};
use k8s_openapi::api::core::v1::Pod;
use kuberules::quota::Usage;
use serde_json::{Value, json};

fn resources(cpu: &str) -> Value {
    json!({"requests": {"cpu": cpu, "memory": "128Mi"}, "limits": {"memory": "256Mi"}})
}

fn status(name: &str, over: Value) -> Value {
    let status = json!({"name": name, "ready": true, "restartCount": 0, "image": "registry.example.com/web:1",
        "imageID": "sha256:0123", "state": {"running": {}}, "resources": resources("100m"),
        "allocatedResources": resources("100m")["requests"]});
    merged(status, over)
}

/// A running pod of a Deployment, with two containers.
fn whole(over: Value) -> Pod {
    let container = |name: &str| {
        json!({"name": name, "image": "registry.example.com/web:1", "resources": resources("100m"),
            "env": vec![json!({"name": "SETTING", "value": "a-value-of-usual-length"}); 10],
            "ports": [{"name": name, "containerPort": 8080, "protocol": "TCP"}],
            "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}},
            "volumeMounts": [{"name": "data", "mountPath": "/data"}]})
    };
    let condition = |kind: &str| json!({"type": kind, "status": "True", "message": "kept"});
    let conditions = ["PodScheduled", "Initialized", "ContainersReady", "Ready"].map(condition);
    let toleration =
        json!({"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute"});
    let pod = json!({
        "metadata": {"name": "web-6b8c5d7f9c-abcde", "namespace": "default", "finalizers": ["example.com/f"],
            "labels": {"app": "web", "pod-template-hash": "6b8c5d7f9c"},
            "annotations": {"example.com/notes": "n".repeat(4000), "controller.kubernetes.io/pod-deletion-cost": "1"},
            "ownerReferences": [owned_by("apps/v1", "ReplicaSet", "web-6b8c5d7f9c")]},
        "spec": {"nodeName": "n1", "containers": [container("web"), container("proxy")],
            "volumes": [{"name": "data", "emptyDir": {}}], "tolerations": vec![toleration; 3]},
        "status": {"phase": "Running", "podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}], "conditions": conditions,
            "containerStatuses": [status("web", json!({})), status("proxy", json!({}))]},
    });
    Pod::clone(&object(merged(pod, over)))
}

fn trimmed(pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    trim(&mut pod);
    pod
}

fn allocated<T>(list: Option<&Vec<T>>) -> usize {
    list.map_or(0, Vec::capacity) * size_of::<T>()
}

/// The bytes of all strings in the values of a tree.
fn text(value: &Value) -> usize {
    match value {
        Value::String(string) => string.len(),
        Value::Array(items) => items.iter().map(text).sum(),
        Value::Object(fields) => fields.values().map(text).sum(),
        _ => 0,
    }
}

#[test]
fn a_running_pod_with_two_containers_takes_at_most_7_kb() {
    let pod = trimmed(&whole(json!({})));
    let spec = pod.spec.as_ref().unwrap();
    let status = pod.status.as_ref().unwrap();
    // Labels and annotations take one node of a `BTreeMap` each, which has room for 11 entries.
    let maps = 2 * (11 * size_of::<(String, String)>() + 16);
    let lists = allocated(pod.metadata.owner_references.as_ref())
        + allocated(Some(&spec.containers))
        + allocated(spec.volumes.as_ref())
        + allocated(spec.tolerations.as_ref())
        + allocated(status.conditions.as_ref())
        + allocated(status.container_statuses.as_ref());
    let bytes = size_of::<Pod>() + maps + lists + text(&json!(pod));
    assert!(bytes <= 7000, "{bytes}");
}

#[test]
fn lists_that_patches_replace_stay_complete() {
    let claims = json!([{"name": "gpu", "resourceClaimName": "web-gpu"}]);
    let pod = whole(json!({"status": {"resourceClaimStatuses": claims}}));
    let before = json!(pod);
    let after = json!(trimmed(&pod));
    for path in [
        "/metadata/ownerReferences",
        "/metadata/finalizers",
        "/metadata/annotations/controller.kubernetes.io~1pod-deletion-cost",
        "/status/conditions",
        "/status/resourceClaimStatuses",
    ] {
        assert_eq!(after.pointer(path), Some(before.pointer(path).unwrap()), "{path}");
    }
}

#[test]
fn usage_restarts_and_ends_of_containers_are_those_of_the_whole_pod() {
    let ended = json!({"running": null, "terminated": {"exitCode": 3}});
    for (over, keeps_statuses) in [
        (json!({}), false),
        (json!({"restartCount": 2}), true),
        (json!({"state": ended}), true),
        (json!({"resources": resources("2")}), true),
        (json!({"allocatedResources": {"cpu": "3"}}), true),
    ] {
        let statuses = [status("web", over), status("proxy", json!({}))];
        let pod = whole(json!({"status": {"containerStatuses": statuses}}));
        let cached = trimmed(&pod);
        assert_eq!(
            Usage::for_pod(&with_containers(&cached), None),
            Usage::for_pod(&pod, None)
        );
        assert_eq!(
            crate::pod_state::restarts(&cached),
            crate::pod_state::restarts(&pod)
        );
        let state = |pod: &Pod| json!(pod)["status"]["containerStatuses"][0]["state"].clone();
        assert_eq!(state(&cached) == state(&pod), keeps_statuses);
    }
}

#[test]
fn mounts_of_claims_and_host_ports_can_be_read_directly() {
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]);
    let cached = json!(trimmed(&whole(json!({"spec": {"volumes": volumes}}))));
    assert_eq!(cached["spec"]["volumes"], volumes);
    assert_eq!(cached["spec"]["containers"][0]["volumeMounts"][0]["name"], "data");
    let cached = json!(trimmed(&whole(json!({"spec": {"hostNetwork": true}}))));
    assert_eq!(cached["spec"]["containers"][0]["ports"][0]["containerPort"], 8080);
}
