use super::plan::{Decision, is_settled, is_starting};
use super::zones::{Census, group};
use super::{Backlog, Eviction, Observed, RESTORED};
use crate::config::NodeConfig;
use controllers_runtime::action::Action;
use controllers_runtime::object::MetaView as _;
use controllers_runtime::pod_state::Silence::{Long, Short};
use controllers_runtime::testing::{ago, flat, marked, merged, now, object, pod, story};
use k8s_openapi::api::core::v1::Node;
use kuberules::status::SILENT_SINCE_RESTORE;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

fn node(name: &str, ready: &str, over: Value) -> Arc<Node> {
    let pressure = if ready == "Unknown" { "Unknown" } else { "False" };
    let conditions = [
        ("Ready", ready),
        ("MemoryPressure", pressure),
        ("DiskPressure", pressure),
        ("PIDPressure", pressure),
    ]
    .map(|(kind, status)| json!({"type": kind, "status": status, "lastHeartbeatTime": ago(9)}));
    object(merged(
        json!({"metadata": {"name": name, "uid": name, "resourceVersion": "4"}, "spec": {},
            "status": {"conditions": conditions}}),
        over,
    ))
}

fn tainted(name: &str, ready: &str, keys: &[(&str, &str)]) -> Arc<Node> {
    let taints: Vec<Value> = keys
        .iter()
        .map(|(key, effect)| json!({"key": format!("node.kubernetes.io/{key}"), "effect": effect, "timeAdded": ago(1)}))
        .collect();
    node(name, ready, json!({"spec": {"taints": taints}}))
}

fn observed(nodes: Vec<Arc<Node>>, silence: &[(&str, u64)]) -> Observed {
    let at = Duration::from_secs(1000);
    let mut census = Census::new();
    for group in nodes.iter().filter_map(|node| group(node)) {
        *census.entry(group).or_default() += 1;
    }
    Observed {
        census,
        last_seen: silence
            .iter()
            .map(|(name, s)| ((*name).to_owned(), at - Duration::from_secs(*s)))
            .collect(),
        nodes,
        pods: Vec::new(),
        leased: BTreeMap::new(),
        answering: BTreeSet::new(),
        evicted: BTreeMap::new(),
        was_fully_disrupted: false,
        config: NodeConfig::default(),
        at,
        now: now(),
    }
}

/// Plans as the controller does, without the nodes that are settled and were heard of in the last 6 s.
fn plan(observed: &Observed) -> Decision {
    let is_late = |node: &Node| {
        let seen = observed.last_seen.get(node.metadata.name());
        seen.is_some_and(|seen| observed.at - *seen >= Duration::from_secs(6))
    };
    let mut observed = observed.clone();
    observed.nodes.retain(|node| !is_settled(node) || is_late(node));
    super::plan(&observed)
}

#[test]
fn only_a_ready_node_with_the_right_taints_is_settled() {
    assert!(is_settled(&tainted("a", "True", &[("mine", "NoExecute")])));
    assert!(!is_settled(&tainted(
        "a",
        "True",
        &[("unreachable", "NoExecute")]
    )));
    assert!(!is_settled(&node(
        "a",
        "True",
        json!({"spec": {"unschedulable": true}})
    )));
    assert!(!is_settled(&tainted(
        "a",
        "False",
        &[("not-ready", "NoSchedule")]
    )));
}

#[test]
fn an_old_or_silent_node_is_not_starting() {
    for (status, age, expected) in [("False", 60, true), ("False", 61, false), ("Unknown", 10, false)] {
        let over = json!({"metadata": {"creationTimestamp": ago(age)},
            "status": {"conditions": [{"type": "Ready", "status": status, "lastTransitionTime": ago(age)}]}});
        let starting = is_starting(&node("a", status, over), &NodeConfig::default(), now());
        assert_eq!(starting, expected, "{status} for {age} s");
    }
}

