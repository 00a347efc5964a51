use super::PressureCondition::{Disk, Memory, Pids};
use super::{NodeState, Verdict, resize_order, resize_pending, sysctl_name, verdict};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, from_value, json};
use std::sync::Arc;

const CRITICAL: i32 = 2_000_000_000;

fn pod(spec: Value) -> Arc<Pod> {
    Arc::new(from_value(json!({"spec": spec})).unwrap())
}

fn asking(resource: &str, amount: &str) -> Arc<Pod> {
    pod(json!({"containers": [{"resources": {"requests": {resource: amount}}}]}))
}

/// A name that starts with `g` makes the pod Guaranteed.
fn sized(name: &str, cpu: &str, priority: i32) -> Arc<Pod> {
    let amounts = json!({"cpu": cpu, "memory": "1"});
    let resources = json!({"requests": amounts, "limits": name.starts_with('g').then_some(&amounts)});
    let spec = json!({"priority": priority, "containers": [{"resources": resources}]});
    Arc::new(from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap())
}

fn node(staying: &[Arc<Pod>]) -> NodeState {
    let allocatable =
        json!({"cpu": "10", "memory": "1Gi", "ephemeral-storage": "1Gi", "pods": "5", "example.com/a": "1"});
    NodeState {
        allocatable: from_value(allocatable).unwrap(),
        staying: staying.to_vec(),
        ..NodeState::default()
    }
}

