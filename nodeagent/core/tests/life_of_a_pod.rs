//! Scenarios for the pod state machine: a pod, a fake runtime that executes every action, and the actions that are
//! planned.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus, ResourceRequirements};
use nodeagent_core::{
    Action, ContainerState, ObservedContainer, ObservedSandbox, Plan, PodModel, PodObservation, PodState,
    ResizePending, StatusInputs, StopCause, TerminationCause, WHOLE_POD, Waiting, plan, pod_resources,
};
use serde_json::{Value, json};
use std::sync::Arc;

/// One pod on a node whose runtime executes actions at once, so that scenarios test only the plan.
struct Story {
    pod: Value,
    /// The pod before a resize that is pending.
    granted: Option<Pod>,
    observed: PodObservation,
    state: PodState,
    now: Timestamp,
    status: PodStatus,
}

impl Story {
    fn new(spec: Value) -> Self {
        Self {
            pod: json!({
                "metadata": {"name": "p", "namespace": "d", "uid": "u", "generation": 1},
                "spec": spec,
            }),
            granted: None,
            observed: PodObservation::default(),
            state: PodState::default(),
            now: "2026-01-01T00:00:00Z".parse().expect("a time"),
            status: PodStatus::default(),
        }
    }

    fn model(&self) -> PodModel {
        let mut pod: Pod = serde_json::from_value(self.pod.clone()).expect("a pod");
        pod.status = Some(self.status.clone());
        match &self.granted {
            Some(granted) => PodModel::with_resources_of(Arc::new(pod), granted),
            None => PodModel::new(Arc::new(pod)),
        }
    }

    fn pass(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
    }

    fn step(&mut self) -> Plan {
        let inputs = StatusInputs {
            host_ips: vec!["10.200.0.11".to_owned()],
            runtime_name: "containerd".to_owned(),
        };
        let plan = plan(&self.model(), &self.observed, &mut self.state, &inputs, self.now);
        self.status = plan.status.clone();
        plan
    }

    /// Executes the planned actions until there are none. Returns them as short descriptions.
    fn settle(&mut self) -> Vec<String> {
        let mut said = Vec::new();
        for _ in 0..30 {
            let actions = self.step().actions;
            if actions.is_empty() {
                return said;
            }
            for action in actions {
                said.push(self.perform(action));
            }
        }
        panic!("the plan never comes to rest: {said:?}");
    }

    fn perform(&mut self, action: Action) -> String {
        match action {
            Action::CreateSandbox { attempt } => {
                self.state.busy.remove("sandbox");
                self.observed.sandboxes.push(ObservedSandbox {
                    id: format!("s{attempt}"),
                    attempt,
                    ready: true,
                    created_at: self.now,
                    ips: vec!["10.244.1.5".to_owned()],
                });
                format!("sandbox {attempt}")
            }
            Action::StartContainer {
                name,
                attempt,
                sandbox_id,
            } => {
                self.state.starting.remove(&name);
                let hash = self
                    .model()
                    .container(&name)
                    .map(|c| c.hash())
                    .unwrap_or_default();
                self.observed.containers.push(ObservedContainer {
                    id: format!("{name}-{attempt}"),
                    sandbox_id,
                    attempt,
                    state: ContainerState::Running,
                    created_at: self.now,
                    started_at: Some(self.now),
                    finished_at: None,
                    exit_code: 0,
                    reason: String::new(),
                    message: String::new(),
                    image: "busybox:1".to_owned(),
                    image_id: "sha256:1".to_owned(),
                    spec_hash: hash,
                    user: None,
                    name: name.clone(),
                });
                format!("start {name} {attempt}")
            }
            Action::StopContainer {
                id, grace_seconds, ..
            } => {
                self.exit(&id, 137);
                format!("stop {id} {grace_seconds}")
            }
            Action::PreStop { id, .. } => {
                let said = format!("hook {id}");
                self.state.hooks.insert(id, true);
                said
            }
            Action::ResizePod => {
                self.state.resizing.remove(WHOLE_POD);
                self.state.pod_resources = Some(pod_resources(&self.model().pod));
                "resize pod".to_owned()
            }
            Action::Resize { id, name } => {
                self.state.resizing.remove(&id);
                let resources = self
                    .model()
                    .container(&name)
                    .expect("a container")
                    .spec
                    .resources
                    .clone();
                self.state.resources.insert(id.clone(), resources);
                format!("resize {id}")
            }
            Action::StopSandbox { id } => {
                self.state.busy.remove(&id);
                for sandbox in self.observed.sandboxes.iter_mut().filter(|s| s.id == id) {
                    sandbox.ready = false;
                }
                format!("stop sandbox {id}")
            }
            Action::RemoveContainer { id } => {
                self.state.busy.remove(&id);
                self.observed.containers.retain(|c| c.id != id);
                format!("remove {id}")
            }
            Action::RemoveSandbox { id } => {
                self.state.busy.remove(&id);
                self.observed.sandboxes.retain(|s| s.id != id);
                format!("remove sandbox {id}")
            }
            Action::ReleaseVolumes => "release volumes".to_owned(),
            Action::Finalize => "finalize".to_owned(),
        }
    }

