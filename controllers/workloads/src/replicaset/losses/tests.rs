use super::{Circumstances, Losses, stalled_disk};
use crate::replicaset::{Observed, plan};
use controllers_runtime::pod_state::Silence;
use controllers_runtime::testing::{ago, marked, merged, now, object, owned_by, pod, story};
use controllers_runtime::trimming::trim;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};
use std::sync::Arc;

const CREATE: &str = "create Pod default/web-*";
const DELETE_OLD: &str = "delete Pod default/old";
const DELETE_NEW: &str = "delete Pod default/new";

fn node(name: &str, over: Value) -> Arc<Node> {
    object(merged(json!({"metadata": {"name": name}}), over))
}

fn tolerations() -> Value {
    json!([("not-ready", 30), ("unreachable", 4)].map(|(key, seconds)| {
        json!({"key": format!("node.kubernetes.io/{key}"), "operator": "Exists", "effect": "NoExecute",
            "tolerationSeconds": seconds})
    }))
}

/// The writes of pods for a Deployment with one replica, whose pod `old` is on the unreachable node `n1`.
/// `changes` can change each object, and add the pod `new`.
fn writes(changes: Value) -> String {
    let usual = json!({
        "deployment": {"metadata": {"uid": "uid-app"}, "spec": {"selector": {}, "template": {}}},
        "set": {"metadata": {"name": "web", "namespace": "default", "uid": "uid-web",
                "ownerReferences": [owned_by("apps/v1", "Deployment", "app")]},
            "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": {"spec": {"containers": []}}}},
        "taint": {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": ago(4)},
        "old": marked(Silence::Short),
    });
    let case = merged(usual, changes);
    let mut set = object::<ReplicaSet>(case["set"].clone());
    trim(Arc::make_mut(&mut set));
    let replica = |(name, node): (&str, &str)| {
        let bound = json!({"spec": {"nodeName": node, "tolerations": tolerations()}});
        let owner = owned_by("apps/v1", "ReplicaSet", "web");
        let mut cached = pod(name, Some(owner), merged(bound, case.get(name)?.clone()));
        trim(Arc::make_mut(&mut cached));
        Some(cached)
    };
    let pods: Vec<_> = [("old", "n1"), ("new", "n2")]
        .into_iter()
        .filter_map(replica)
        .collect();
    let around = Circumstances {
        set: &set,
        deployment: &|| case.get("deployment").cloned().map(object),
        failing_node: &|name| {
            let taint = case.get("taint").filter(|_| name == "n1")?;
            Some(node(name, json!({"spec": {"taints": [taint]}})))
        },
        now: now(),
        injected_bug: support::InjectedBug::NONE,
    };
    let mut lines = story(&plan(&Observed {
        losses: Losses::find(&pods, &around),
        set,
        pods,
        sets: Vec::new(),
        failed: None,
        now: now(),
    }));
    lines.retain(|line| line.contains(" Pod "));
    lines.join("; ")
}

fn starting() -> Value {
    json!({"status": {"conditions": []}})
}

fn with_template(spec: Value) -> String {
    writes(json!({"set": {"spec": {"template": {"spec": spec}}}}))
}

#[test]
fn a_lost_pod_is_deleted_only_when_its_replacement_is_available() {
    assert_eq!(writes(json!({"taint": {"timeAdded": ago(3)}})), "");
    assert_eq!(writes(json!({})), CREATE);
    assert_eq!(writes(json!({"new": starting()})), "");
    assert_eq!(
        writes(json!({"new": {}, "set": {"spec": {"minReadySeconds": 61}}})),
        ""
    );
    assert_eq!(writes(json!({"new": {}})), DELETE_OLD);
}

#[test]
fn a_replacement_that_is_still_starting_goes_when_the_old_pod_reports_back() {
    assert_eq!(writes(json!({"taint": null, "new": starting()})), "");
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    assert_eq!(
        writes(json!({"taint": null, "new": starting(), "old": ready})),
        DELETE_NEW
    );
}

#[test]
fn of_two_lost_pods_the_one_that_was_ready_stays() {
    let older = json!({"metadata": {"creationTimestamp": ago(500)}, "spec": {"nodeName": "n1"}});
    assert_eq!(writes(json!({"new": merged(starting(), older)})), DELETE_NEW);
}

