//! Tests of roll-outs: the plan is applied to a small simulated cluster until nothing is left to do.

use super::{Observed, plan};
use controllers_runtime::action::{Action, Body};
use controllers_runtime::object::{MetaView, labels};
use controllers_runtime::testing::{merged, now, object, owned_by, pod, story};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

fn deployment(replicas: i32, image: &str, over: Value) -> Deployment {
    serde_json::from_value(merged(
        json!({
            "metadata": {"name": "web", "namespace": "default", "uid": "uid-web", "resourceVersion": "1", "generation": 1},
            "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]}}},
        }),
        over,
    ))
    .unwrap()
}

/// A Deployment, its ReplicaSets, and how many pods of each exist and are available.
struct World {
    deployment: Deployment,
    sets: BTreeMap<String, ReplicaSet>,
    pods: Vec<Arc<Pod>>,
    created: i64,
    failed: Option<String>,
}

impl World {
    fn new(deployment: Deployment) -> Self {
        Self {
            deployment,
            sets: BTreeMap::new(),
            pods: Vec::new(),
            created: 0,
            failed: None,
        }
    }

    fn plan(&self) -> controllers_runtime::action::Plan {
        plan(&Observed {
            deployment: Arc::new(self.deployment.clone()),
            sets: self.sets.values().cloned().map(Arc::new).collect(),
            pods: self.pods.clone(),
            failed: self.failed.clone(),
            now: now(),
        })
    }

    /// Executes one plan. Returns its actions without status writes.
    fn step(&mut self) -> Vec<String> {
        let plan = self.plan();
        for action in &plan.actions {
            self.apply(action);
        }
        story(&plan)
            .into_iter()
            .filter(|line| line.starts_with("event Scaling") || line.starts_with("delete"))
            .collect()
    }

    fn apply(&mut self, action: &Action) {
        match action {
            Action::UpdateStatus(Body { value, .. }) => {
                self.deployment = serde_json::from_value((**value).clone()).unwrap()
            }
            Action::Create(Body { value, .. }) | Action::Update(Body { value, .. }) => {
                let mut set: ReplicaSet = serde_json::from_value((**value).clone()).unwrap();
                let name = set.metadata.name().to_owned();
                if set.metadata.uid.is_none() {
                    self.created += 1;
                    set.metadata.uid = Some(format!("uid-{name}"));
                    set.metadata.resource_version = Some("1".into());
                    set.metadata.creation_timestamp = Some(
                        serde_json::from_value(json!(controllers_runtime::testing::ago(500 - self.created)))
                            .unwrap(),
                    );
                }
                self.sets.insert(name, set);
            }
            Action::Patch { patch, .. } => {
                let whole = merged(serde_json::to_value(&self.deployment).unwrap(), patch.clone());
                self.deployment = serde_json::from_value(whole).unwrap();
            }
            Action::Delete(deletion) => {
                self.sets.remove(&deletion.target.key.name);
            }
            _ => {}
        }
    }

    /// Makes all desired pods available.
    fn run_pods(&mut self) {
        for set in self.sets.values_mut() {
            let spec_replicas = set.spec.as_ref().and_then(|spec| spec.replicas);
            let status = set.status.get_or_insert_default();
            status.replicas = spec_replicas.unwrap();
            (status.ready_replicas, status.available_replicas) = (spec_replicas, spec_replicas);
        }
    }

    fn settle(&mut self) -> Vec<String> {
        let mut told = Vec::new();
        for _ in 0..50 {
            let before = (self.deployment.clone(), self.sets.clone());
            let lines = self.step();
            told.extend(lines);
            self.run_pods();
            if before == (self.deployment.clone(), self.sets.clone()) {
                return told;
            }
        }
        panic!("never settles: {told:?}");
    }

    fn set_image(&mut self, image: &str) {
        let spec = self.deployment.spec.as_mut().unwrap();
        spec.template.spec.as_mut().unwrap().containers[0].image = Some(image.into());
    }

    fn next_generation(&mut self) {
        *self.deployment.metadata.generation.as_mut().unwrap() += 1;
    }

    fn is_observed(&self) -> bool {
        self.deployment.status.as_ref().unwrap().observed_generation == self.deployment.metadata.generation
    }

    /// Moves the last progress to before the deadline.
    fn stall(&mut self) {
        let status = self.deployment.status.as_mut().unwrap();
        for condition in status.conditions.iter_mut().flatten() {
            condition.last_update_time = Some(Time(jiff::Timestamp::UNIX_EPOCH));
        }
    }