    fn exit(&mut self, id: &str, code: i32) {
        let now = self.now;
        let container = self.observed.containers.iter_mut().find(|c| c.id == id);
        let container = container.expect("a container");
        container.state = ContainerState::Exited;
        container.exit_code = code;
        container.finished_at = Some(now);
    }

    fn phase(&self) -> &str {
        self.status.phase.as_deref().unwrap_or_default()
    }

    fn condition(&self, type_: &str) -> &str {
        let conditions = self.status.conditions.iter().flatten();
        conditions
            .filter(|c| c.type_ == type_)
            .map(|c| c.status.as_str())
            .next()
            .unwrap_or("absent")
    }

    fn waiting_reason(&self, index: usize) -> Option<String> {
        let status = &self.status.container_statuses.as_ref()?[index];
        status.state.as_ref()?.waiting.as_ref()?.reason.clone()
    }
}

fn one(extra: Value) -> Value {
    let mut spec = json!({"containers": [{"name": "c", "image": "busybox:1"}]});
    if let (Some(spec), Value::Object(extra)) = (spec.as_object_mut(), extra) {
        spec.extend(extra);
    }
    spec
}

#[test]
fn a_pod_gets_a_sandbox_and_then_its_containers_and_is_ready() {
    let mut story = Story::new(one(json!({})));
    assert_eq!(story.step().status.phase.as_deref(), Some("Pending"));
    story.state = PodState::default();
    assert_eq!(story.settle(), ["sandbox 0", "start c 0"]);
    assert_eq!(story.phase(), "Running");
    for condition in [
        "Ready",
        "ContainersReady",
        "Initialized",
        "PodReadyToStartContainers",
    ] {
        assert_eq!(story.condition(condition), "True", "{condition}");
    }
    assert_eq!(story.status.pod_ip.as_deref(), Some("10.244.1.5"));
    assert_eq!(story.status.host_ip.as_deref(), Some("10.200.0.11"));
    assert_eq!(story.status.qos_class.as_deref(), Some("BestEffort"));
}

#[test]
fn an_agent_that_lost_its_memory_touches_nothing_that_runs() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    let before = story.status.clone();
    story.state = PodState::default();
    story.pass(100);
    assert!(story.settle().is_empty());
    assert_eq!(story.status, before);
}

#[test]
fn a_crashing_container_backs_off_from_ten_seconds_to_five_minutes() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.exit("c-0", 1);
    assert_eq!(story.settle(), ["start c 1"], "the first restart is at once");
    let mut waits = Vec::new();
    for attempt in 1..8 {
        story.exit(&format!("c-{attempt}"), 1);
        let plan = story.step();
        assert!(
            plan.actions
                .iter()
                .all(|a| !matches!(a, Action::StartContainer { .. }))
        );
        assert_eq!(story.waiting_reason(0).as_deref(), Some("CrashLoopBackOff"));
        assert_eq!(story.phase(), "Running");
        let wait = plan.wake_after.expect("a wake-up").as_secs();
        waits.push(wait);
        story.pass(wait);
        let said = story.settle();
        assert!(said.contains(&format!("start c {}", attempt + 1)), "{said:?}");
    }
    assert_eq!(waits, [10, 20, 40, 80, 160, 300, 300]);
    // One dead attempt is kept for `kubectl logs --previous`.
    assert_eq!(story.observed.containers.len(), 2);
    story.pass(601);
    story.exit("c-8", 1);
    assert_eq!(
        story.settle()[0],
        "start c 9",
        "ten good minutes end the back-off"
    );
}