fn outcome(pod: &Pod, state: &NodeState) -> String {
    match verdict(pod, state) {
        Verdict::Reject(rejection) => rejection.reason,
        Verdict::Preempt { victims, .. } => victims
            .iter()
            .filter_map(|pod| pod.metadata.name.clone())
            .collect::<Vec<_>>()
            .join(" "),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_pod_is_refused_what_another_has_and_waits_for_what_another_gives_up() {
    for (pod, reason) in [
        (asking("cpu", "6"), "OutOfcpu"),
        (
            pod(json!({"resources": {"requests": {"memory": "1Gi"}}})),
            "OutOfmemory",
        ),
        (asking("ephemeral-storage", "1Gi"), "OutOfephemeral-storage"),
        (asking("example.com/a", "1"), "OutOfexample.com/a"),
        (
            pod(json!({"containers": [{"ports": [{"hostPort": 80}]}]})),
            "NodePorts",
        ),
    ] {
        let mut state = node(&[]);
        assert_eq!(outcome(&pod, &state), "Admit");
        state.leaving.push(Arc::clone(&pod));
        assert_eq!(outcome(&pod, &state), "Wait");
        assert_eq!(outcome(&pod, &node(&state.leaving)), reason);
    }
    assert_eq!(
        outcome(&pod(json!({})), &node(&vec![pod(json!({})); 5])),
        "OutOfpods"
    );
    assert_eq!(
        outcome(&asking("hugepages-1Gi", "1Gi"), &node(&[])),
        "OutOfhugepages-1Gi"
    );
    assert_eq!(
        outcome(&asking("example.com/of-cluster", "1"), &node(&[])),
        "Admit"
    );
}

#[test]
fn absurd_requests_are_refused_like_any_that_are_too_large() {
    let absurd = json!({"resources": {"requests": {"memory": "9E"}}});
    for (priority, reason) in [(0, "OutOfmemory"), (CRITICAL, "UnexpectedAdmissionError")] {
        let absurd = pod(json!({"priority": priority, "containers": [absurd, absurd]}));
        assert_eq!(outcome(&absurd, &node(&vec![Arc::clone(&absurd); 2])), reason);
    }
}

#[test]
fn labels_and_only_the_taints_that_evict_are_checked() {
    let taints = json!([{"key": "a", "effect": "NoExecute"}, {"key": "b", "effect": "NoSchedule"}]);
    let mut state = node(&[]);
    state.node = Some(Arc::new(
        from_value(json!({"metadata": {"labels": {"disk": "ssd"}}, "spec": {"taints": taints}})).unwrap(),
    ));
    for (disk, key, expected) in [
        ("ssd", "a", "Admit"),
        ("hdd", "a", "NodeAffinity"),
        ("ssd", "b", "TaintToleration"),
    ] {
        let pod =
            pod(json!({"priority": CRITICAL, "nodeSelector": {"disk": disk}, "tolerations": [{"key": key}]}));
        assert_eq!(outcome(&pod, &state), expected);
    }
}

#[test]
fn under_pressure_only_critical_pods_are_certain_to_be_admitted() {
    let tolerant = pod(json!({"tolerations": [{"operator": "Exists"}]}));
    let pods = [
        pod(json!({})),
        tolerant,
        asking("cpu", "1"),
        sized("c", "1", CRITICAL),
    ];
    for (pressure, expected) in [
        (vec![Memory], ["Evicted", "Admit", "Admit", "Admit"]),
        (vec![Disk], ["Evicted", "Evicted", "Evicted", "Admit"]),
        (vec![Memory, Pids], ["Evicted", "Evicted", "Evicted", "Admit"]),
    ] {
        let state = NodeState {
            pressure,
            ..node(&[])
        };
        assert_eq!(pods.each_ref().map(|pod| outcome(pod, &state)), expected);
    }
}

#[test]
fn a_critical_pod_preempts_few_and_small_pods_of_low_classes() {
    let state = node(&[
        sized("g4", "4", 0),
        sized("b2", "2", 0),
        sized("b1", "1", 0),
        sized("peer", "3", CRITICAL),
    ]);
    for (cpu, expected) in [
        ("1", "b1"),
        ("2", "b2"),
        ("3", "b2 b1"),
        ("4", "g4"),
        ("5", "g4 b1"),
        ("8", "UnexpectedAdmissionError"),
    ] {
        assert_eq!(outcome(&sized("new", cpu, CRITICAL), &state), expected);
    }
    assert_eq!(outcome(&sized("new", "3", CRITICAL + 1), &state), "peer");
}

#[test]
fn a_sysctl_must_be_listed_and_stay_inside_the_pod() {
    let mut state = node(&[]);
    state.allowed_unsafe_sysctls = vec!["kernel.msg*".to_owned(), "net.core.somaxconn".to_owned()];
    for (name, shared, is_allowed) in [
        ("net/ipv4/tcp_syncookies", "hostIPC", true),
        ("net.core.somaxconn", "hostIPC", true),
        ("kernel.msgmax", "hostNetwork", true),
        ("net.core.somaxconn2", "hostPID", false),
        ("net.core.somaxconn", "hostNetwork", false),
        ("kernel.shm_rmid_forced", "hostIPC", false),
    ] {
        let pod = pod(json!({shared: true, "securityContext": {"sysctls": [{"name": name}]}}));
        assert_eq!(
            outcome(&pod, &state),
            if is_allowed { "Admit" } else { "SysctlForbidden" },
            "{name}"
        );
    }
    assert_eq!(
        sysctl_name("net/ipv4/conf/eth0.7/rp_filter"),
        "net.ipv4.conf.eth0/7.rp_filter"
    );
}

#[test]
fn what_cannot_be_enforced_is_refused() {
    let confined =
        |kind: &str| pod(json!({"containers": [{}], "securityContext": {"appArmorProfile": {"type": kind}}}));
    let mut state = node(&[]);
    assert_eq!(outcome(&confined("RuntimeDefault"), &state), "AppArmor");
    assert_eq!(outcome(&confined("Unconfined"), &state), "Admit");
    state.has_app_armor = true;
    assert_eq!(outcome(&confined("RuntimeDefault"), &state), "Admit");
    for (field, label, expected) in [
        ("linux", "linux", "Admit"),
        ("windows", "linux", "PodOSNotSupported"),
        ("linux", "windows", "PodOSSelectorNodeLabelDoesNotMatch"),
    ] {
        let pod =
            json!({"metadata": {"labels": {"kubernetes.io/os": label}}, "spec": {"os": {"name": field}}});
        assert_eq!(outcome(&from_value(pod).unwrap(), &state), expected);
    }
}

#[test]
fn a_resize_waits_for_room() {
    let reason = |cpu: &str, others_cpu: &str| {
        let others = [asking("cpu", others_cpu)];
        resize_pending(
            &asking("cpu", cpu),
            &asking("cpu", "2"),
            &others,
            &node(&[]).allocatable,
        )
        .map(|pending| pending.reason)
    };
    assert_eq!(reason("8", "2"), None);
    assert_eq!(reason("8", "3").as_deref(), Some("OutOfcpu"));
    assert_eq!(
        reason("1", "10"),
        None,
        "a pod may shrink on an overcommitted node"
    );
}

#[test]
fn resizes_are_ordered_by_need_priority_class_and_age() {
    let mut waiting = sized("b", "3", 0);
    let condition = json!({"type": "PodResizePending", "lastTransitionTime": "2026-01-01T00:00:00Z"});
    Arc::make_mut(&mut waiting).status = from_value(json!({"conditions": [condition]})).unwrap();
    let pods = [
        sized("b", "1", -1),
        sized("b", "3", 1),
        sized("g", "3", 0),
        waiting,
        sized("b", "3", 0),
    ];
    assert!(
        pods.map(|pod| resize_order(&pod, &sized("b", "2", 0)))
            .is_sorted_by(|a, b| a < b)
    );
}
