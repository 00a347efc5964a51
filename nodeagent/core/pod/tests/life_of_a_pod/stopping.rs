//! A pod ends, is deleted, or is stopped by its node.

use super::{Story, one};
use jiff::SignedDuration;
use nodeagent_pod_core::{Action, PodState, Shutdown, TerminationCause};
use serde_json::json;

#[test]
fn hooks_of_sidecars_run_beside_those_of_the_others() {
    let hook = json!({"preStop": {"exec": {"command": ["flush"]}}});
    let mut story = Story::new(one(json!({"initContainers": [
        {"name": "side", "image": "b", "restartPolicy": "Always", "lifecycle": hook}]})));
    story.settle();
    story.pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:30Z");
    story.pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
    let actions = story.step().actions;
    std::assert_matches!(&actions[0], Action::PreStop { name, .. } if name == "side");
    std::assert_matches!(&actions[1], Action::StopContainer { name, .. } if name == "c");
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
fn a_second_deletion_with_a_shorter_grace_hurries_the_stop() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:30Z");
    story.pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
    assert_eq!(story.step().actions.len(), 1);
    story.pass(2);
    assert!(story.step().actions.is_empty());
    story.pod["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    std::assert_matches!(
        story.step().actions[..],
        [Action::StopContainer { grace_seconds: 1, .. }]
    );
}

#[test]
fn a_deleted_pod_keeps_its_containers_until_its_end_is_stored() {
    for is_shutting_down in [false, true] {
        let mut story = Story::new(one(json!({})));
        story.settle();
        let stored = story.status.clone();
        story.pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:30Z");
        if is_shutting_down {
            story.state.shut_down(&story.model(), Shutdown::Machine, 35);
        }
        story.exit("c-0", 0);
        let mut done = Vec::new();
        for _ in 0..5 {
            let actions = story.step().actions;
            done.extend(actions.into_iter().map(|action| story.perform(action)));
            assert_eq!(story.phase(), "Succeeded");
            story.status = stored.clone();
        }
        assert_eq!(done, ["stop sandbox s0"]);
        story.step();
        assert_eq!(story.settle(), ["remove c-0", "remove sandbox s0", "finalize"]);
        assert_eq!(
            story.reported("/containerStatuses/0/state/terminated/exitCode"),
            0
        );
    }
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
    assert_eq!(story.reasons(), ["DeadlineExceeded"]);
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
    story.state.shut_down(&story.model(), Shutdown::Machine, 35);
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
        story.state.shut_down(&story.model(), Shutdown::Machine, 35);
        story.step();
        assert_eq!(
            (story.phase(), story.condition("DisruptionTarget")),
            ("Running", "True")
        );
        story.exit("c-0", code);
        // The volumes are released only in a plan that sees the stored end.
        let actions = [story.settle(), story.settle()].concat();
        assert!(actions.contains(&"release volumes".to_owned()), "{actions:?}");
        assert_eq!(
            (story.phase(), story.status.reason.as_deref()),
            (phase, Some("Terminated"))
        );
    }
}

#[test]
fn a_suspended_pod_that_restarts_on_failure_goes_on_whatever_its_exit_code() {
    for code in [143, 0] {
        let containers = json!([{"name": "c", "image": "b"}, {"name": "done", "image": "b"}]);
        let mut story = Story::new(one(
            json!({"restartPolicy": "OnFailure", "containers": containers}),
        ));
        story.settle();
        story.exit("done-0", 0);
        story.settle();
        story.state.shut_down(&story.model(), Shutdown::Suspension, 35);
        assert!(story.state.note_interruptions(&story.model(), &story.observed));
        std::assert_matches!(
            story.step().actions[..],
            [Action::StopContainer {
                grace_seconds: 30,
                ..
            }]
        );
        story.exit("c-0", code);
        assert_eq!(story.settle(), ["stop sandbox s0"]);
        assert_eq!(
            (story.phase(), story.condition("DisruptionTarget")),
            ("Running", "absent")
        );
        assert_eq!(
            story.reported("/containerStatuses/0/state/waiting/reason"),
            "Interrupted"
        );
        story.state = PodState {
            interrupted: story.state.interrupted.clone(),
            ..PodState::default()
        };
        let mut starts = story.settle();
        starts.retain(|action| action.starts_with("start"));
        assert_eq!(starts, ["start c 1"]);
        story.exit("c-1", 0);
        story.settle();
        assert_eq!(story.phase(), "Succeeded");
    }
}

#[test]
fn a_suspension_ends_a_pod_that_may_run_only_once() {
    let mut story = Story::new(one(json!({"restartPolicy": "Never"})));
    story.settle();
    story.state.shut_down(&story.model(), Shutdown::Suspension, 35);
    assert!(!story.state.note_interruptions(&story.model(), &story.observed));
    story.step();
    story.exit("c-0", 143);
    story.settle();
    assert_eq!(
        (story.phase(), story.condition("DisruptionTarget")),
        ("Failed", "True")
    );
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

#[test]
fn the_removal_of_a_pods_containers_leaves_its_last_status_alone() {
    let mut story = Story::new(one(json!({})));
    story.settle();
    story.exit("c-0", 1);
    story.settle();
    story.pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:30Z");
    story.exit("c-1", 0);
    let last = story.step().status;
    assert_eq!(story.condition("PodReadyToStartContainers"), "False");
    story.observed.containers.pop();
    assert_eq!(story.step().status, last);
}

#[test]
fn a_removed_pod_keeps_its_last_known_grace_period_unless_it_was_forced() {
    for (forced, deletion_grace, stop) in [
        (false, None, "stop c-0 30"),
        (false, Some(9), "stop c-0 9"),
        (false, Some(0), "stop c-0 1"),
        (true, None, "stop c-0 1"),
        (true, Some(9), "stop c-0 1"),
    ] {
        let mut story = Story::new(one(json!({})));
        story.settle();
        story.pod["metadata"]["deletionGracePeriodSeconds"] = json!(deletion_grace);
        (story.state.removed, story.state.forced) = (true, forced);
        assert_eq!(story.settle()[0], stop);
    }
}