#[test]
fn init_containers_run_one_after_the_other_and_sidecars_stay() {
    let mut story = Story::new(one(json!({"initContainers": [
        {"name": "i1", "image": "b"},
        {"name": "side", "image": "b", "restartPolicy": "Always", "startupProbe": {"tcpSocket": {"port": 1}}},
        {"name": "i2", "image": "b"},
    ]})));
    assert_eq!(story.settle(), ["sandbox 0", "start i1 0"]);
    assert_eq!(
        (story.phase(), story.condition("Initialized")),
        ("Pending", "False")
    );
    assert_eq!(story.waiting_reason(0).as_deref(), Some("PodInitializing"));
    story.exit("i1-0", 0);
    assert_eq!(story.settle(), ["start side 0"]);
    story.state.container("side").startup = Some(true);
    assert_eq!(story.settle(), ["start i2 0"]);
    story.exit("i2-0", 0);
    assert_eq!(story.settle(), ["start c 0"]);
    assert_eq!((story.phase(), story.condition("Ready")), ("Running", "True"));
    // The sidecar restarts alone; init containers don't run again.
    story.exit("side-0", 0);
    assert_eq!(story.settle(), ["start side 1"]);
    // On deletion, the sidecar stops last, with what is left of the grace period.
    story.pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:30Z");
    story.pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
    let actions = story.step().actions;
    assert_eq!(actions.len(), 1);
    assert!(matches!(&actions[0], Action::StopContainer { name, .. } if name == "c"));
    story.pass(10);
    story.exit("c-0", 0);
    assert_eq!(
        story.settle(),
        [
            "stop side-1 20",
            "stop sandbox s0",
            "remove i1-0",
            "remove side-0",
            "remove i2-0",
            "remove c-0",
            "remove side-1",
            "remove sandbox s0",
            "finalize"
        ]
    );
}

#[test]
fn hooks_of_sidecars_run_beside_those_of_the_others() {
    let hook = json!({"preStop": {"exec": {"command": ["flush"]}}});
    let mut story = Story::new(one(json!({"initContainers": [
        {"name": "side", "image": "b", "restartPolicy": "Always", "lifecycle": hook}]})));
    story.settle();
    story.pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:30Z");
    story.pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
    let actions = story.step().actions;
    assert!(matches!(&actions[0], Action::PreStop { name, .. } if name == "side"));
    assert!(matches!(&actions[1], Action::StopContainer { name, .. } if name == "c"));
    assert_eq!(actions.len(), 2);
    story.exit("c-0", 0);
    assert!(story.step().actions.is_empty(), "its hook still runs");
    story.perform(actions[0].clone());
    assert_eq!(story.settle()[0], "stop side-0 30");
}

#[test]
fn a_job_pod_ends_and_its_containers_are_kept_for_their_logs() {
    let mut story = Story::new(one(json!({"restartPolicy": "OnFailure"})));
    story.settle();
    story.exit("c-0", 3);
    assert_eq!(story.settle(), ["start c 1"]);
    story.exit("c-1", 0);
    assert_eq!(story.settle(), ["stop sandbox s0", "release volumes"]);
    assert_eq!((story.phase(), story.condition("Ready")), ("Succeeded", "False"));
    assert_eq!(story.observed.containers.len(), 2);
    let mut failed = Story::new(one(json!({"restartPolicy": "Never"})));
    failed.settle();
    failed.exit("c-0", 3);
    failed.settle();
    assert_eq!(failed.phase(), "Failed");
}