/// `node: key effect, ...` for every taint write.
fn taints(observed: &Observed) -> Vec<String> {
    let plan = plan(observed).plan;
    let Some(Action::Sweep(members)) = plan.actions.first() else {
        return Vec::new();
    };
    members
        .iter()
        .filter_map(|member| match member {
            Action::Patch { target, patch, .. } => {
                let taints = patch["spec"]["taints"].as_array()?;
                let told: Vec<String> = taints
                    .iter()
                    .map(|taint| {
                        format!(
                            "{} {}",
                            taint["key"].as_str().unwrap().rsplit('/').next().unwrap(),
                            taint["effect"].as_str().unwrap()
                        )
                    })
                    .collect();
                Some(format!("{}: {}", target.key, told.join(", ")))
            }
            _ => None,
        })
        .collect()
}

/// Nodes that haven't reported for a minute.
fn lost(names: &[&'static str]) -> Vec<(&'static str, u64)> {
    names.iter().map(|name| (*name, 60)).collect()
}

fn eviction(node: &str, at: Duration) -> Eviction {
    Eviction {
        node: node.to_owned(),
        at,
    }
}

fn patched_conditions(decision: &Decision) -> &[Value] {
    let Action::Sweep(members) = &decision.plan.actions[0] else {
        panic!("a batch")
    };
    let Action::Batch(steps) = &members[0] else {
        panic!("the steps for one node")
    };
    let Action::Patch { patch, .. } = &steps[0] else {
        panic!("a patch")
    };
    patch["status"]["conditions"].as_array().unwrap()
}

#[test]
fn a_silent_node_becomes_unknown_after_its_grace_period() {
    let nodes = vec![node("a", "True", json!({})), node("b", "True", json!({}))];
    assert!(
        plan(&observed(nodes.clone(), &[("a", 12), ("b", 1)]))
            .plan
            .actions
            .is_empty()
    );
    let decision = plan(&observed(nodes, &[("a", 13), ("b", 1)]));
    assert_eq!(
        story(&decision.plan),
        ["patch Node a; event NodeNotReady: Node a status is now: NodeNotReady"]
    );
    let told: Vec<(&Value, &Value)> = patched_conditions(&decision)
        .iter()
        .map(|condition| (&condition["type"], &condition["reason"]))
        .collect();
    assert_eq!(told[0], (&json!("Ready"), &json!("NodeStatusUnknown")));
    assert_eq!(told.len(), 4);
}

#[test]
fn taints_follow_conditions_and_leave_again() {
    let healthy = node("b", "True", json!({}));
    let gone = observed(
        vec![node("a", "Unknown", json!({})), Arc::clone(&healthy)],
        &lost(&["a"]),
    );
    assert_eq!(
        taints(&gone),
        ["a: unreachable NoSchedule, unreachable NoExecute"]
    );
    let back = observed(
        vec![
            tainted(
                "a",
                "True",
                &[
                    ("unreachable", "NoSchedule"),
                    ("mine", "NoExecute"),
                    ("unreachable", "NoExecute"),
                ],
            ),
            healthy,
        ],
        &[],
    );
    assert_eq!(taints(&back), ["a: mine NoExecute"]);
}

#[test]
fn evictions_of_a_zone_are_rate_limited() {
    let nodes = vec![
        node("a", "Unknown", json!({})),
        node("b", "Unknown", json!({})),
        node("c", "True", json!({})),
        node("d", "True", json!({})),
    ];
    let mut world = observed(nodes, &lost(&["a", "b"]));
    assert_eq!(
        taints(&world),
        [
            "a: unreachable NoSchedule, unreachable NoExecute",
            "b: unreachable NoSchedule"
        ]
    );
    world.nodes[0] = tainted(
        "a",
        "Unknown",
        &[("unreachable", "NoSchedule"), ("unreachable", "NoExecute")],
    );
    world.nodes[1] = tainted("b", "Unknown", &[("unreachable", "NoSchedule")]);
    world
        .evicted
        .insert(":".into(), eviction("a", world.at - Duration::from_secs(9)));
    assert!(taints(&world).is_empty(), "a node in ten seconds");
    world
        .evicted
        .insert(":".into(), eviction("a", world.at - Duration::from_secs(10)));
    assert_eq!(
        taints(&world),
        ["b: unreachable NoSchedule, unreachable NoExecute"]
    );
}

#[test]
fn a_high_eviction_rate_is_not_capped_by_the_monitor_period() {
    let mut world = observed(vec![node("a", "True", json!({}))], &[]);
    world.config.eviction_rate = 4.0;
    let mut requeue = |ago| {
        let last = eviction("a", world.at - Duration::from_millis(ago));
        world.evicted.insert(":".into(), last);
        plan(&world).plan.requeue_after
    };
    assert_eq!(requeue(100), Some(Duration::from_millis(150)));
    assert_eq!(requeue(250), Some(Duration::from_secs(1)));
}

#[test]
fn the_rate_is_a_zones_own_and_slower_in_a_large_zone_that_lost_most_nodes() {
    let in_zone = |name: &str, ready: &str, zone: &str| {
        node(
            name,
            ready,
            json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}}),
        )
    };
    let world = observed(
        vec![
            in_zone("a", "Unknown", "east"),
            in_zone("b", "True", "east"),
            in_zone("c", "Unknown", "west"),
            in_zone("d", "True", "west"),
        ],
        &lost(&["a", "c"]),
    );
    let told = taints(&world);
    assert!(
        told.len() == 2 && told.iter().all(|line| line.ends_with("NoExecute")),
        "{told:?}"
    );

    let mut nodes: Vec<_> = (0..51)
        .map(|n| node(&format!("n{n:02}"), "True", json!({})))
        .collect();
    let silent: Vec<String> = (0..30).map(|n| format!("n{n:02}")).collect();
    for (lost, name) in nodes.iter_mut().zip(&silent) {
        *lost = tainted(name, "Unknown", &[("unreachable", "NoSchedule")]);
    }
    let silence: Vec<(&str, u64)> = silent.iter().map(|name| (name.as_str(), 60)).collect();
    let mut world = observed(nodes, &silence);
    world
        .evicted
        .insert(":".into(), eviction("gone", world.at - Duration::from_secs(99)));
    assert!(taints(&world).is_empty(), "a node in a hundred seconds");
    world
        .evicted
        .insert(":".into(), eviction("gone", world.at - Duration::from_secs(100)));
    assert_eq!(
        taints(&world),
        ["n00: unreachable NoSchedule, unreachable NoExecute"]
    );
}

