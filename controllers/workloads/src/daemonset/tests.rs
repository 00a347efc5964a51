use super::{Backoff, Observed, plan};
use crate::history::hash_of;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::MetaView;
use controllers_runtime::testing::{ago, flat, merged, now, object, owned_by, pod, story};
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn set(over: Value) -> Arc<DaemonSet> {
    object(merged(
        json!({"metadata": {"name": "agent", "namespace": "default", "uid": "uid-agent", "generation": 1},
            "spec": {"selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "v1"}]}}}}),
        over,
    ))
}

fn node(name: &str, taints: Value) -> Arc<Node> {
    object(json!({"metadata": {"name": name, "labels": {"disk": "ssd"}}, "spec": {"taints": taints}}))
}

fn daemon(name: &str, node: &str, hash: &str, over: Value) -> Arc<Pod> {
    let base =
        json!({"metadata": {"labels": {"controller-revision-hash": hash}}, "spec": {"nodeName": node}});
    pod(
        name,
        Some(owned_by("apps/v1", "DaemonSet", "agent")),
        merged(base, over),
    )
}

struct World {
    set: Arc<DaemonSet>,
    nodes: Vec<Arc<Node>>,
    revisions: Vec<Arc<ControllerRevision>>,
}

impl World {
    /// With the revision of the current template in place.
    fn new(set: Arc<DaemonSet>, nodes: Vec<Arc<Node>>) -> Self {
        let mut world = Self {
            set,
            nodes,
            revisions: Vec::new(),
        };
        world.record_revision();
        world
    }

    fn record_revision(&mut self) {
        let made = self.plan(&[]);
        let Some(Action::Create(body)) = made
            .actions
            .iter()
            .find(|action| matches!(action, Action::Create(_)))
        else {
            panic!("a revision")
        };
        self.revisions.push(object((*body.value).clone()));
    }

    fn hash(&self) -> String {
        hash_of(self.revisions.last().unwrap()).to_owned()
    }

    fn plan(&self, pods: &[Arc<Pod>]) -> Plan {
        plan(&Observed {
            set: Arc::clone(&self.set),
            pods: pods.to_vec(),
            backoff: Backoff::default(),
            nodes: self.nodes.clone(),
            revisions: self.revisions.clone(),
            now: now(),
        })
    }

    /// Pod writes as `create on n1`, `delete p1`.
    fn moves(&self, pods: &[Arc<Pod>]) -> Vec<String> {
        let plan = self.plan(pods);
        let sweeps = plan
            .actions
            .iter()
            .filter(|action| matches!(action, Action::Sweep(_)));
        sweeps
            .flat_map(|sweep| flat(std::slice::from_ref(sweep)))
            .map(|action| match action {
                Action::Create(body) => {
                    let pod: Pod = serde_json::from_value((*body.value).clone()).unwrap();
                    format!(
                        "create on {}",
                        kuberules::node_affinity::target_node(&pod.spec.unwrap()).unwrap()
                    )
                }
                Action::Delete(deletion) => format!("delete {}", deletion.target.key.name),
                other => other.summary(),
            })
            .collect()
    }
}

#[test]
fn every_fitting_node_gets_one_pod_pinned_to_it() {
    let bad = json!([{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]);
    let own = json!([{"key": "dedicated", "effect": "NoSchedule"}]);
    let world = World::new(
        set(json!({})),
        vec![node("n1", json!([])), node("n2", bad), node("n3", own)],
    );
    assert_eq!(world.moves(&[]), ["create on n1", "create on n2"]);
    let there = daemon("a", "n1", &world.hash(), json!({}));
    let extra = daemon("b", "n1", &world.hash(), json!({}));
    let strange = daemon("c", "n3", &world.hash(), json!({}));
    assert_eq!(
        world.moves(&[there, extra, strange]),
        ["delete b", "create on n2"],
        "what runs may stay where nothing new may start"
    );
}

#[test]
fn a_node_that_no_longer_fits_loses_its_pod() {
    let picky = json!({"spec": {"template": {"spec": {"nodeSelector": {"disk": "tape"}}}}});
    let world = World::new(set(picky), vec![node("n1", json!([]))]);
    assert_eq!(
        world.moves(&[daemon("a", "n1", &world.hash(), json!({}))]),
        ["delete a"]
    );
}

#[test]
fn a_rolling_update_replaces_what_may_be_unavailable_at_a_time() {
    let mut world = World::new(
        set(json!({})),
        vec![
            node("n1", json!([])),
            node("n2", json!([])),
            node("n3", json!([])),
        ],
    );
    let old = world.hash();
    world.set = set(json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "v2"}]}}}}));
    world.record_revision();
    let new = world.hash();
    assert_ne!(old, new);
    let at = |name: &str, node: &str, hash: &str| daemon(name, node, hash, json!({}));
    assert_eq!(
        world.moves(&[at("a", "n1", &old), at("b", "n2", &old), at("c", "n3", &old)]),
        ["delete a"]
    );
    let starting = daemon("d", "n1", &new, json!({"status": {"conditions": []}}));
    assert!(
        world
            .moves(&[starting, at("b", "n2", &old), at("c", "n3", &old)])
            .is_empty()
    );
    assert_eq!(
        world.moves(&[at("d", "n1", &new), at("b", "n2", &old), at("c", "n3", &old)]),
        ["delete b"]
    );
}