#[test]
fn a_failed_liveness_probe_restarts_and_readiness_only_reports() {
    let mut story = Story::new(json!({"containers": [{
        "name": "c", "image": "b",
        "livenessProbe": {"tcpSocket": {"port": 1}, "terminationGracePeriodSeconds": 3},
        "readinessProbe": {"tcpSocket": {"port": 1}},
    }]}));
    story.settle();
    assert_eq!(story.condition("Ready"), "False");
    story.state.container("c").ready = Some(true);
    assert!(story.settle().is_empty());
    assert_eq!(story.condition("Ready"), "True");
    story.state.container("c").live = Some(false);
    let actions = story.step().actions;
    assert_eq!(
        actions,
        [Action::StopContainer {
            id: "c-0".to_owned(),
            name: "c".to_owned(),
            grace_seconds: 3,
            cause: StopCause::LivenessFailed
        }]
    );
    assert!(story.step().actions.is_empty(), "one stop is enough");
    story.exit("c-0", 137);
    assert_eq!(story.settle(), ["start c 1"]);
    assert_eq!(story.condition("Ready"), "False");
}

#[test]
fn a_lost_sandbox_is_replaced_and_everything_starts_again_in_it() {
    let mut story = Story::new(one(json!({"initContainers": [{"name": "i", "image": "b"}]})));
    story.settle();
    story.exit("i-0", 0);
    story.settle();
    story.observed.sandboxes[0].ready = false;
    story.exit("c-0", 255);
    assert_eq!(story.settle(), ["sandbox 1", "start i 1"]);
    story.exit("i-1", 0);
    let said = story.settle();
    assert!(said.contains(&"start c 1".to_owned()), "{said:?}");
}

#[test]
fn a_second_deletion_with_a_shorter_grace_hurries_the_stop() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:30Z");
    story.pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
    assert_eq!(story.step().actions.len(), 1);
    story.pass(2);
    assert!(story.step().actions.is_empty());
    story.pod["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    assert!(matches!(
        story.step().actions[..],
        [Action::StopContainer { grace_seconds: 1, .. }]
    ));
}

#[test]
fn a_start_that_failed_is_shown_and_tried_again_later() {
    let mut story = Story::new(one(json!({})));
    let plan = story.step();
    assert_eq!(plan.actions, [Action::CreateSandbox { attempt: 0 }]);
    story.perform(plan.actions[0].clone());
    assert_eq!(story.step().actions.len(), 1);
    story.state.starting.clear();
    let retry_at = story.now + SignedDuration::from_secs(10);
    story.state.container("c").waiting = Some(Waiting {
        reason: "ImagePullBackOff".to_owned(),
        message: "Back-off pulling image \"busybox:1\"".to_owned(),
        retry_at,
    });
    let plan = story.step();
    assert!(plan.actions.is_empty());
    assert_eq!(plan.wake_after, Some(SignedDuration::from_secs(10)));
    assert_eq!(story.waiting_reason(0).as_deref(), Some("ImagePullBackOff"));
    assert_eq!(story.phase(), "Pending");
    story.pass(10);
    assert_eq!(story.settle(), ["start c 0"]);
}

#[test]
fn a_pod_past_its_deadline_fails() {
    let mut story = Story::new(one(json!({"activeDeadlineSeconds": 60})));
    story.settle();
    assert_eq!(story.step().wake_after, Some(SignedDuration::from_secs(60)));
    story.pass(61);
    assert_eq!(
        story.settle(),
        ["stop c-0 30", "stop sandbox s0", "release volumes"]
    );
    assert_eq!(story.phase(), "Failed");
    assert_eq!(story.status.reason.as_deref(), Some("DeadlineExceeded"));
}

#[test]
fn a_pod_without_an_object_is_taken_away_whole() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.state = PodState {
        removed: true,
        ..PodState::default()
    };
    let said = story.settle();
    assert_eq!(said.last().map(String::as_str), Some("finalize"));
    assert!(story.observed.is_empty());
}

#[test]
fn resources_changed_in_place_are_applied_without_a_restart() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.pod["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "1"}});
    assert_eq!(story.settle(), ["resize c-0", "resize pod"]);
    assert!(story.settle().is_empty());
}

