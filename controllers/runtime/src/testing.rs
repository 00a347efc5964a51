//! Objects for tests of plans, written as JSON.

mod client;

pub use client::TestClient;

use crate::action::{Action, Plan};
use crate::object::Object;
use crate::pod_state::Silence;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use std::sync::Arc;

/// Ten minutes after the epoch, so that objects can have an age.
pub fn now() -> Timestamp {
    Timestamp::from_second(600).expect("the time is in range")
}

/// Seconds before [`now`] in wire form.
pub fn ago(seconds: i64) -> String {
    Timestamp::from_second(600 - seconds)
        .expect("the time is in range")
        .to_string()
}

pub fn object<K: Object>(value: Value) -> Arc<K> {
    Arc::new(serde_json::from_value(value).expect("the JSON fits the kind"))
}

/// A deep merge of JSON objects in which `over` takes precedence. Null removes a field, as in a merge patch.
pub fn merged(mut base: Value, over: Value) -> Value {
    merge(&mut base, over);
    base
}

pub fn merge(base: &mut Value, over: Value) {
    let Value::Object(over) = over else {
        *base = over;
        return;
    };
    if !base.is_object() {
        *base = json!({});
    }
    for (key, value) in over {
        if value.is_null() {
            if let Some(base) = base.as_object_mut() {
                base.remove(&key);
            }
        } else {
            merge(&mut base[&key], value);
        }
    }
}

/// A pod in namespace `default` labelled `app=web`, running and ready for a minute, on node `n1`.
pub fn pod(name: &str, owner: Option<Value>, over: Value) -> Arc<Pod> {
    let owners: Vec<Value> = owner.into_iter().collect();
    object(merged(
        json!({
            "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}"), "resourceVersion": "7",
                "labels": {"app": "web"}, "ownerReferences": owners, "creationTimestamp": ago(120)},
            "spec": {"nodeName": "n1", "containers": [{"name": "c"}]},
            "status": {"phase": "Running", "podIP": "10.0.0.1",
                "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ago(60)}]},
        }),
        over,
    ))
}

/// The changes to [`pod`] with which the node controller marks it.
pub fn marked(silence: Silence) -> Value {
    json!({"status": {"conditions": [{"type": "Ready", "status": "False", "reason": silence.reason()}]}})
}

/// The controller reference `kind/name` with uid `uid-<name>`.
pub fn owned_by(api_version: &str, kind: &str, name: &str) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "name": name, "uid": format!("uid-{name}"),
        "controller": true, "blockOwnerDeletion": true})
}

/// The actions of a plan, one line for each. A batch is a single line.
pub fn story(plan: &Plan) -> Vec<String> {
    plan.actions.iter().map(Action::summary).collect()
}

/// The actions in their order, with the members of batches and sweeps in place of these.
pub fn flat(actions: &[Action]) -> Vec<&Action> {
    actions
        .iter()
        .flat_map(|action| match action {
            Action::Batch(members) | Action::Sweep(members) => flat(members),
            single => vec![single],
        })
        .collect()
}