#[test]
fn a_surge_starts_the_new_pod_first() {
    let surge = json!({"spec": {"updateStrategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}}});
    let mut world = World::new(
        set(surge.clone()),
        vec![node("n1", json!([])), node("n2", json!([]))],
    );
    let old = world.hash();
    world.set = set(merged(
        surge,
        json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "v2"}]}}}}),
    ));
    world.record_revision();
    let new = world.hash();
    let a = daemon("a", "n1", &old, json!({}));
    let b = daemon("b", "n2", &old, json!({}));
    assert_eq!(world.moves(&[Arc::clone(&a), Arc::clone(&b)]), ["create on n1"]);
    let starting = daemon("c", "n1", &new, json!({"status": {"conditions": []}}));
    assert!(
        world
            .moves(&[Arc::clone(&a), Arc::clone(&b), starting])
            .is_empty()
    );
    let up = daemon("c", "n1", &new, json!({}));
    let moves = world.moves(&[a, b, up]);
    assert!(moves.contains(&"delete a".to_owned()), "{moves:?}");
}

#[test]
fn rolling_back_makes_the_old_revision_the_newest() {
    let mut world = World::new(set(json!({})), Vec::new());
    let first = world.revisions[0].metadata.name().to_owned();
    world.set = set(json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "v2"}]}}}}));
    world.record_revision();
    world.set = set(json!({}));
    let back = world.plan(&[]);
    let Some(Action::Update(body)) = back
        .actions
        .iter()
        .find(|action| matches!(action, Action::Update(_)))
    else {
        panic!("an update")
    };
    assert_eq!(
        (body.key.name.as_str(), &body.value["revision"]),
        (first.as_str(), &json!(3))
    );
}

#[test]
fn a_generation_is_observed_only_once_its_revision_is_stored() {
    let mut world = World::new(set(json!({})), vec![node("n1", json!([]))]);
    let pods = [pod(
        "a",
        Some(owned_by("apps/v1", "DaemonSet", "agent")),
        json!({"spec": {"nodeName": "n1"}}),
    )];
    world.set = set(
        json!({"metadata": {"generation": 2}, "status": {"observedGeneration": 1, "updatedNumberScheduled": 1},
        "spec": {"template": {"spec": {"containers": [{"name": "c", "image": "v2"}]}}}}),
    );
    let written = |world: &World| {
        let plan = world.plan(&pods);
        let Some(Action::UpdateStatus(body)) = plan.actions.first() else {
            panic!("a status")
        };
        [
            "observedGeneration",
            "updatedNumberScheduled",
            "currentNumberScheduled",
        ]
        .map(|field| body.value["status"][field].as_i64())
    };
    assert_eq!(written(&world), [Some(1); 3]);
    world.record_revision();
    assert_eq!(written(&world), [Some(2), None, Some(1)]);
}

/// A node with a taint that the pods don't tolerate must not count as unavailable.
#[test]
fn a_node_without_pods_does_not_hold_up_an_update() {
    let dedicated = json!([{"key": "dedicated", "effect": "NoSchedule"}]);
    let mut world = World::new(
        set(json!({})),
        vec![
            node("n1", json!([])),
            node("n2", json!([])),
            node("n3", dedicated),
        ],
    );
    let old = world.hash();
    world.set = set(json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "v2"}]}}}}));
    world.record_revision();
    let pods = [
        daemon("a", "n1", &old, json!({})),
        daemon("b", "n2", &old, json!({})),
    ];
    assert_eq!(world.moves(&pods), ["delete a"]);
}

