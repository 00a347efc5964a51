//! Decisions of the scheduler, case by case and at random.

mod devices;
mod placement;
mod preemption;
mod usage;
mod volumes;

use k8s_openapi::api::core::v1::{Node, Pod};
use scheduler_core::{Cluster, NodeInfo, PodInfo, Volumes, schedule};
use serde_json::{Value, json};
use std::sync::Arc;

fn node(name: &str, extra: Value) -> Value {
    let mut node = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110", "ephemeral-storage": "100Gi"}},
    });
    merge(&mut node, extra);
    node
}

fn pod(name: &str, spec: Value) -> Value {
    let mut pod = json!({
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": "a"}},
        "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}]},
    });
    merge(&mut pod, json!({"spec": spec}));
    pod
}

fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from,
    }
}

fn info(pod: Value) -> Arc<PodInfo> {
    let pod: Pod = serde_json::from_value(pod).expect("a pod");
    Arc::new(PodInfo::new(&pod))
}

fn cluster(nodes: Vec<Value>, pods: Vec<Value>) -> Cluster {
    let mut cluster = Cluster::default();
    for node in nodes {
        let node: Node = serde_json::from_value(node).expect("a node");
        cluster.set_node(
            node.metadata.name.as_deref().expect("a name"),
            NodeInfo::new(&node),
        );
    }
    for pod in pods {
        cluster.observe_pod(info(pod));
    }
    cluster
}

fn decide(cluster: &mut Cluster, pod: Value) -> Result<String, String> {
    schedule(cluster, &Volumes::default(), &info(pod), None, |_| 0)
        .map_err(|no_fit| no_fit.diagnosis.message())
}