#[test]
fn a_taint_that_was_not_written_needs_no_second_turn() {
    let mut world = observed(
        vec![
            tainted("a", "Unknown", &[("unreachable", "NoSchedule")]),
            tainted("b", "Unknown", &[("unreachable", "NoSchedule")]),
            node("c", "True", json!({})),
        ],
        &lost(&["a", "b"]),
    );
    let pending = eviction("b", world.at - Duration::from_secs(1));
    world.evicted.insert(":".into(), pending.clone());
    assert_eq!(
        taints(&world),
        ["b: unreachable NoSchedule, unreachable NoExecute"]
    );
    assert_eq!(plan(&world).evicting[":"], pending, "the eviction keeps its time");
}

#[test]
fn a_process_evicts_only_after_a_silence_that_it_observed_itself() {
    // Another leader has marked the node as silent, and this one has just started.
    let nodes = vec![
        tainted("a", "Unknown", &[("unreachable", "NoSchedule")]),
        node("b", "True", json!({})),
    ];
    assert!(taints(&observed(nodes.clone(), &[("a", 12)])).is_empty());
    assert_eq!(
        taints(&observed(nodes, &[("a", 13)])),
        ["a: unreachable NoSchedule, unreachable NoExecute"]
    );
}

#[test]
fn a_node_that_says_itself_that_it_is_not_ready_is_tainted_at_once() {
    let nodes = vec![node("a", "False", json!({})), node("b", "True", json!({}))];
    assert_eq!(
        taints(&observed(nodes, &[])),
        ["a: not-ready NoSchedule, not-ready NoExecute"]
    );
}