#[test]
fn a_daemon_tolerates_a_lost_node_for_ever_whatever_its_template_says() {
    let timed = json!({"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 10});
    let template =
        serde_json::from_value(json!({"spec": {"containers": [], "tolerations": [timed]}})).unwrap();
    let tolerations = super::placement::daemon_spec(&template).tolerations.unwrap();
    assert_eq!(tolerations.len(), 6);
    assert!(
        tolerations
            .iter()
            .all(|toleration| toleration.toleration_seconds.is_none())
    );
}

#[test]
fn a_pod_is_current_by_its_template_generation_or_by_an_equal_revision() {
    let counted = json!({"metadata": {"annotations": {"deprecated.daemonset.template.generation": "4"}}});
    let mut world = World::new(set(counted), vec![node("n1", json!([]))]);
    let mut twin = world.revisions[0].as_ref().clone();
    twin.revision = 0;
    twin.metadata.name = Some("agent-twin".into());
    twin.metadata.labels = Some(controllers_runtime::object::labels([(
        "controller-revision-hash",
        "twin",
    )]));
    world.revisions.insert(0, Arc::new(twin));
    let moves = |hash: &str, generation: &str| {
        let labels = json!({"metadata": {"labels": {"pod-template-generation": generation}}});
        world.moves(&[daemon("a", "n1", hash, labels)])
    };
    assert!(moves("other", "4").is_empty() && moves("twin", "3").is_empty());
    assert_eq!(moves("other", "3"), ["delete a"]);
    let plan = world.plan(&[]);
    let Some(Action::Create(body)) = flat(&plan.actions).pop() else {
        panic!("a pod")
    };
    assert_eq!(body.value["metadata"]["labels"]["pod-template-generation"], "4");
}

#[test]
fn an_orphaned_revision_is_adopted() {
    let mut world = World::new(set(json!({})), Vec::new());
    Arc::make_mut(&mut world.revisions[0]).metadata.owner_references = None;
    assert!(story(&world.plan(&[]))[1].starts_with("patch ControllerRevision"));
}

#[test]
fn failed_pods_are_deleted_at_once_and_then_with_a_doubling_delay() {
    let world = World::new(set(json!({})), vec![node("n1", json!([]))]);
    let mut backoff = Backoff::default();
    let failed = |name| {
        [daemon(
            name,
            "n1",
            &world.hash(),
            json!({"status": {"phase": "Failed"}}),
        )]
    };
    let waits = ["a", "a", "b", "c", "d"].map(|name| {
        backoff.observe(&world.set, &failed(name), now());
        backoff.remaining("n1", now()).map_or(0, |wait| wait.as_secs())
    });
    assert_eq!(waits, [0, 0, 1, 3, 7]);
    assert_eq!(
        story(&world.plan(&failed("a")))[1..],
        [
            "event FailedDaemonPod: Found failed daemon pod default/a on node n1, will try to kill it",
            "delete Pod default/a"
        ]
    );
}

#[test]
fn an_unbound_pod_goes_with_its_node() {
    let mut world = World::new(set(json!({})), vec![node("n1", json!([]))]);
    let plan = world.plan(&[]);
    let Some(Action::Create(body)) = flat(&plan.actions).pop() else {
        panic!("a pod")
    };
    world.nodes.clear();
    let unbound = object(merged((*body.value).clone(), json!({"metadata": {"name": "a"}})));
    assert_eq!(world.moves(&[unbound]), ["delete a"]);
}

#[test]
fn no_surge_pod_is_made_for_a_node_where_it_cannot_start() {
    let surge = json!({"spec": {"updateStrategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}}});
    let tainted = node("n1", json!([{"key": "dedicated", "effect": "NoSchedule"}]));
    let world = World::new(set(surge), vec![tainted, node("n2", json!([]))]);
    let pods = [
        daemon("a", "n1", "old", json!({})),
        daemon("b", "n2", "old", json!({})),
    ];
    assert_eq!(world.moves(&pods), ["delete a", "create on n2"]);
}

/// A set with `maxSurge: 1`, whose pods are available after 30 s.
fn surging(nodes: Vec<Arc<Node>>) -> World {
    let strategy = json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    World::new(
        set(json!({"spec": {"minReadySeconds": 30, "updateStrategy": strategy}})),
        nodes,
    )
}

fn ready_for(seconds: i64) -> Value {
    json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ago(seconds)}]}})
}

