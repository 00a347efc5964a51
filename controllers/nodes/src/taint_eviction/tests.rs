use super::replacement::{Loads, ReplacementContext, is_possible};
use super::{Observed, RECHECK_INTERVAL, defaults, plan, stalled_disk};
use controllers_runtime::object::MetaView as _;
use controllers_runtime::testing::{ago, merged, now, object, owned_by, pod, story};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, Taint};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const GONE: [&str; 3] = [
    "event TaintManagerEviction: Marking for deletion Pod default/a",
    "patch Pod default/a",
    "delete Pod default/a",
];

fn timed(key: &str, seconds: i64) -> Value {
    json!({"key": format!("node.kubernetes.io/{key}"), "operator": "Exists", "effect": "NoExecute",
        "tolerationSeconds": seconds})
}

fn short_pair() -> Value {
    json!([timed("not-ready", 30), timed("unreachable", 4)])
}

/// A pod that nobody replaces, on a node that has been unreachable for `seconds`.
fn observed(tolerations: &Value, seconds: i64) -> Observed {
    let taint =
        json!({"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": ago(seconds)});
    let pod = pod("a", None, json!({"spec": {"tolerations": tolerations}}));
    Observed {
        extended: defaults::short(&pod, None),
        pod,
        taints: vec![serde_json::from_value::<Taint>(taint).unwrap()],
        tainted_since: now(),
        is_held_up: false,
        now: now(),
    }
}

#[test]
fn a_pod_stays_as_long_as_it_tolerates() {
    assert_eq!(story(&plan(&observed(&json!([]), 20))), GONE);
    let waiting = plan(&observed(&json!([timed("unreachable", 30)]), 20));
    assert_eq!(waiting.requeue_after, Some(Duration::from_secs(10)));
    assert_eq!(
        story(&plan(&observed(&json!([timed("unreachable", 20)]), 20))),
        GONE
    );
    assert_eq!(
        plan(&observed(&json!([{"operator": "Exists"}]), 20)).requeue_after,
        None
    );
}

#[test]
fn a_pod_of_an_earlier_release_that_nobody_replaces_gets_upstreams_time() {
    let waiting = plan(&observed(&short_pair(), 20));
    assert!(waiting.actions.is_empty());
    assert_eq!(waiting.requeue_after, Some(RECHECK_INTERVAL));
    assert!(plan(&observed(&short_pair(), 299)).actions.is_empty());
    assert_eq!(story(&plan(&observed(&short_pair(), 300))), GONE);
}

#[test]
fn a_taint_that_is_not_tolerated_evicts_at_once() {
    let mut out_of_service = observed(&short_pair(), 20);
    out_of_service.taints[0].key = "node.kubernetes.io/out-of-service".to_owned();
    assert_eq!(story(&plan(&out_of_service)), GONE);
}