#[test]
fn after_a_full_disruption_the_others_get_time_to_come_back() {
    let mut world = observed(
        vec![
            node("back", "True", json!({})),
            tainted("late", "Unknown", &[("unreachable", "NoSchedule")]),
        ],
        &lost(&["late"]),
    );
    world.was_fully_disrupted = true;
    let decision = plan(&world);
    assert!(!decision.is_fully_disrupted);
    assert!(taints(&world).is_empty());
}

#[test]
fn nodes_that_fall_silent_together_are_a_disruption_before_the_first_is_given_up() {
    let nodes = vec![
        tainted("a", "Unknown", &[("unreachable", "NoSchedule")]),
        node("b", "True", json!({})),
        node("c", "True", json!({})),
    ];
    let world = observed(nodes.clone(), &[("a", 13), ("b", 11), ("c", 10)]);
    assert!(taints(&world).is_empty() && plan(&world).is_fully_disrupted);
    let world = observed(nodes, &[("a", 13), ("b", 2), ("c", 1)]);
    assert_eq!(
        taints(&world),
        ["a: unreachable NoSchedule, unreachable NoExecute"]
    );
}

#[test]
fn a_node_may_be_silent_for_as_long_as_its_lease_lasts() {
    let is_marked = |lease: u64, silence: u64| {
        let nodes = vec![node("a", "True", json!({})), node("b", "True", json!({}))];
        let mut world = observed(nodes, &[("a", silence)]);
        world.leased.insert("a".to_owned(), Duration::from_secs(lease));
        !plan(&world).plan.actions.is_empty()
    };
    assert!(!is_marked(40, 40) && is_marked(40, 41));
    assert!(!is_marked(4, 12) && is_marked(4, 13));
}

#[test]
fn nodes_that_take_no_pods_do_not_release_the_brakes() {
    let server = json!({"spec": {"taints": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]}});
    let is_dark = |lost_one: Value, ready_one: Value| {
        let nodes = vec![node("a", "Unknown", lost_one), node("b", "True", ready_one)];
        plan(&observed(nodes, &lost(&["a"]))).is_fully_disrupted
    };
    assert!(is_dark(json!({}), server.clone()));
    assert!(is_dark(json!({}), json!({"spec": {"unschedulable": true}})));
    assert!(!is_dark(json!({}), json!({})));
    assert!(!is_dark(server.clone(), json!({})));
    assert!(!is_dark(server.clone(), server));
}

#[test]
fn servers_count_when_nodes_are_tainted() {
    let server = json!({"spec": {"taints": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]}});
    for (lost_workers, ready_workers, servers, expected) in [
        (1, 0, 1, true),
        (3, 0, 3, true),
        (3, 1, 3, true),
        (3, 0, 1, false),
    ] {
        let names = &["a", "b", "c"][..lost_workers];
        let mut nodes: Vec<_> = names
            .iter()
            .map(|name| node(name, "Unknown", json!({})))
            .collect();
        nodes.extend((0..ready_workers).map(|n| node(&format!("w{n}"), "True", json!({}))));
        nodes.extend((0..servers).map(|n| node(&format!("s{n}"), "True", server.clone())));
        let told = taints(&observed(nodes, &lost(names)));
        let evicts = told.iter().any(|line| line.contains("NoExecute"));
        assert_eq!(evicts, expected, "{lost_workers}, {ready_workers}, {servers}");
    }
}