#[test]
fn a_pod_on_a_node_that_is_no_longer_tolerated_goes_once_the_others_are_available() {
    let tainted = node("n1", json!([{"key": "dedicated", "effect": "NoSchedule"}]));
    let world = surging(vec![tainted, node("n2", json!([]))]);
    let moves = |seconds| {
        world.moves(&[
            daemon("a", "n1", "old", json!({})),
            daemon("b", "n2", &world.hash(), ready_for(seconds)),
        ])
    };
    assert!(moves(29).is_empty());
    assert_eq!(moves(30), ["delete a"]);
}

#[test]
fn a_ready_old_pod_stays_until_the_time_at_which_its_surge_pod_is_available() {
    let world = surging(vec![node("n1", json!([]))]);
    for old_ready_for in [60, 10] {
        let pods = [
            daemon("a", "n1", "old", ready_for(old_ready_for)),
            daemon("b", "n1", &world.hash(), ready_for(25)),
        ];
        assert!(world.moves(&pods).is_empty());
        assert_eq!(world.plan(&pods).requeue_after, Some(Duration::from_secs(5)));
    }
}

/// Otherwise, a quota that rejects the missing pod would never get room.
#[test]
fn a_missing_pod_does_not_keep_a_relieved_one() {
    let world = surging(vec![node("n1", json!([])), node("n2", json!([]))]);
    let pods = [
        daemon("a", "n1", "old", json!({})),
        daemon("b", "n1", &world.hash(), json!({})),
    ];
    let plan = world.plan(&pods);
    let Some(Action::Sweep(parts)) = plan.actions.last() else {
        panic!("a sweep")
    };
    std::assert_matches!(parts.as_slice(), [Action::Sweep(_), Action::Batch(_)]);
    assert_eq!(world.moves(&pods), ["delete a", "create on n2"]);
}

#[test]
fn the_successor_of_an_unavailable_pod_takes_no_surge() {
    let world = surging(vec![node("n1", json!([])), node("n2", json!([]))]);
    let pods = [
        daemon("a", "n1", "old", json!({"status": {"conditions": []}})),
        daemon("b", "n2", "old", json!({})),
    ];
    assert_eq!(world.moves(&pods), ["create on n1", "create on n2"]);
}

#[test]
fn a_percentage_of_no_nodes_deletes_no_available_pod() {
    let strategy = json!({"rollingUpdate": {"maxSurge": "10%", "maxUnavailable": 0}});
    let tainted = node("n1", json!([{"key": "dedicated", "effect": "NoSchedule"}]));
    let world = World::new(set(json!({"spec": {"updateStrategy": strategy}})), vec![tainted]);
    assert!(world.moves(&[daemon("a", "n1", "old", json!({}))]).is_empty());
}

#[test]
fn a_revision_in_use_counts_towards_the_history_limit() {
    let with = |image: &str| {
        set(
            json!({"spec": {"revisionHistoryLimit": 1, "updateStrategy": {"type": "OnDelete"},
            "template": {"spec": {"containers": [{"name": "c", "image": image}]}}}}),
        )
    };
    let mut world = World::new(with("v1"), vec![node("n1", json!([]))]);
    let pods = [daemon("a", "n1", &world.hash(), json!({}))];
    for image in ["v2", "v3"] {
        world.set = with(image);
        world.record_revision();
    }
    let second = world.revisions[1].metadata.name();
    assert_eq!(
        story(&world.plan(&pods))[1..],
        [format!("delete ControllerRevision default/{second}")]
    );
}

#[test]
fn a_node_is_not_updated_until_its_old_pod_is_gone_and_a_deleted_set_rests() {
    let mut world = World::new(set(json!({})), vec![node("n1", json!([]))]);
    let leaving = json!({"metadata": {"deletionTimestamp": now().to_string()}});
    let pods = [
        daemon("a", "n1", "old", leaving.clone()),
        daemon("b", "n1", &world.hash(), json!({})),
    ];
    let Action::UpdateStatus(body) = &world.plan(&pods).actions[0] else {
        panic!("a status")
    };
    assert_eq!(body.value["status"]["updatedNumberScheduled"], Value::Null);
    world.set = set(leaving);
    assert!(world.plan(&pods).actions.is_empty());
}
