//! Scheduling decisions per second at 5,000 nodes, and the cost of each kind of rule relative to a plain pod.
//!
//! Only the ratios are comparable across machines. Run `cargo bench -p scheduler-core [-- PART-OF-A-NAME]`.

use k8s_openapi::api::core::v1::{Node, Pod};
use scheduler_core::{Cluster, NodeInfo, PodInfo, Selector, Volumes, preempt, schedule};
use serde_json::{Value, json};
use std::sync::Arc;

const NODES: usize = 5000;
const PLACED: usize = 5000;
const MEASURED: usize = 300;
const URGENT: usize = 1000;

fn cluster() -> Cluster {
    let mut cluster = Cluster::default();
    for index in 0..NODES {
        let name = format!("node-{index}");
        let node: Node = serde_json::from_value(json!({
            "metadata": {"name": name, "labels": {
                "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": format!("zone-{}", index % 3)}},
            "status": {"allocatable": {"cpu": "4", "memory": "32Gi", "pods": "110"}},
        }))
        .expect("a node");
        cluster.set_node(&name, NodeInfo::new(&node));
    }
    cluster
}

fn pod(name: &str, spec: &Value) -> Arc<PodInfo> {
    let mut pod = json!({
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": "a"}},
        "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "100m", "memory": "500Mi"}}}]},
    });
    if let (Some(into), Some(from)) = (pod["spec"].as_object_mut(), spec.as_object()) {
        into.extend(from.clone());
    }
    let pod: Pod = serde_json::from_value(pod).expect("a pod");
    Arc::new(PodInfo::new(&pod))
}

/// This thread's CPU time, which depends little on what else runs on the machine.
fn busy_us() -> f64 {
    let times = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
    let nanoseconds = times.split_whitespace().next().expect("a time");
    nanoseconds.parse::<f64>().expect("a number") / 1e3
}

/// Microseconds per preemption when many high-priority pods arrive at once and each is nominated in turn.
fn measure_preemption() -> f64 {
    let mut cluster = cluster();
    let volumes = Volumes::default();
    for index in 0..NODES * 4 {
        let small =
            json!({"priority": 1, "containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}}]});
        cluster.assume(
            &pod(&format!("placed-{index}"), &small),
            &format!("node-{}", index % NODES),
        );
    }
    let large =
        json!({"priority": 9, "containers": [{"name": "c", "resources": {"requests": {"cpu": "3"}}}]});
    let pods: Vec<_> = (0..URGENT)
        .map(|index| pod(&format!("urgent-{index}"), &large))
        .collect();
    let start = busy_us();
    for pod in &pods {
        let Err(no_fit) = schedule(&mut cluster, &volumes, pod, None, |_| 0) else {
            panic!("a full cluster has room");
        };
        let found = preempt(&mut cluster, &volumes, pod, &[], &no_fit.candidates).expect("victims");
        cluster.nominate(pod, &found.node);
    }
    (busy_us() - start) / URGENT as f64
}

/// Microseconds per decision.
fn measure(spec: &Value, group: Option<&Selector>) -> f64 {
    let mut cluster = cluster();
    let volumes = Volumes::default();
    let mut turn = 0_u64;
    let pick = move |count: u64| {
        turn = turn.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (turn >> 33) % count
    };
    for index in 0..PLACED {
        cluster.assume(
            &pod(&format!("placed-{index}"), &json!({})),
            &format!("node-{}", index % NODES),
        );
    }
    let pods: Vec<_> = (0..MEASURED)
        .map(|index| pod(&format!("new-{index}"), spec))
        .collect();
    let start = busy_us();
    for pod in &pods {
        if let Ok(node) = schedule(&mut cluster, &volumes, pod, group, pick) {
            cluster.assume(pod, &node);
        }
    }
    (busy_us() - start) / MEASURED as f64
}

fn main() {
    let group = Selector::from_labels([(&"app".to_owned(), &"a".to_owned())]);
    let term =
        json!({"labelSelector": {"matchLabels": {"app": "b"}}, "topologyKey": "kubernetes.io/hostname"});
    let required = json!([term]);
    let preferred = json!([{"weight": 1, "podAffinityTerm": {"labelSelector": {"matchLabels": {"app": "a"}},
        "topologyKey": "kubernetes.io/hostname"}}]);
    let spread = json!([{"maxSkew": 5, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "a"}}}]);
    // cargo adds `--bench`.
    let wanted = std::env::args().skip(1).find(|arg| !arg.starts_with("--"));
    let is_wanted = |name: &str| wanted.as_ref().is_none_or(|part| name.contains(part));
    let plain = measure(&json!({}), None);
    println!(
        "plain: {plain:.0} us a decision, {:.0} decisions a second",
        1e6 / plain
    );
    for (name, spec, group) in [
        ("default spreading", json!({}), Some(&group)),
        (
            "hard spreading",
            json!({"topologySpreadConstraints": spread}),
            None,
        ),
        (
            "node affinity",
            json!({"nodeSelector": {"topology.kubernetes.io/zone": "zone-1"}}),
            None,
        ),
        (
            "required anti-affinity",
            json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}),
            None,
        ),
        (
            "preferred affinity",
            json!({"affinity": {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}}),
            None,
        ),
        (
            "pinned to a node",
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
            {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-7"]}]}]}}}}),
            None,
        ),
    ] {
        if !is_wanted(name) {
            continue;
        }
        let cost = measure(&spec, group);
        println!("{name}: {:.2} of plain ({cost:.0} us)", cost / plain);
    }
    if is_wanted("preemption") {
        let cost = measure_preemption();
        println!(
            "preemption: {:.2} of plain ({cost:.0} us) with up to {URGENT} under way",
            cost / plain
        );
    }
}