#[test]
fn excluded_nodes_say_nothing_about_their_zone() {
    let excluded = json!({"metadata": {"labels": {"node.kubernetes.io/exclude-disruption": ""}}});
    let world = observed(
        vec![
            node("a", "Unknown", json!({})),
            node("b", "True", excluded.clone()),
        ],
        &lost(&["a"]),
    );
    assert!(plan(&world).is_fully_disrupted);
    let world = observed(
        vec![node("a", "True", json!({})), node("b", "Unknown", excluded)],
        &lost(&["b"]),
    );
    assert_eq!(
        taints(&world),
        ["b: unreachable NoSchedule, unreachable NoExecute"]
    );
}

#[test]
fn no_pod_is_evicted_while_all_zones_are_dark_or_a_small_zone_lost_most_nodes() {
    let disrupted = observed(
        vec![tainted(
            "a",
            "Unknown",
            &[("unreachable", "NoSchedule"), ("unreachable", "NoExecute")],
        )],
        &[],
    );
    assert_eq!(taints(&disrupted), ["a: unreachable NoSchedule"]);
    let mut nodes: Vec<_> = ["a", "b", "c"]
        .map(|name| node(name, "Unknown", json!({})))
        .to_vec();
    nodes.push(node("d", "True", json!({})));
    let told = taints(&observed(nodes, &lost(&["a", "b", "c"])));
    assert!(told.iter().all(|line| !line.contains("NoExecute")), "{told:?}");
}

#[test]
fn pods_on_an_unknown_node_are_marked_as_not_ready() {
    let mut world = observed(
        vec![
            tainted(
                "n1",
                "Unknown",
                &[("unreachable", "NoSchedule"), ("unreachable", "NoExecute")],
            ),
            node("n2", "True", json!({})),
        ],
        &[("n1", 13)],
    );
    world.pods = vec![
        pod("here", None, json!({})),
        pod("there", None, json!({"spec": {"nodeName": "n2"}})),
    ];
    assert_eq!(
        story(&plan(&world).plan),
        ["patch Pod default/here; event NodeNotReady: Node is not ready"]
    );
}

#[test]
fn the_pods_of_a_node_that_reports_a_failure_stay_ready_until_it_falls_silent() {
    let is_marked = |ready: &str, others: &str, silence: u64| {
        let nodes = vec![node("n1", ready, json!({})), node("n2", others, json!({}))];
        let mut world = observed(nodes, &[("n1", silence)]);
        world.pods = vec![pod("here", None, json!({}))];
        story(&plan(&world).plan).concat().contains("patch Pod")
    };
    for others in ["True", "False"] {
        assert!(!is_marked("False", others, 1), "{others}");
        assert!(is_marked("Unknown", others, 56), "{others}");
    }
}

#[test]
fn the_mark_of_a_pod_follows_the_silence_of_its_node_and_of_the_others() {
    let failing = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    for (own, others, state, expected) in [
        (1, 0, json!({}), None),
        (13, 0, json!({}), Some(Short)),
        (55, 0, marked(Short), None),
        (56, 0, marked(Short), Some(Long)),
        (13, 0, marked(Long), None),
        (56, 0, failing, None),
        (55, 55, json!({}), None),
        (56, 56, json!({}), Some(Long)),
    ] {
        let nodes = vec![node("n1", "Unknown", json!({})), node("n2", "True", json!({}))];
        let mut world = observed(nodes, &[("n1", own), ("n2", others)]);
        world.pods = vec![pod("here", None, state)];
        let plan = plan(&world).plan;
        let reason = flat(&plan.actions).into_iter().find_map(|action| match action {
            Action::Patch { target, patch, .. } if target.key.name == "here" => {
                patch["status"]["conditions"][0]["reason"].as_str()
            }
            _ => None,
        });
        assert_eq!(reason, expected.map(|mark| mark.reason()), "{own} s, {others} s");
    }
}