    fn condition(&self, kind: &str) -> (String, String) {
        let status = self.deployment.status.as_ref().unwrap();
        let found = status
            .conditions
            .iter()
            .flatten()
            .find(|condition| condition.type_ == kind)
            .unwrap();
        (found.status.clone(), found.reason.clone().unwrap())
    }

    fn sizes(&self) -> Vec<i32> {
        let mut sets: Vec<_> = self.sets.values().collect();
        sets.sort_by_key(|set| set.metadata.created_at());
        sets.iter()
            .map(|set| set.spec.as_ref().unwrap().replicas.unwrap())
            .collect()
    }
}

/// The names of ReplicaSets contain a hash. Replaces them with A, B, ... in the order in which they appear.
fn anonymous(lines: &[String]) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    let mut name = |word: &str| {
        let at = names.iter().position(|known| known == word).unwrap_or_else(|| {
            names.push(word.to_owned());
            names.len() - 1
        });
        char::from(b'A' + u8::try_from(at).unwrap()).to_string()
    };
    let tell = |word: &str, name: &mut dyn FnMut(&str) -> String| {
        if word.starts_with("web-") {
            name(word)
        } else {
            word.to_owned()
        }
    };
    lines
        .iter()
        .map(|line| {
            let line = line
                .replace("event ScalingReplicaSet: Scaled ", "")
                .replace("replica set ", "");
            line.split(' ')
                .map(|word| tell(word, &mut name))
                .collect::<Vec<_>>()
                .join(" ")
        })
        .collect()
}

#[test]
fn a_rollout_alternates_between_surge_and_shrink_until_only_the_new_template_runs() {
    let mut world = World::new(deployment(4, "v1", json!({})));
    assert_eq!(anonymous(&world.settle()), ["up A from 0 to 4"]);
    world.set_image("v2");
    // The letters are assigned again for each list: here, A is the new one.
    assert_eq!(
        anonymous(&world.settle()),
        [
            "up A from 0 to 1",
            "down B from 4 to 2",
            "up A from 1 to 3",
            "down B from 2 to 0",
            "up A from 3 to 4",
        ]
    );
    let status = world.deployment.status.clone().unwrap();
    assert_eq!(
        (
            status.replicas,
            status.updated_replicas,
            status.available_replicas
        ),
        (Some(4), Some(4), Some(4))
    );
    assert_eq!(
        world.condition("Progressing"),
        ("True".into(), "NewReplicaSetAvailable".into())
    );
    assert_eq!(
        world.deployment.metadata.annotation(super::revision::REVISION),
        Some("2")
    );
}

#[test]
fn rolling_back_reuses_the_old_set_and_gives_it_the_next_revision() {
    let mut world = World::new(deployment(
        1,
        "v1",
        json!({"metadata": {"annotations": {"kubernetes.io/change-cause": "first"}}}),
    ));
    world.settle();
    world.set_image("v2");
    world.settle();
    world.set_image("v1");
    world.settle();
    assert_eq!(world.sizes(), [1, 0]);
    let first = world
        .sets
        .values()
        .min_by_key(|set| set.metadata.created_at())
        .unwrap();
    let annotations = first.metadata.annotations.clone().unwrap();
    let expected = labels([
        ("deployment.kubernetes.io/desired-replicas", "1"),
        ("deployment.kubernetes.io/max-replicas", "2"),
        ("deployment.kubernetes.io/revision", "3"),
        ("deployment.kubernetes.io/revision-history", "1"),
        ("kubernetes.io/change-cause", "first"),
    ]);
    assert_eq!(annotations, expected);
}

#[test]
fn the_revision_is_written_before_the_status_reports_a_complete_rollout() {
    use super::revision::number;
    for replicas in [0, 2] {
        let mut world = World::new(deployment(replicas, "v1", json!({})));
        for (generation, image) in [(1, "v1"), (2, "v2"), (3, "v1")] {
            world.set_image(image);
            world.deployment.metadata.generation = Some(generation);
            let mut was_complete = false;
            for _ in 0..20 {
                let plan = world.plan();
                for action in &plan.actions {
                    world.apply(action);
                    let status = world.deployment.status.clone().unwrap_or_default();
                    let counts = [
                        status.replicas,
                        status.updated_replicas,
                        status.available_replicas,
                    ];
                    if status.observed_generation == Some(generation) && counts == [Some(replicas); 3] {
                        was_complete = true;
                        let newest = world.sets.values().map(|set| number(&set.metadata)).max();
                        assert_eq!(newest, Some(generation), "{replicas} replicas");
                        assert_eq!(
                            number(&world.deployment.metadata),
                            generation,
                            "{replicas} replicas"
                        );
                    }
                }
                world.run_pods();
            }
            assert!(was_complete);
        }
    }
}

