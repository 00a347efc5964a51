//! What the agent checks before it runs a pod.

use super::{World, eventually};
use nodeagent_core::UserRange;
use serde_json::{Value, json};

fn containers() -> Value {
    json!([{"name": "c", "image": "busybox:1"}])
}

#[tokio::test]
async fn a_windows_pod_is_rejected_even_if_an_earlier_version_ran_it() {
    for phase in ["Pending", "Running"] {
        let mut world = World::new().await;
        world.pod(json!({"os": {"name": "windows"}, "containers": containers()}));
        let mut pod = Value::clone(&world.api.get("pods", "default", "p").expect("a pod"));
        pod["status"] = json!({"phase": phase});
        world.api.put("pods", "default", "p", pod);
        let _agent = world.start();
        world.phase("Failed").await;
        world.warning("PodOSNotSupported", "OS field").await;
        assert_eq!(
            world.api.get("pods", "default", "p").expect("a pod")["status"]["reason"],
            "PodOSNotSupported"
        );
        assert!(
            world.api.get("pods", "default", "p").expect("a pod")["status"]["containerStatuses"].is_null()
        );
        assert_eq!(world.runtime.configuration("c"), None);
    }
}

#[tokio::test]
async fn se_linux_options_cause_a_warning() {
    let mut world = World::new().await;
    let _agent = world.start();
    world.pod(json!({"securityContext": {"seLinuxOptions": {"level": "s0"}}, "containers": containers()}));
    world.warning("SELinuxNotEnforced", "ignored").await;
    world.ready("True").await;
}

#[tokio::test]
async fn a_volume_is_mounted_only_if_pod_claim_and_volume_belong_together() {
    let cases = [
        (false, json!({"uid": "claim"}), Some("pod is not owner")),
        (
            true,
            json!({"uid": "other", "name": "p-v"}),
            Some("does not point to"),
        ),
        (true, Value::Null, Some("does not point to")),
        (true, json!({"uid": "claim"}), None),
    ];
    for (is_owner, claim_ref, problem) in cases {
        let mut world = World::new().await;
        let mut containers = containers();
        containers[0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        world.pod(json!({"containers": containers, "volumes": [{"name": "v", "ephemeral": {}}]}));
        let pod = world.api.get("pods", "default", "p").expect("a pod");
        let uid = if is_owner {
            &pod["metadata"]["uid"]
        } else {
            &json!("other")
        };
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true});
        let claim = json!({"metadata": {"name": "p-v", "uid": "claim", "ownerReferences": [owner]},
            "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}});
        world.api.put("persistentvolumeclaims", "default", "p-v", claim);
        let volume = json!({"spec": {"local": {"path": "/data"}, "claimRef": claim_ref}});
        world.api.put("persistentvolumes", "", "pv", volume);
        let _agent = world.start();
        match problem {
            Some(problem) => world.warning("FailedMount", problem).await,
            None => world.ready("True").await,
        }
        assert_eq!(world.runtime.running().is_empty(), problem.is_some());
    }
}

#[tokio::test]
async fn each_pod_gets_users_of_its_own_from_a_runtime_that_supports_them() {
    let world = World::new().await;
    world.start_rigged();
    for (name, first) in [("a", 65_536), ("b", 131_072)] {
        let pod = json!({"metadata": {"name": name, "namespace": "default"},
            "spec": {"nodeName": "n1", "hostUsers": false, "containers": [{"name": name, "image": "busybox:1"}]}});
        world.api.put("pods", "default", name, pod);
        eventually("a container", || world.runtime.configuration(name).is_some()).await;
        let config = world.runtime.configuration(name).expect("a container");
        assert_eq!(config.namespaces.users, Some(UserRange { first }));
    }
}

#[tokio::test]
async fn a_pod_that_needs_users_of_its_own_does_not_start_on_other_runtimes() {
    let mut world = World::new().await;
    let _agent = world.start();
    world.pod(json!({"hostUsers": false, "containers": containers()}));
    world.warning("FailedCreatePodSandBox", "user namespaces").await;
    assert_eq!(world.runtime.configuration("c"), None);
}

#[tokio::test]
async fn hooks_that_sleep_for_ever_do_not_outlast_a_shorter_grace_period() {
    let mut world = World::new().await;
    let _agent = world.start();
    let hook = json!({"sleep": {"seconds": i64::MAX}});
    let lifecycle = json!({"postStart": hook, "preStop": hook});
    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1", "lifecycle": lifecycle}]}));
    eventually("a container", || !world.runtime.running().is_empty()).await;
    world.api.delete_pod("default", "p", i64::MAX);
    eventually("the preStop hook", || {
        let events = world.api.list("events");
        events.iter().any(|event| event["reason"] == "Killing")
    })
    .await;
    world.api.delete_pod("default", "p", 1);
    eventually("the pod to be gone", || {
        world.api.get("pods", "default", "p").is_none()
    })
    .await;
}
