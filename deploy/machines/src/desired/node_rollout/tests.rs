use super::*;
use serde_json::{Value, json};

fn state(revision: u64, all: Value, machines: Value) -> State {
    let nodes = json!({"revision": revision, "all": all, "machines": machines});
    serde_json::from_value(json!({"revision": revision, "nodes": nodes})).unwrap()
}

/// Revision 2 changes all nodes, and `c` in a further way. All three have found no harm in it.
fn begun() -> (NodeRollout, [Participant; 3]) {
    let second = state(2, json!({"max-pods": 60}), json!({"c": {"node-cpus": 1}}));
    let progress = NodeRollout::first(&state(1, json!({"max-pods": 50}), json!({}))).following(&second, 0);
    let node = |name: &str| Participant {
        name: name.to_owned(),
        health: Health::Ready,
        report: Report {
            revision: 1,
            checked: Some(2),
            ..Report::default()
        },
    };
    (progress, ["a", "b", "c"].map(node))
}

fn one(name: &str) -> Stage {
    Stage::One(name.to_owned())
}

#[test]
fn each_distinct_change_is_tried_on_one_ready_node_before_all_follow() {
    let (mut progress, mut nodes) = begun();
    nodes[0].health = Health::NotReady;
    for (stage, taker) in [(one("c"), 2), (one("b"), 1), (Stage::All, 0)] {
        assert_eq!(progress.step(&nodes, Duration::ZERO), Step::Enter(stage.clone()));
        assert!(progress.stage.holds_back(&nodes[taker].name).is_some());
        progress.enter(stage);
        assert_eq!(progress.step(&nodes, Duration::ZERO), Step::Wait);
        nodes[taker].report.revision = 2;
    }
    assert_eq!(progress.step(&nodes, Duration::ZERO), Step::Enter(Stage::Done));
    assert_eq!(
        progress.changes[0].keys.iter().collect::<Vec<_>>(),
        ["max-pods", "node-cpus"]
    );
}

#[test]
fn no_node_begins_before_all_that_can_have_agreed() {
    let (progress, mut nodes) = begun();
    for (health, checked, step) in [
        (Health::Ready, Some(1), Step::Wait),
        (Health::Lost, Some(1), Step::Enter(one("a"))),
        (Health::Ready, None, Step::Enter(one("a"))),
    ] {
        (nodes[2].health, nodes[2].report.checked) = (health, checked);
        assert_eq!(progress.step(&nodes, Duration::ZERO), step);
    }
    nodes[1].report.failure = Some(progress.failure(None, "no room"));
    assert_eq!(
        progress.step(&nodes, Duration::ZERO),
        Step::Undo(progress.failure(Some("b"), "no room"))
    );
}

#[test]
fn a_node_that_vanishes_in_its_trial_proves_nothing() {
    let (mut progress, mut nodes) = begun();
    progress.enter(one("a"));
    nodes[0].health = Health::Lost;
    std::assert_matches!(progress.step(&nodes, STEP_TIMEOUT), Step::Undo(_));
    assert_eq!(progress.step(&nodes[1..2], Duration::ZERO), Step::Enter(one("b")));
}

#[test]
fn the_way_back_skips_a_revision_whose_roll_out_was_overtaken() {
    let mut third = state(3, json!({"max-pods": 70}), json!({}));
    // This undoing concerns only the servers' settings.
    third.undone = Some(begun().0.failure(None, ""));
    let progress = begun().0.following(&third, 0);
    assert_eq!(progress.stage, Stage::Preflight);
    let back = State {
        revision: 4,
        nodes: progress.way_back(4),
        ..third
    };
    assert_eq!(back.nodes, state(4, json!({"max-pods": 50}), json!({})).nodes);
    assert_eq!(progress.following(&back, 0).stage, Stage::Undone(3));
}