#[test]
fn recreate_waits_for_the_last_old_pod() {
    let mut world = World::new(deployment(
        2,
        "v1",
        json!({"spec": {"strategy": {"type": "Recreate"}}}),
    ));
    world.settle();
    let old = world.sets.keys().next().unwrap().clone();
    world.pods = vec![pod(
        "last",
        Some(owned_by("apps/v1", "ReplicaSet", &old)),
        json!({}),
    )];
    world.set_image("v2");
    assert_eq!(anonymous(&world.settle()), ["down A from 2 to 0"]);
    world.pods.clear();
    assert_eq!(anonymous(&world.settle()), ["up A from 0 to 2"]);
}

#[test]
fn scaling_in_the_middle_of_a_rollout_is_shared_in_proportion() {
    let mut world = World::new(deployment(
        10,
        "v1",
        json!({"spec": {"strategy": {"rollingUpdate": {"maxSurge": 3, "maxUnavailable": 2}}}}),
    ));
    world.settle();
    world.set_image("v2");
    for _ in ["create", "shrink"] {
        world.step();
    }
    assert_eq!(
        world.sizes(),
        [8, 3],
        "new pods don't come up, old ones shrank by what may be unavailable"
    );
    world.deployment.spec.as_mut().unwrap().replicas = Some(20);
    world.step();
    // 23 in total: 8 and 3 of 13 grow to 14 and 5, and the larger one gets the remainder.
    assert_eq!(world.sizes(), [18, 5]);
}

#[test]
fn a_paused_deployment_scales_but_does_not_roll() {
    let mut world = World::new(deployment(2, "v1", json!({})));
    world.settle();
    world.deployment.spec.as_mut().unwrap().paused = Some(true);
    world.set_image("v2");
    assert_eq!(anonymous(&world.settle()), Vec::<String>::new());
    world.deployment.spec.as_mut().unwrap().replicas = Some(3);
    assert_eq!(anonymous(&world.settle()), ["up A from 2 to 3"]);
    assert_eq!(
        world.condition("Progressing"),
        ("Unknown".into(), "DeploymentPaused".into())
    );
    world.deployment.spec.as_mut().unwrap().paused = Some(false);
    assert_eq!(
        anonymous(&world.settle()).first().map(String::as_str),
        Some("up A from 0 to 1")
    );
}

#[test]
fn old_sets_beyond_the_history_limit_are_deleted_oldest_first() {
    let mut world = World::new(deployment(1, "v1", json!({"spec": {"revisionHistoryLimit": 1}})));
    for image in ["v1", "v2", "v3", "v4"] {
        world.set_image(image);
        world.settle();
    }
    assert_eq!(world.sizes(), [0, 1]);
}

/// A rollout from v1 to v2 whose pods never appear.
fn timed_out(strategy: &str) -> World {
    let spec = json!({"spec": {"progressDeadlineSeconds": 60, "strategy": {"type": strategy}}});
    let mut world = World::new(deployment(1, "v1", spec));
    world.settle();
    world.set_image("v2");
    world.next_generation();
    world.step();
    if strategy == "Recreate" {
        world.run_pods();
        world.step();
    }
    world.stall();
    world.step();
    assert_eq!(
        world.condition("Progressing"),
        ("False".into(), "ProgressDeadlineExceeded".into())
    );
    world
}

#[test]
fn the_rollout_after_a_missed_deadline_is_never_reported_as_failed() {
    for (strategy, image, replicas, reason) in [
        ("RollingUpdate", "v3", 1, "NewReplicaSetCreated"),
        ("RollingUpdate", "v3", 2, "ReplicaSetUpdated"),
        ("Recreate", "v3", 1, "ReplicaSetUpdated"),
        ("Recreate", "v1", 1, "ReplicaSetUpdated"),
    ] {
        let mut world = timed_out(strategy);
        world.set_image(image);
        world.deployment.spec.as_mut().unwrap().replicas = Some(replicas);
        world.next_generation();
        world.step();
        assert!(world.is_observed());
        assert_eq!(
            world.condition("Progressing").1,
            reason,
            "{strategy} {image} {replicas}"
        );
    }
}