#[test]
fn the_pods_of_a_node_that_answers_its_peers_are_marked_no_sooner_than_upstream() {
    let is_marked = |silence: u64| {
        let nodes = vec![node("n1", "Unknown", json!({})), node("n2", "True", json!({}))];
        let mut world = observed(nodes, &[("n1", silence)]);
        world.answering.insert("n1".to_owned());
        world.pods = vec![pod("here", None, json!({}))];
        story(&plan(&world).plan).concat().contains("patch Pod")
    };
    assert_eq!([13, 55, 56].map(is_marked), [false, false, true]);
}

#[test]
fn the_nodes_of_a_restored_cluster_get_time_to_report_before_their_pods_count_as_lost() {
    let mut restored = Node::clone(&tainted("n1", "Unknown", &[("unreachable", "NoSchedule")]));
    let conditions = restored
        .status
        .as_mut()
        .and_then(|status| status.conditions.as_mut());
    for condition in conditions.into_iter().flatten() {
        condition.reason = Some(RESTORED.to_owned());
        condition.message = Some(SILENT_SINCE_RESTORE.to_owned());
    }
    let nodes = vec![Arc::new(restored), node("n2", "True", json!({}))];
    let mut world = observed(nodes, &[("n1", 12)]);
    world.pods = vec![pod("here", None, json!({}))];
    assert!(plan(&world).plan.actions.is_empty());
    world
        .last_seen
        .insert("n1".to_owned(), world.at - Duration::from_secs(13));
    let decision = plan(&world);
    assert_eq!(
        story(&decision.plan),
        ["patch Node n1; event NodeNotReady: Node n1 status is now: NodeNotReady"]
    );
    let ready = &patched_conditions(&decision)[0];
    assert_eq!(ready["reason"], "NodeStatusUnknown");
    assert_eq!(ready["message"], SILENT_SINCE_RESTORE);
}

#[test]
fn a_deleted_node_is_forgotten_unless_a_plan_has_registered_it() {
    let lost = node("a", "Unknown", json!({}));
    let lost = Some(&*lost);
    let sizes = |backlog: &Backlog| (backlog.added_or_removed.len(), backlog.unmarked.len());
    let mut backlog = Backlog::default();
    backlog.note("a", None, lost);
    assert_eq!(sizes(&backlog), (1, 1));
    backlog.note("a", lost, None);
    assert_eq!(sizes(&backlog), (0, 0));

    backlog.registrations.observe("a", lost, now());
    backlog.note("a", lost, None);
    assert_eq!(sizes(&backlog), (1, 0), "the event RemovingNode is due");
}

#[test]
fn a_node_that_waits_for_its_finalizers_is_still_tainted() {
    let held = node("a", "False", json!({"metadata": {"deletionTimestamp": ago(5)}}));
    let observed = observed(vec![held, node("b", "True", json!({}))], &[]);
    assert_eq!(
        taints(&observed),
        ["a: not-ready NoSchedule, not-ready NoExecute"]
    );
}

#[test]
fn deprecated_labels_follow_their_successors() {
    let labels = json!({"kubernetes.io/os": "linux", "kubernetes.io/arch": "arm64", "beta.kubernetes.io/arch": "amd64"});
    let labeled = node("a", "True", json!({"metadata": {"labels": labels}}));
    let plan = plan(&observed(vec![labeled], &[])).plan;
    let Action::Patch { patch, .. } = flat(&plan.actions)[0] else {
        panic!("{plan:?}")
    };
    assert_eq!(
        patch["metadata"]["labels"],
        json!({"beta.kubernetes.io/os": "linux", "beta.kubernetes.io/arch": "arm64"})
    );
}

#[test]
fn a_deprecated_label_names_a_zone_too() {
    let in_zone = |key: &str| group(&node("a", "True", json!({"metadata": {"labels": {key: "z"}}})));
    assert_eq!(
        in_zone("failure-domain.beta.kubernetes.io/zone"),
        in_zone("topology.kubernetes.io/zone")
    );
}
