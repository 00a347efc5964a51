//! A pod starts, and an agent takes over one that runs.

use super::{Story, one};
use nodeagent_pod_core::{Action, ContainerState, Plan, PodState};
use serde_json::json;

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
fn the_restarts_of_a_container_do_not_delay_the_first_start_of_the_next() {
    let containers = ["a", "b", "c"].map(|name| json!({"name": name, "image": "b"}));
    let mut story = Story::new(json!({"containers": containers}));
    let round = |story: &mut Story| -> Vec<String> {
        let actions = story.step().actions;
        actions.into_iter().map(|action| story.perform(action)).collect()
    };
    assert_eq!(round(&mut story), ["sandbox 0"]);
    assert_eq!(round(&mut story), ["start a 0"]);
    story.exit("a-0", 1);
    assert_eq!(round(&mut story), ["start a 1", "start b 0"]);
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
    std::assert_matches!(&actions[0], Action::StopContainer { name, .. } if name == "c");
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