#[test]
fn a_missed_deadline_ends_although_the_status_after_the_creation_is_lost() {
    let mut world = timed_out("RollingUpdate");
    world.set_image("v3");
    world.next_generation();
    let plan = world.plan();
    world.apply(&plan.actions[0]);
    world.step();
    assert_eq!(world.condition("Progressing").1, "ReplicaSetUpdated");
}

#[test]
fn scaling_does_not_end_a_missed_deadline() {
    let mut world = timed_out("RollingUpdate");
    world.deployment.spec.as_mut().unwrap().replicas = Some(2);
    world.next_generation();
    world.step();
    assert_eq!(world.condition("Progressing").1, "ProgressDeadlineExceeded");
}

#[test]
fn a_generation_is_observed_only_after_its_first_step() {
    let mut world = World::new(deployment(1, "v1", json!({})));
    world.settle();
    world.deployment.spec.as_mut().unwrap().replicas = Some(2);
    world.next_generation();
    let lines = story(&world.plan());
    assert!(lines[0].starts_with("update ReplicaSet"), "{lines:?}");
    assert_eq!(lines[2], "patch Deployment default/web");
    // While the step is rejected, the counts are still written.
    world.failed = Some("denied".into());
    world.sets.values_mut().next().unwrap().status = None;
    let plan = world.plan();
    world.apply(&plan.actions[0]);
    assert_eq!(world.condition("Available").0, "False");
    assert!(!world.is_observed());
}

#[test]
fn recreate_waits_for_an_old_pod_that_only_its_replica_set_has_seen() {
    let mut world = World::new(deployment(
        1,
        "v1",
        json!({"spec": {"strategy": {"type": "Recreate"}}}),
    ));
    world.settle();
    world.set_image("v2");
    world.step();
    world.step();
    assert_eq!(world.sizes(), [0]);
}

#[test]
fn a_deployment_that_is_being_deleted_has_no_deadline() {
    let mut world = World::new(deployment(1, "v1", json!({})));
    world.step();
    world.stall();
    world.deployment.metadata.deletion_timestamp = Some(Time(now()));
    let plan = world.plan();
    assert!(plan.actions.is_empty() && plan.requeue_after.is_none());
}

#[test]
fn a_replica_set_that_exists_already_is_found() {
    let mut world = World::new(deployment(1, "v1", json!({})));
    world.step();
    world.deployment = deployment(1, "v1", json!({}));
    world.step();
    assert_eq!(world.condition("Progressing").1, "FoundNewReplicaSet");
}

#[test]
fn a_taken_name_is_counted_and_avoided() {
    let mut world = World::new(deployment(1, "v1", json!({})));
    world.settle();
    let (name, _) = world.sets.pop_first().unwrap();
    let foreign: Arc<ReplicaSet> = object(
        json!({"metadata": {"name": name, "namespace": "default", "uid": "x",
        "ownerReferences": [owned_by("apps/v1", "Deployment", "else")]}, "spec": {"replicas": 0, "selector": {}}}),
    );
    world.sets.insert(name.clone(), foreign.as_ref().clone());
    world.step();
    assert_eq!(world.deployment.status.as_ref().unwrap().collision_count, Some(1));
    world.step();
    assert_eq!(world.sets.len(), 2);
    assert!(world.sets.keys().any(|other| *other != name));
}

#[test]
fn a_deployment_of_no_pods_tells_no_scaling() {
    let mut world = World::new(deployment(0, "v1", json!({})));
    assert_eq!(world.settle(), Vec::<String>::new());
    assert_eq!(world.sizes(), [0]);
}

#[test]
fn a_rejected_replica_set_is_told_in_the_condition() {
    let rejected = Observed {
        deployment: Arc::new(deployment(
            1,
            "v1",
            json!({"spec": {"progressDeadlineSeconds": 60}}),
        )),
        sets: Vec::new(),
        pods: Vec::new(),
        failed: Some("exceeded quota".into()),
        now: now(),
    };
    let plan = plan(&rejected);
    let written = plan.actions.iter().find_map(|action| match action {
        Action::Patch { patch, .. } => patch.pointer("/status/conditions"),
        _ => None,
    });
    let conditions = written.unwrap().as_array().unwrap();
    let progressing = conditions
        .iter()
        .find(|condition| condition["type"] == "Progressing")
        .unwrap();
    assert_eq!(
        (&progressing["status"], &progressing["reason"]),
        (&json!("False"), &json!("ReplicaSetCreateError"))
    );
    let message = progressing["message"].as_str().unwrap();
    assert!(message.ends_with(": exceeded quota"), "{message}");
}