/// Istio and others list their proxy first and let its postStart hook wait until it serves.
#[test]
fn containers_start_one_after_the_other() {
    let mut story =
        Story::new(json!({"containers": [{"name": "proxy", "image": "b"}, {"name": "app", "image": "b"}]}));
    let sandbox = story.step().actions.remove(0);
    story.perform(sandbox);
    let starts = |plan: &Plan| -> Vec<String> {
        let names = plan.actions.iter().filter_map(|action| match action {
            Action::StartContainer { name, .. } => Some(name.clone()),
            _ => None,
        });
        names.collect()
    };
    let first = story.step();
    assert_eq!(starts(&first), ["proxy"]);
    assert!(starts(&story.step()).is_empty(), "its hook is still running");
    story.perform(first.actions[0].clone());
    assert_eq!(starts(&story.step()), ["app"]);
}

/// The runtime reserves the name and attempt of a container even if the agent died before starting it.
#[test]
fn a_container_that_was_never_started_is_followed_by_the_next_attempt() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.observed.containers[0].state = ContainerState::Created;
    story.state = PodState::default();
    assert_eq!(story.settle(), ["start c 1", "remove c-0"]);
}

#[test]
fn an_agent_that_starts_again_believes_what_was_said_of_a_container_that_still_runs() {
    let probe = json!({"tcpSocket": {"port": 1}});
    let mut story = Story::new(json!({"containers": [{"name": "c", "image": "b",
        "startupProbe": probe, "readinessProbe": probe}]}));
    story.settle();
    let state = story.state.container("c");
    (state.startup, state.ready) = (Some(true), Some(true));
    story.settle();
    assert_eq!(story.condition("Ready"), "True");
    story.state = PodState::default();
    story.settle();
    assert_eq!(story.condition("Ready"), "True");
    // A restarted container must pass its probes again.
    story.exit("c-0", 1);
    story.settle();
    assert_eq!(story.condition("Ready"), "False");
}

#[test]
fn resources_that_need_a_new_container_get_one() {
    let mut story = Story::new(json!({"containers": [{"name": "c", "image": "b",
        "resources": {"limits": {"cpu": "1", "memory": "1Gi"}},
        "resizePolicy": [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]}]}));
    story.settle();
    story.pod["spec"]["containers"][0]["resources"]["limits"]["cpu"] = json!("2");
    assert_eq!(story.settle(), ["resize c-0", "resize pod"]);
    story.pod["spec"]["containers"][0]["resources"]["limits"]["memory"] = json!("2Gi");
    assert_eq!(story.settle(), ["stop c-0 30", "start c 1"]);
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
    story.state.resizing.clear();
    let retry_at = story.now + SignedDuration::from_secs(15);
    let waiting = Waiting {
        reason: "Error".to_owned(),
        message: "the memory limit is below what is used".to_owned(),
        retry_at,
    };
    story.state.resize_waiting.insert("c-0".to_owned(), waiting);
    assert!(story.step().actions.is_empty());
    story.pass(15);
    assert_eq!(story.settle(), ["resize c-0", "resize pod"]);
    assert_eq!(story.condition("PodResizeInProgress"), "absent");
    assert!(has(&story).expect("running").limits.is_some());
}

#[test]
fn a_pod_is_resized_as_a_whole_after_the_containers_that_follow_it() {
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
    story.state.resizing.clear();
    assert_eq!(story.settle(), ["resize free-0", "resize pod"]);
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
        infeasible: false,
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
    assert_eq!(story.settle(), ["resize c-1", "resize pod"]);
    assert_eq!(story.condition("PodResizePending"), "absent");
}

/// A container's restart policy takes precedence over the pod's.
#[test]
fn an_init_container_that_may_not_restart_fails_the_pod() {
    let mut story = Story::new(one(
        json!({"initContainers": [{"name": "i", "image": "b", "restartPolicy": "Never"}]}),
    ));
    story.settle();
    story.exit("i-0", 1);
    story.settle();
    assert_eq!(story.phase(), "Failed");
}