#[test]
fn a_short_time_that_a_user_wrote_is_kept() {
    let written = json!([timed("unreachable", 4), timed("not-ready", 300)]);
    assert_eq!(story(&plan(&observed(&written, 20))), GONE);
    let member = replica(&json!({"tolerations": short_pair()}));
    let keys = |template: Value| -> Vec<String> {
        let short = defaults::short(&member, Some(&set(&template)));
        short
            .into_iter()
            .filter_map(|toleration| toleration.key)
            .collect()
    };
    assert_eq!(keys(json!({})).len(), 2);
    assert!(keys(json!({"tolerations": short_pair()})).is_empty());
    assert_eq!(
        keys(json!({"tolerations": [timed("not-ready", 30)]})),
        ["node.kubernetes.io/unreachable"]
    );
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

#[test]
fn a_pod_that_is_held_up_leaves_as_soon_as_it_can_be_replaced() {
    let mut held_up = observed(&short_pair(), 300);
    held_up.is_held_up = true;
    assert_eq!(story(&plan(&held_up)), GONE, "its toleration still expires");
    held_up.taints.clear();
    assert!(plan(&held_up).actions.is_empty());
    assert_eq!(plan(&held_up).requeue_after, Some(RECHECK_INTERVAL));
    held_up.extended.clear();
    assert_eq!(story(&plan(&held_up)), GONE);
}

fn set(template: &Value) -> Arc<ReplicaSet> {
    let spec = merged(json!({"containers": []}), template.clone());
    object(
        json!({"metadata": {"name": "web", "uid": "uid-web"}, "spec": {"selector": {}, "template": {"spec": spec}}}),
    )
}

fn replica(spec: &Value) -> Arc<Pod> {
    pod(
        "a",
        Some(owned_by("apps/v1", "ReplicaSet", "web")),
        json!({"spec": spec}),
    )
}

fn node(name: &str, over: Value) -> Arc<Node> {
    object(merged(
        json!({"metadata": {"name": name, "labels": {"host": name, "zone": "z"}},
            "status": {"conditions": [{"type": "Ready", "status": "True"}], "allocatable": {"cpu": "2", "pods": "2"}}}),
        over,
    ))
}

/// A pod on `n1`, and the node `n2`.
#[derive(Default)]
struct Case {
    spec: Option<Value>,
    template: Option<Value>,
    other_node: Option<Value>,
    /// The pods on `n2`.
    neighbours: Vec<Value>,
    volume: Option<Value>,
}

fn is_replaced(case: Case) -> bool {
    let or_empty = |value: Option<Value>| value.unwrap_or_else(|| json!({}));
    let lost = replica(&or_empty(case.spec));
    let nodes = [node("n1", json!({})), node("n2", or_empty(case.other_node))];
    let neighbour = |spec| {
        pod(
            "b",
            None,
            json!({"spec": merged(json!({"nodeName": "n2"}), spec)}),
        )
    };
    let mut pods: Vec<_> = case.neighbours.into_iter().map(neighbour).collect();
    pods.push(Arc::clone(&lost));
    let volume = case
        .volume
        .map(|spec| object::<PersistentVolume>(json!({"metadata": {}, "spec": spec})));
    let cluster = ReplacementContext {
        nodes: &nodes,
        loads: &Loads::default(),
        pods_on: &|node| {
            let here = pods
                .iter()
                .filter(|pod| controllers_runtime::pod_state::node(pod) == node);
            here.cloned().collect()
        },
        volume_of: &|_| volume.clone(),
        pods_in: &|_, selector| {
            let mut found = pods.clone();
            found.retain(|pod| selector.matches_labels(|key| pod.metadata.label(key)));
            found
        },
    };
    is_possible(&lost, &set(&or_empty(case.template)), &cluster)
}

#[test]
fn a_replacement_needs_another_node_that_is_ready_and_admits_it() {
    let with = |spec: Value, node: Value| {
        is_replaced(Case {
            spec: Some(spec),
            other_node: Some(node),
            ..Case::default()
        })
    };
    assert!(with(json!({}), json!({})));
    let silent = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    assert!(!with(json!({}), silent));
    assert!(!with(json!({}), json!({"spec": {"unschedulable": true}})));
    let server = json!({"spec": {"taints": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]}});
    assert!(!with(json!({}), server.clone()));
    assert!(with(
        json!({"tolerations": [{"operator": "Exists", "effect": "NoSchedule"}]}),
        server
    ));
    assert!(!with(json!({"nodeSelector": {"host": "n1"}}), json!({})));
    assert!(!is_replaced(Case {
        template: Some(json!({"nodeName": "n1"})),
        ..Case::default()
    }));
}

#[test]
fn a_replacement_needs_the_same_data() {
    let claiming = |volume: Option<Value>| {
        is_replaced(Case {
            spec: Some(json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]})),
            volume,
            ..Case::default()
        })
    };
    let at = |key: &str, value: &str| {
        let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]});
        Some(json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}))
    };
    assert!(claiming(Some(json!({"nfs": {"server": "s", "path": "/"}}))));
    assert!(claiming(at("zone", "z")));
    assert!(!claiming(at("host", "n1")));
    assert!(!claiming(Some(json!({"hostPath": {"path": "/data"}}))));
    assert!(!claiming(None));
    let mounting = |read_only: bool| {
        is_replaced(Case {
            spec: Some(json!({"volumes": [{"name": "v", "hostPath": {"path": "/data"}}],
                "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v", "readOnly": read_only}]}]})),
            ..Case::default()
        })
    };
    assert!(mounting(true) && !mounting(false));
}

#[test]
fn a_replacement_needs_room() {
    let beside = |spec: Value, neighbours: &[Value]| {
        is_replaced(Case {
            spec: Some(spec),
            neighbours: neighbours.to_vec(),
            ..Case::default()
        })
    };
    let cpu =
        |amount: &str| json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": amount}}}]});
    assert!(beside(cpu("500m"), &[cpu("1500m")]));
    assert!(!beside(cpu("501m"), &[cpu("1500m")]));
    let urgent = merged(cpu("1"), json!({"priority": 9}));
    assert!(beside(urgent.clone(), &[cpu("2")]));
    assert!(!beside(
        merged(urgent, json!({"preemptionPolicy": "Never"})),
        &[cpu("2")]
    ));
    assert!(!beside(json!({}), &[json!({}), json!({})]));
    let port = |port: i32| json!({"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": port}]}]});
    assert!(beside(port(80), &[port(81)]) && !beside(port(80), &[port(80)]));
    let apart = |key: &str| {
        let term = json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": "web"}}});
        json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
    };
    assert!(beside(apart("host"), &[]) && !beside(apart("host"), &[json!({})]));
    assert!(!beside(apart("zone"), &[]));
}