#[test]
fn without_its_replica_set_a_new_template_leaves_the_count_of_updated_pods() {
    let mut world = World::new(deployment(2, "v1", json!({})));
    world.step();
    for set in world.sets.values_mut() {
        set.status = serde_json::from_value(json!({"replicas": 2})).unwrap();
    }
    let rolled_out = json!({"observedGeneration": 1, "replicas": 2, "updatedReplicas": 2});
    world.deployment = deployment(
        2,
        "v2",
        json!({"metadata": {"generation": 2}, "status": rolled_out}),
    );
    world.failed = Some("exceeded quota".into());
    let plan = world.plan();
    let Some(Action::Patch { patch, .. }) = plan.actions.first() else {
        panic!("a status")
    };
    assert_eq!(patch["status"].get("updatedReplicas"), None, "{patch}");
}

mod properties {
    use super::super::observed::{Desired, Revisions, spec_replicas};
    use super::super::rolling::{new_size, shrunk_sizes, staying};
    use controllers_runtime::testing::object;
    use k8s_openapi::api::apps::v1::ReplicaSet;
    use proptest::prelude::*;
    use serde_json::json;
    use std::sync::Arc;

    fn set(name: &str, size: i32, up: i32) -> Arc<ReplicaSet> {
        object(
            json!({"metadata": {"name": name}, "spec": {"replicas": size, "selector": {}},
            "status": {"replicas": size, "availableReplicas": up}}),
        )
    }

    proptest! {
        #[test]
        fn no_step_exceeds_the_surge_or_takes_available_pods_below_the_minimum(
            replicas in 0..30_i32, max_surge in 0..10_i32, unavailable in 0..10_i32,
            old in proptest::collection::vec((0..20_i32, 0..20_i32), 0..4), new in (0..30_i32, 0..30_i32),
        ) {
            let max_unavailable = if max_surge == 0 { unavailable.max(1) } else { unavailable }.min(replicas);
            let desired = Desired { replicas, rolling: true, max_surge, max_unavailable, progress_deadline: None, paused: false };
            let old: Vec<_> = old.iter().enumerate().map(|(i, (size, up))| set(&format!("o{i}"), *size, *up)).collect();
            let new = set("new", new.0.min(replicas), new.1);
            let revisions = Revisions { new: Some(Arc::clone(&new)), old: old.clone() };
            let before: i32 = revisions.all().map(|set| spec_replicas(set)).sum();

            let grown = new_size(&desired, &revisions, spec_replicas(&new));
            prop_assert!(grown >= spec_replicas(&new) && grown <= replicas);
            let total = before + grown - spec_replicas(&new);
            prop_assert!(total <= (replicas + max_surge).max(before));

            let up_before: i32 = revisions.all().map(|set| staying(set)).sum();
            // Unavailable pods are deleted first (see `ranking.rs`), so a smaller set keeps as many available
            // ones as possible.
            let up_after: i32 = up_before - shrunk_sizes(&desired, &new, &old).iter()
                .map(|(set, size)| (staying(set) - size).max(0)).sum::<i32>();
            prop_assert!(up_after >= up_before.min(replicas - max_unavailable));
        }
    }
}

#[test]
fn an_annotation_rolls_back_to_a_revision() {
    let mut world = World::new(deployment(1, "v1", json!({})));
    world.settle();
    world.set_image("v2");
    world.settle();
    for (revision, image, reason) in [
        ("0", "v1", "DeploymentRollback:"),
        ("1", "v1", "DeploymentRollback:"),
        ("2", "v2", "DeploymentRollbackTemplateUnchanged:"),
        ("9", "v2", "DeploymentRollbackRevisionNotFound:"),
    ] {
        world.deployment.metadata.annotations =
            Some(labels([("deprecated.deployment.rollback.to", revision)]));
        let plan = world.plan();
        let Action::Update(body) = &plan.actions[0] else {
            panic!("an update")
        };
        let expected = serde_json::to_value(deployment(1, image, json!({}))).unwrap();
        assert_eq!(body.value["spec"], expected["spec"]);
        assert_eq!(body.value["metadata"]["annotations"], json!({}));
        assert!(story(&plan)[1].contains(reason), "{revision}");
    }
}
