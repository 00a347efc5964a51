//! Probe workloads, created at short intervals. Their completion shows that scheduler and controllers work.
//!
//! A beat is a pod, which the scheduler binds, and a ReplicaSet with one gated pod, which the controllers
//! create and nobody binds.

use super::{NAMESPACE, Shared};
use chaos_store::history::now;
use chaos_store::stage::RunState;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, DeleteParams, PostParams};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(150);
/// The number of beats that are kept. Older ones are deleted.
const KEPT: usize = 8;

/// A probe pod or ReplicaSet whose creation was acknowledged.
#[derive(Debug, Clone)]
pub struct Beat {
    pub name: String,
    pub called: Duration,
}

/// All requests for work.
#[derive(Debug, Clone, Default)]
pub struct Asked {
    pub pods: Vec<Beat>,
    pub sets: Vec<Beat>,
}

/// Creates beats until the faults are over. Others check whether they are completed.
pub async fn beat(client: Client, run_state: RunState, asked: Shared<Asked>) {
    let pods: Api<Pod> = Api::namespaced(client.clone(), NAMESPACE);
    let sets: Api<ReplicaSet> = Api::namespaced(client, NAMESPACE);
    let mut kept: Vec<String> = Vec::new();
    let mut number = 0;
    while run_state.working() {
        number += 1;
        let name = format!("beat-{number}");
        let called = now();
        let beat = Beat {
            name: name.clone(),
            called,
        };
        let post = PostParams::default();
        let pod = pod(&name);
        let set = set(&name);
        let (pod, set) = tokio::join!(
            timeout(REQUEST_TIMEOUT, pods.create(&post, &pod)),
            timeout(REQUEST_TIMEOUT, sets.create(&post, &set))
        );
        if matches!(pod, Ok(Ok(_))) {
            asked.lock().pods.push(beat.clone());
        }
        if matches!(set, Ok(Ok(_))) {
            asked.lock().sets.push(beat);
        }
        kept.push(name);
        if kept.len() > KEPT {
            let oldest = kept.remove(0);
            let at_once = DeleteParams::default().grace_period(0);
            let background = DeleteParams::background();
            // Errors are ignored, because leftover beats do no harm.
            let _ = tokio::join!(
                timeout(REQUEST_TIMEOUT, pods.delete(&oldest, &at_once)),
                timeout(REQUEST_TIMEOUT, sets.delete(&oldest, &background))
            );
        }
        sleep(PAUSE).await;
    }
}

fn spec(gates: &Value) -> Value {
    json!({"automountServiceAccountToken": false, "schedulingGates": gates,
        "containers": [{"name": "beat", "image": "beat:1"}]})
}

fn pod(name: &str) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec(&json!([]))})).expect("a Pod")
}

fn set(name: &str) -> ReplicaSet {
    let labels = json!({"set": name});
    serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": {
            "metadata": {"labels": labels}, "spec": spec(&json!([{"name": "chaos/stay"}]))}},
    }))
    .expect("a ReplicaSet")
}