#[test]
fn a_pod_rests_while_its_machine_is_down_and_goes_on_after() {
    let mut story = Story::new(one(json!({"terminationGracePeriodSeconds": 60})));
    story.settle();
    story.state.shut_down(&story.model(), 35);
    assert_eq!(story.settle(), ["stop c-0 35", "stop sandbox s0"]);
    assert_eq!((story.phase(), story.condition("Ready")), ("Running", "False"));
    // After the reboot, the agent starts with an empty state.
    story.state = PodState::default();
    let actions = story.settle();
    assert!(actions.contains(&"start c 1".to_owned()), "{actions:?}");
    assert_eq!(story.phase(), "Running");
}

/// `killPods` in the kubelet's `nodeshutdown` leaves the phase `Succeeded` alone.
#[test]
fn a_pod_that_runs_to_completion_ends_with_its_machine_as_disrupted() {
    for (code, phase) in [(143, "Failed"), (0, "Succeeded")] {
        let mut story = Story::new(one(json!({"restartPolicy": "OnFailure"})));
        story.settle();
        story.state.shut_down(&story.model(), 35);
        story.step();
        assert_eq!(
            (story.phase(), story.condition("DisruptionTarget")),
            ("Running", "True")
        );
        story.exit("c-0", code);
        story.settle();
        assert_eq!(
            (story.phase(), story.status.reason.as_deref()),
            (phase, Some("Terminated"))
        );
    }
}

#[test]
fn a_clock_that_is_set_back_prolongs_no_wait() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.exit("c-0", 1);
    story.settle();
    story.exit("c-1", 1);
    story.state.container("c").waiting = Some(Waiting {
        reason: "ErrImagePull".to_owned(),
        message: String::new(),
        retry_at: story.now + SignedDuration::from_secs(10),
    });
    assert!(!story.settle().contains(&"start c 2".to_owned()));
    story.pass(-3600);
    assert!(story.settle().contains(&"start c 2".to_owned()));
}

fn restarts_all(name: &str) -> Value {
    json!({"name": name, "image": "b", "restartPolicy": "Never", "restartPolicyRules": [
        {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}]})
}

fn pod_whose_sidecar_restarts_all() -> Story {
    let mut sidecar = restarts_all("side");
    sidecar["restartPolicy"] = json!("Always");
    let mut story = Story::new(json!({"restartPolicy": "Never", "initContainers": [sidecar],
        "containers": [{"name": "main", "image": "b"}]}));
    assert_eq!(story.settle(), ["sandbox 0", "start side 0", "start main 0"]);
    story
}

#[test]
fn containers_that_a_sidecar_restarts_dont_fail_the_pod() {
    let mut story = pod_whose_sidecar_restarts_all();
    story.exit("side-0", 42);
    assert_eq!(
        story.settle(),
        [
            "stop main-0 0",
            "remove main-0",
            "remove side-0",
            "start side 1",
            "start main 1"
        ]
    );
    assert_eq!(story.phase(), "Running");
}

#[test]
fn a_start_that_fails_after_a_restart_of_all_containers_shows_its_reason() {
    let mut story = pod_whose_sidecar_restarts_all();
    story.exit("side-0", 42);
    let actions = story.step().actions;
    actions.into_iter().for_each(|action| drop(story.perform(action)));
    story.state.container("main").waiting = Some(Waiting {
        reason: "ErrImagePull".to_owned(),
        message: String::new(),
        retry_at: story.now + SignedDuration::from_secs(10),
    });
    assert_eq!(story.settle(), ["remove main-0", "remove side-0", "start side 1"]);
    assert_eq!(story.waiting_reason(0).as_deref(), Some("ErrImagePull"));
}

#[test]
fn a_sidecar_that_ends_after_the_work_is_done_restarts_nothing() {
    let mut story = pod_whose_sidecar_restarts_all();
    story.exit("main-0", 0);
    story.pass(1);
    story.exit("side-0", 42);
    let said = story.settle();
    assert!(!said.iter().any(|action| action.starts_with("start")), "{said:?}");
    assert_eq!(story.phase(), "Succeeded");
}

