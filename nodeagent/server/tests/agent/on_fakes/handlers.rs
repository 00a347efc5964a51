//! Probes and hooks.

use super::{FakeBehaviour, World};
use serde_json::{Value, json};

impl World {
    /// Creates a pod in which every command fails.
    fn failing_pod(&self, mut container: Value) {
        self.runtime.set_behaviour(FakeBehaviour {
            exec_fails: true,
            ..FakeBehaviour::default()
        });
        (container["name"], container["image"]) = (json!("c"), json!("busybox:1"));
        self.pod(json!({"containers": [container]}));
    }

    fn has_event_with(&self, text: &str) -> bool {
        self.api
            .list("events")
            .iter()
            .any(|event| event["message"].to_string().contains(text))
    }
}

#[tokio::test]
async fn a_liveness_probe_does_not_fail_within_its_first_period() {
    let mut world = World::new().await;
    let _agent = world.start();
    let probe =
        |period: u32| json!({"exec": {"command": ["a"]}, "periodSeconds": period, "failureThreshold": 1});
    world.failing_pod(json!({"readinessProbe": probe(1), "livenessProbe": probe(3600)}));
    world.warning("Unhealthy", "Readiness probe failed").await;
    world.runtime.set_behaviour(FakeBehaviour::default());
    world.ready("True").await;
    assert!(!world.has_event_with("Liveness"));
    assert_eq!(world.runtime.configuration("c").expect("a container").attempt, 0);
}

#[tokio::test]
async fn a_new_container_need_not_wait_a_period_for_its_second_readiness_probe() {
    let mut world = World::new().await;
    let _agent = world.start();
    world.failing_pod(json!({"readinessProbe": {"exec": {"command": ["a"]}, "periodSeconds": 3600}}));
    super::eventually("the probe to be repeated", || {
        let events = world.api.list("events");
        events
            .iter()
            .any(|event| event["reason"] == "Unhealthy" && event["count"].as_i64() > Some(1))
    })
    .await;
}

#[tokio::test]
async fn a_failed_hooks_command_is_in_no_event() {
    let mut world = World::new().await;
    let _agent = world.start();
    let hook = json!({"exec": {"command": ["login", "hunter2"]}});
    world.failing_pod(json!({"lifecycle": {"postStart": hook, "preStop": hook}}));
    world.warning("FailedPostStartHook", "PostStartHook failed").await;
    world.warning("FailedPreStopHook", "PreStopHook failed").await;
    assert!(!world.has_event_with("hunter2"));
}
