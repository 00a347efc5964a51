//! A running pod's resources change.

use super::{Story, one};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use nodeagent_pod_core::admission::{allocated, has_same_requests};
use nodeagent_pod_core::{ResizePending, Waiting};
use serde_json::{Value, json};

#[test]
fn resources_changed_in_place_are_applied_without_a_restart() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.pod["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "1"}});
    assert_eq!(story.settle(), ["resize pod", "resize c-0"]);
    assert!(story.settle().is_empty());
}

#[test]
fn resources_that_need_a_new_container_get_one() {
    let mut story = Story::new(json!({"containers": [{"name": "c", "image": "b",
        "resources": {"limits": {"cpu": "1", "memory": "1Gi"}},
        "resizePolicy": [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]}]}));
    story.settle();
    story.pod["spec"]["containers"][0]["resources"]["limits"]["cpu"] = json!("2");
    assert_eq!(story.settle(), ["resize pod", "resize c-0"]);
    story.pod["spec"]["containers"][0]["resources"]["limits"]["memory"] = json!("2Gi");
    assert_eq!(story.settle(), ["stop c-0 30", "resize pod", "start c 1"]);
}

#[test]
fn a_resize_is_told_as_under_way_until_it_is_done() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.pod["spec"]["containers"][0]["resources"] = json!({"limits": {"memory": "1Mi"}});
    assert_eq!(story.step().actions.len(), 1);
    assert_eq!(story.condition("PodResizeInProgress"), "True");
    let has = |story: &Story| {
        story.status.container_statuses.as_ref().expect("statuses")[0]
            .resources
            .clone()
    };
    assert_eq!(
        has(&story),
        Some(ResourceRequirements::default()),
        "not before it has them"
    );
    // A resize that the kernel rejected is retried later.
    let retry_at = story.now + SignedDuration::from_secs(15);
    let waiting = Waiting {
        reason: "Error".to_owned(),
        message: "the memory limit is below what is used".to_owned(),
        retry_at,
    };
    story.state.resized(None, Err(waiting));
    assert!(story.step().actions.is_empty());
    story.pass(15);
    assert_eq!(story.settle(), ["resize c-0", "resize pod"]);
    assert_eq!(story.condition("PodResizeInProgress"), "absent");
    assert!(has(&story).expect("running").limits.is_some());
    assert_eq!(
        story.reasons(),
        ["ResizeStarted", "ResizeError", "ResizeCompleted"]
    );
    assert_eq!(
        story.events[2].message,
        r#"Pod resize completed: {"containers":[{"name":"c","resources":{"limits":{"memory":"1Mi"}}}],"generation":1}"#
    );
}

#[test]
fn a_pod_grows_before_the_containers_that_follow_it() {
    let resources = |state: &str| json!({"requests": {"memory": state}, "limits": {"memory": state}});
    let mut story = Story::new(json!({"resources": resources("200Mi"), "containers": [
        {"name": "free", "image": "b"}, {"name": "own", "image": "b", "resources": resources("50Mi")}]}));
    story.settle();
    story.pod["spec"]["resources"] = resources("300Mi");
    story.step();
    assert_eq!(story.condition("PodResizeInProgress"), "True");
    let has =
        |story: &Story| json!(story.status.resources.clone().expect("resources"))["limits"]["memory"].clone();
    assert_eq!(has(&story), "200Mi");
    story.state.is_resizing = false;
    assert_eq!(story.settle(), ["resize pod", "resize free-0"]);
    assert_eq!(story.condition("PodResizeInProgress"), "absent");
    assert_eq!(has(&story), "300Mi");
}

#[test]
fn a_resize_without_room_waits() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.granted = Some(Pod::clone(&story.model().pod));
    story.pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "8"}});
    story.state.resize_pending = Some(ResizePending {
        reason: "OutOfcpu".to_owned(),
        message: "Node didn't have enough resource: cpu".to_owned(),
    });
    assert!(story.settle().is_empty());
    assert_eq!(story.condition("PodResizePending"), "True");
    assert_eq!(story.condition("PodResizeInProgress"), "absent");
    // A crash doesn't get the container what the node hasn't granted.
    story.exit("c-0", 1);
    assert_eq!(story.settle(), ["start c 1"]);
    assert_eq!(story.reported("/containerStatuses/0/resources"), json!({}));
    assert_eq!(story.reported("/allocatedResources"), Value::Null);
    (story.state.resize_pending, story.granted) = (None, None);
    assert_eq!(story.settle(), ["resize pod", "resize c-1"]);
    assert_eq!(
        story.reasons(),
        ["ResizeDeferred", "ResizeStarted", "ResizeCompleted"]
    );
    assert_eq!(story.condition("PodResizePending"), "absent");
}

#[test]
fn a_new_agent_applies_the_resize_that_its_predecessor_has_missed_and_no_other() {
    let both = |memory: &str| json!({"requests": {"memory": memory}, "limits": {"memory": memory}});
    let mut story = Story::new(
        json!({"resources": both("200Mi"), "overhead": {"memory": "1Mi", "cpu": "5m"}, "containers": [
        {"name": "free", "image": "b"}, {"name": "own", "image": "b", "resources": both("50Mi")},
        {"name": "half", "image": "b", "resources": {"limits": {"cpu": "0.5"}}}]}),
    );
    story.pod["metadata"]["generation"] = json!(2);
    story.settle();
    story.state = Default::default();
    assert!(story.settle().is_empty());
    story.state = Default::default();
    story.pod["spec"]["containers"][1]["resources"] = both("60Mi");
    assert_eq!(story.settle(), ["resize own-0"]);
    story.state = Default::default();
    story.pod["spec"]["resources"] = both("300Mi");
    assert_eq!(story.settle(), ["resize pod", "resize free-0", "resize half-0"]);
}

#[test]
fn the_status_tells_what_was_granted_even_before_a_container_exists() {
    let mut story = Story::new(one(json!({"initContainers": [{"name": "i", "image": "b"}]})));
    story.pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
    story.settle();
    let granted = story.model().pod;
    story.pod["metadata"]["generation"] = json!(2);
    story.pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "8", "memory": "1Gi"}});
    assert!(has_same_requests(
        &allocated(&story.model().pod).expect("a status"),
        &granted
    ));
}

#[test]
fn memory_comes_before_cpu_and_shrinking_before_growing() {
    let sized = |name: &str, cpu: &str, memory: &str| json!({"name": name, "resources": {"limits": {"cpu": cpu, "memory": memory}}});
    let mut story = Story::new(json!({"containers": [sized("a", "3", "1Gi"), sized("b", "1", "2Gi")]}));
    story.settle();
    story.pod["spec"]["containers"] = json!([sized("a", "1", "3Gi"), sized("b", "2", "1Gi")]);
    assert_eq!(
        story.settle(),
        ["pod", "b-0", "a-0", "a-0", "b-0", "pod"].map(|what| format!("resize {what}"))
    );
}

#[test]
fn the_first_generation_of_an_old_pod_can_be_a_resize() {
    let mut story = Story::new(one(json!({})));
    story.pod["metadata"]["generation"] = Value::Null;
    story.settle();
    let granted = story.model().pod;
    story.pod["metadata"]["generation"] = json!(1);
    story.pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "8"}});
    assert!(has_same_requests(
        &allocated(&story.model().pod).expect("a status"),
        &granted
    ));
}