#[test]
fn a_container_can_make_the_whole_pod_start_over() {
    let mut story = Story::new(
        json!({"restartPolicy": "Never", "initContainers": [{"name": "i", "image": "b"}],
        "containers": [restarts_all("main"), {"name": "other", "image": "b"}]}),
    );
    story.settle();
    story.exit("i-0", 0);
    assert_eq!(story.settle(), ["start main 0", "start other 0"]);
    assert_eq!(story.condition("AllContainersRestarting"), "False");

    story.exit("main-0", 42);
    // The container that triggered the restart is removed last.
    let first = story.step();
    assert_eq!(story.condition("AllContainersRestarting"), "True");
    assert_eq!(story.phase(), "Running");
    let said: Vec<String> = first.actions.into_iter().map(|a| story.perform(a)).collect();
    assert_eq!(said, ["remove i-0", "stop other-0 0"]);
    // This also holds for an agent that has lost its state.
    story.state = PodState::default();
    assert_eq!(story.settle(), ["remove other-0", "remove main-0", "start i 1"]);
    assert_eq!(story.condition("AllContainersRestarting"), "False");
    assert_eq!(
        story.waiting_reason(1).as_deref(),
        Some("RestartingAllContainers")
    );
    story.exit("i-1", 0);
    assert_eq!(story.settle(), ["start main 1", "start other 1"]);
    assert_eq!(story.phase(), "Running");
    let statuses = story.status.container_statuses.clone().unwrap_or_default();
    assert!(statuses.iter().all(|status| status.restart_count == 1));

    // Further restarts are just as quick, because they don't count as crashes.
    for attempt in 1..5 {
        story.exit(&format!("main-{attempt}"), 42);
        let said = story.settle();
        let (first, next) = (format!("remove i-{attempt}"), format!("start i {}", attempt + 1));
        assert_eq!((said.first(), said.last()), (Some(&first), Some(&next)));
        story.exit(&format!("i-{}", attempt + 1), 0);
        story.settle();
    }
    // A later crash has the back-off of a first crash.
    story.pod["spec"]["restartPolicy"] = json!("Always");
    story.exit("other-5", 1);
    assert_eq!(story.settle(), ["start other 6"]);
}

#[test]
fn a_pod_whose_only_container_restarts_by_a_rule_has_not_failed() {
    let mut container = restarts_all("main");
    container["restartPolicyRules"][0]["action"] = json!("Restart");
    let mut story = Story::new(json!({"restartPolicy": "Never", "containers": [container]}));
    story.settle();
    story.exit("main-0", 42);
    assert_eq!(story.step().status.phase.as_deref(), Some("Running"));
    story.state.starting.clear();
    assert_eq!(story.settle(), ["start main 1"]);
    story.exit("main-1", 1);
    story.settle();
    assert_eq!(story.phase(), "Failed");
}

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
fn a_pod_that_the_node_stops_for_its_own_sake_says_so() {
    for (is_disruption, condition) in [(true, "True"), (false, "absent")] {
        let mut story = Story::new(one(json!({})));
        story.settle();
        story.state.cause = Some(TerminationCause {
            reason: "Evicted".to_owned(),
            message: "The node was low on resource: memory.".to_owned(),
            is_disruption,
            grace_seconds: Some(0),
        });
        story.settle();
        assert_eq!(
            (story.phase(), story.condition("DisruptionTarget")),
            ("Failed", condition)
        );
    }
}

impl Story {
    fn reported(&self, pointer: &str) -> Value {
        json!(self.status).pointer(pointer).cloned().unwrap_or_default()
    }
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
fn a_restart_of_all_containers_leaves_a_last_state_even_if_no_status_was_written_meanwhile() {
    let rules = json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}]);
    let mut story = Story::new(json!({"restartPolicy": "Never", "containers": [
        {"name": "a", "restartPolicy": "Never", "restartPolicyRules": rules}, {"name": "b"}]}));
    story.settle();
    let written = story.status.clone();
    story.exit("a-0", 42);
    story.settle();
    story.status = written;
    story.step();
    let reason = story.reported("/containerStatuses/1/lastState/terminated/reason");
    assert_eq!(reason, "RestartingAllContainers");
}