#[test]
fn a_replacement_may_preempt_once_its_predecessor_is_evicted() {
    let unbound =
        json!({"metadata": {"annotations": {"trireme.io/early-replacement": ""}}, "spec": {"nodeName": ""}});
    let new = merged(starting(), unbound);
    assert_eq!(writes(json!({"new": new})), "");
    let evicted = json!({"metadata": {"deletionTimestamp": ago(0)}});
    assert_eq!(
        writes(json!({"new": new, "old": evicted})),
        "patch Pod default/new"
    );
}

#[test]
fn scaling_down_waits_for_no_replacement() {
    assert_eq!(writes(json!({"set": {"spec": {"replicas": 0}}})), DELETE_OLD);
}

#[test]
fn a_replacement_that_was_bound_to_the_failing_node_gets_none_itself() {
    let younger = json!({"metadata": {"creationTimestamp": ago(3)}, "spec": {"nodeName": "n1"}});
    assert_eq!(writes(json!({"new": merged(starting(), younger)})), "");
}

#[test]
fn only_an_owner_that_allows_a_further_pod_gets_one() {
    for deployment in [
        json!({"spec": {"strategy": {"type": "Recreate"}}}),
        json!({"spec": {"strategy": {"rollingUpdate": {"maxSurge": "0%"}}}}),
        json!({"spec": {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}}}),
        json!({"metadata": {"uid": "namesake"}}),
        Value::Null,
    ] {
        assert_eq!(writes(json!({"deployment": deployment})), "", "{deployment}");
    }
    assert_eq!(with_template(json!({"nodeName": "n1"})), "");
    assert_eq!(with_template(json!({"tolerations": tolerations()})), "");
}

#[test]
fn a_writer_of_lasting_data_gets_no_replacement() {
    let claim = json!({"persistentVolumeClaim": {"claimName": "c"}});
    let mount = |read_only: bool| json!({"volumeMounts": [{"name": "v", "readOnly": read_only}]});
    for (source, container, expected) in [
        (claim.clone(), mount(false), ""),
        (claim.clone(), json!({"volumeDevices": [{"name": "v"}]}), ""),
        (json!({"hostPath": {}}), mount(false), ""),
        (json!({"nfs": {}}), mount(false), ""),
        (json!({"iscsi": {}}), mount(false), ""),
        (claim, mount(true), CREATE),
        (json!({"csi": {"readOnly": true}}), mount(false), CREATE),
        (json!({"configMap": {}}), mount(false), CREATE),
    ] {
        let spec = json!({"volumes": [merged(source, json!({"name": "v"}))], "initContainers": [container]});
        assert_eq!(with_template(spec.clone()), expected, "{spec}");
        assert_eq!(writes(json!({"old": {"spec": spec}})), expected, "{spec}");
    }
}

#[test]
fn an_only_replica_keeps_its_files_for_as_long_as_upstream() {
    for source in [json!({"emptyDir": {}}), json!({"ephemeral": {}})] {
        let spec = json!({"volumes": [merged(source, json!({"name": "v"}))]});
        for (replicas, expected) in [(1, ""), (2, CREATE)] {
            let changes = json!({"deployment": {"spec": {"replicas": replicas}},
                "set": {"spec": {"template": {"spec": spec}}}});
            assert_eq!(writes(changes), expected, "{replicas} of {spec}");
        }
    }
}

#[test]
fn a_stalled_disk_holds_up_only_pods_without_a_sandbox() {
    let pressure = json!([{"key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule"}]);
    let is_held_up = |reason: &str, taints: &Value, over: Value| {
        let conditions = json!([{"type": "DiskPressure", "status": "True", "reason": reason}]);
        let node = node(
            "n1",
            json!({"spec": {"taints": taints}, "status": {"conditions": conditions}}),
        );
        let pending = merged(json!({"status": {"phase": "Pending"}}), over);
        stalled_disk::holds_up(&node, &pod("a", None, pending))
    };
    let sandbox = |status: &str| json!({"status": {"conditions": [{"type": "PodReadyToStartContainers", "status": status}]}});
    let stalled = "KubeletHasStalledDisk";
    for (over, expected) in [
        (json!({}), true),
        (sandbox("False"), true),
        (sandbox("True"), false),
        (json!({"status": {"phase": "Running"}}), false),
        (json!({"metadata": {"deletionTimestamp": ago(1)}}), false),
        (json!({"spec": {"tolerations": pressure}}), false),
    ] {
        assert_eq!(is_held_up(stalled, &pressure, over.clone()), expected, "{over}");
    }
    assert!(!is_held_up(stalled, &json!([]), json!({})));
    assert!(!is_held_up("KubeletHasDiskPressure", &pressure, json!({})));
}
