//! What a pod's status reports.

use super::{Story, one};
use serde_json::{Value, json};

#[test]
fn last_words_follow_what_the_runtime_says_and_share_the_room_for_them() {
    let containers: Vec<Value> = (0..4)
        .map(|n| json!({"name": format!("c{n}"), "image": "b"}))
        .collect();
    let mut story = Story::new(json!({"restartPolicy": "Never", "containers": containers}));
    story.settle();
    story.exit("c0-0", 1);
    story.observed.containers[0].message = "oops".to_owned();
    let words = story.state.containers.entry("c0".to_owned()).or_default();
    words
        .termination_messages
        .insert("c0-0".to_owned(), "é".repeat(2000));
    story.step();
    let state = story
        .status
        .container_statuses
        .as_ref()
        .and_then(|all| all[0].state.clone());
    let message = state
        .and_then(|state| state.terminated?.message)
        .expect("a message");
    assert!(message.starts_with("oops: é"), "{message}");
    assert_eq!(message.len(), 3072);
}

#[test]
fn containers_are_listed_by_name_with_their_mounts_and_only_their_own_kind_of_limits() {
    let mounts =
        json!([{"name": "v", "mountPath": "/a"}, {"name": "v", "mountPath": "/b", "readOnly": true}]);
    let mut story = Story::new(
        json!({"resources": {"limits": {"cpu": "1", "memory": "1Gi"}}, "containers": [
        {"name": "z", "volumeMounts": mounts}, {"name": "a", "resources": {"limits": {"cpu": "500m"}}}]}),
    );
    story.settle();
    let inherited = json!({"limits": {"cpu": "500m", "memory": "1Gi"}});
    assert_eq!(story.reported("/containerStatuses/0/resources"), inherited);
    assert_eq!(story.reported("/containerStatuses/1/resources"), json!({}));
    assert_eq!(
        story.reported("/containerStatuses/1/volumeMounts"),
        json!([mounts[0], {"name": "v", "mountPath": "/b", "readOnly": true, "recursiveReadOnly": "Disabled"}])
    );
}

#[test]
fn a_pod_without_resources_of_its_own_reports_those_of_its_cgroup() {
    let mut story = Story::new(json!({"containers": [
        {"name": "a", "resources": {"requests": {"cpu": "100m"}, "limits": {"cpu": "1", "memory": "1Gi"}}},
        {"name": "b", "resources": {"requests": {"cpu": "200m"}, "limits": {"memory": "1Gi"}}}]}));
    story.settle();
    let expected = json!({"requests": {"cpu": "300m"}, "limits": {"memory": "2Gi"}});
    assert_eq!(story.reported("/resources"), expected);
    assert_eq!(story.reported("/allocatedResources"), expected["requests"]);
}

#[test]
fn every_condition_has_the_generation_that_was_seen_last() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.pod["metadata"]["generation"] = json!(2);
    story.settle();
    assert_eq!(story.condition("PodScheduled"), "True");
    assert!(
        story
            .status
            .conditions
            .iter()
            .flatten()
            .all(|c| c.observed_generation == Some(2))
    );
}

#[test]
fn a_pod_has_not_succeeded_while_its_sidecar_runs() {
    let sidecar = json!([{"name": "s", "restartPolicy": "Always"}]);
    let mut story = Story::new(one(json!({"restartPolicy": "Never", "initContainers": sidecar})));
    story.settle();
    story.exit("c-0", 0);
    story.step();
    assert_eq!(story.phase(), "Running");
    story.exit("s-0", 137);
    story.step();
    assert_eq!(story.phase(), "Succeeded");
}

#[test]
fn a_container_that_the_runtime_has_lost_counts_as_killed() {
    for (policy, restarts, phase) in [("Always", true, "Running"), ("Never", false, "Failed")] {
        let mut story = Story::new(one(json!({"restartPolicy": policy})));
        story.settle();
        story.observed.containers.clear();
        assert_eq!(story.settle().contains(&"start c 1".to_owned()), restarts);
        assert_eq!(story.phase(), phase);
        let reason = story.reported("/containerStatuses/0/lastState/terminated/reason");
        assert_eq!(reason, "ContainerStatusUnknown");
    }
}

#[test]
fn a_container_that_never_started_ends_with_its_pod() {
    let mut story = Story::new(one(json!({"activeDeadlineSeconds": 5})));
    story.step();
    story.state.busy.clear();
    story.pass(5);
    story.settle();
    assert_eq!(story.phase(), "Failed");
    assert_eq!(
        story.reported("/containerStatuses/0/state/terminated/exitCode"),
        137
    );
}

#[test]
fn an_ephemeral_container_does_not_say_whether_it_has_started() {
    let mut story = Story::new(one(json!({"ephemeralContainers": [{"name": "e"}]})));
    story.settle();
    let status = story.reported("/ephemeralContainerStatuses/0");
    assert!(status["state"]["running"].is_object() && status["started"].is_null());
}

#[test]
fn the_condition_for_a_restart_of_all_containers_has_no_generation() {
    let rules = json!([{"action": "RestartAllContainers"}]);
    let mut story = Story::new(json!({"containers": [{"name": "c", "restartPolicyRules": rules}]}));
    story.settle();
    let conditions = story.status.conditions.iter().flatten();
    let without = conditions.filter(|c| c.observed_generation.is_none());
    assert_eq!(
        without.map(|c| c.type_.as_str()).collect::<Vec<_>>(),
        ["AllContainersRestarting"]
    );
}
