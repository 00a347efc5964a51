//! Tests with a small simulated cluster, in which pods start or fail as specified.

mod advisories;

use super::{Observed, plan};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::MetaView;
use controllers_runtime::testing::{merged, now, object, story};
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

struct World {
    set: StatefulSet,
    pods: BTreeMap<String, Pod>,
    claims: BTreeMap<String, PersistentVolumeClaim>,
    revisions: BTreeMap<String, ControllerRevision>,
}

impl World {
    fn new(over: Value) -> Self {
        let set = object::<StatefulSet>(merged(
            json!({"metadata": {"name": "db", "namespace": "default", "uid": "uid-db", "generation": 1},
                "spec": {"replicas": 2, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}},
                    "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": "v1"}]}},
                    "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {}}]}}),
            over,
        ));
        Self {
            set: set.as_ref().clone(),
            pods: BTreeMap::new(),
            claims: BTreeMap::new(),
            revisions: BTreeMap::new(),
        }
    }

    fn plan(&self) -> Plan {
        fn shared<K: Clone>(all: &BTreeMap<String, K>) -> Vec<Arc<K>> {
            all.values().cloned().map(Arc::new).collect()
        }
        plan(&Observed {
            set: Arc::new(self.set.clone()),
            pods: shared(&self.pods),
            claims: shared(&self.claims),
            revisions: shared(&self.revisions),
            now: now(),
        })
    }

    /// Executes plans until one has no actions for pods. Returns what happened to pods and claims.
    fn settle(&mut self) -> Vec<String> {
        let mut told = Vec::new();
        for _ in 0..50 {
            let plan = self.plan();
            if plan.actions.is_empty() {
                return told;
            }
            plan.actions.iter().for_each(|action| self.apply(action));
            told.extend(
                story(&plan)
                    .into_iter()
                    .filter(|line| line.contains("Pod") || line.contains("Claim")),
            );
        }
        panic!("never settles: {told:?}");
    }

    fn apply(&mut self, action: &Action) {
        let (Action::Create(body) | Action::Update(body) | Action::UpdateStatus(body)) = action else {
            if let Action::Delete(deletion) = action {
                self.pods.remove(&deletion.target.key.name);
                self.revisions.remove(&deletion.target.key.name);
            }
            return;
        };
        let name = body.key.name.clone();
        let value = (*body.value).clone();
        match body.resource.kind.as_str() {
            "Pod" => {
                let is_broken = value["spec"]["containers"][0]["image"] == "broken";
                let phase = if is_broken { "Pending" } else { "Running" };
                let alive = json!({"metadata": {"uid": name}, "status": {"phase": phase,
                    "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": controllers_runtime::testing::ago(60)}]}});
                self.pods
                    .insert(name, serde_json::from_value(merged(value, alive)).unwrap());
            }
            "PersistentVolumeClaim" => drop(self.claims.insert(name, serde_json::from_value(value).unwrap())),
            "ControllerRevision" => drop(
                self.revisions
                    .insert(name, serde_json::from_value(value).unwrap()),
            ),
            _ => self.set = serde_json::from_value(value).unwrap(),
        }
    }

    fn set_image(&mut self, image: &str) {
        *self.set.metadata.generation.as_mut().unwrap() += 1;
        let spec = self.set.spec.as_mut().unwrap();
        spec.template.spec.as_mut().unwrap().containers[0].image = Some(image.into());
    }

    fn images(&self) -> Vec<String> {
        self.pods
            .values()
            .map(|pod| pod.spec.as_ref().unwrap().containers[0].image.clone().unwrap())
            .collect()
    }

    fn fall_ill(&mut self, name: &str) {
        self.pods
            .get_mut(name)
            .unwrap()
            .status
            .as_mut()
            .unwrap()
            .conditions = None;
    }
}

#[test]
fn pods_come_one_after_the_other_each_with_its_claim_and_name() {
    let mut world = World::new(json!({}));
    assert_eq!(
        world.settle(),
        [
            "create PersistentVolumeClaim default/data-db-0",
            "create Pod default/db-0",
            "create PersistentVolumeClaim default/data-db-1",
            "create Pod default/db-1",
        ]
    );
    let pod = &world.pods["db-1"];
    let spec = pod.spec.as_ref().unwrap();
    assert_eq!(
        (spec.hostname.as_deref(), spec.subdomain.as_deref()),
        (Some("db-1"), Some("db"))
    );
    let claim = spec.volumes.as_ref().unwrap()[0]
        .persistent_volume_claim
        .as_ref()
        .unwrap();
    assert_eq!(claim.claim_name, "data-db-1");
    assert_eq!(
        pod.metadata.label("statefulset.kubernetes.io/pod-name"),
        Some("db-1")
    );
    let status = world.set.status.clone().unwrap();
    assert_eq!(
        (status.replicas, status.ready_replicas, status.updated_replicas),
        (2, Some(2), Some(2))
    );
}

#[test]
fn an_ill_pod_holds_up_those_after_it_unless_the_policy_is_parallel() {
    for (policy, expected) in [
        ("OrderedReady", vec![]),
        (
            "Parallel",
            vec![
                "create PersistentVolumeClaim default/data-db-2",
                "create Pod default/db-2",
            ],
        ),
    ] {
        let mut world = World::new(json!({"spec": {"podManagementPolicy": policy}}));
        world.settle();
        world.fall_ill("db-0");
        world.set.spec.as_mut().unwrap().replicas = Some(3);
        assert_eq!(world.settle(), expected, "{policy}");
    }
}

#[test]
fn a_parallel_set_deletes_no_pod_while_another_cannot_be_created() {
    let mut world = World::new(json!({"spec": {"podManagementPolicy": "Parallel", "replicas": 3}}));
    world.settle();
    world.pods.remove("db-0");
    let claim = world.claims.get_mut("data-db-0").unwrap();
    claim.metadata.deletion_timestamp = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(now()));
    world.set.spec.as_mut().unwrap().replicas = Some(1);
    let told = story(&world.plan());
    assert!(
        !told.iter().any(|line| line.starts_with("delete Pod")),
        "{told:?}"
    );
}

#[test]
fn scaling_down_goes_from_the_highest_ordinal_and_keeps_the_claims() {
    let mut world = World::new(json!({"spec": {"replicas": 3}}));
    world.settle();
    world.set.spec.as_mut().unwrap().replicas = Some(1);
    assert_eq!(
        world.settle(),
        ["delete Pod default/db-2", "delete Pod default/db-1"]
    );
    assert_eq!(world.claims.len(), 3);
}

#[test]
fn an_update_goes_from_the_highest_ordinal_down_to_the_partition() {
    let mut world =
        World::new(json!({"spec": {"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": 1}}}}));
    world.settle();
    world.set_image("v2");
    assert_eq!(
        world.settle(),
        [
            "delete Pod default/db-2",
            "create Pod default/db-2",
            "delete Pod default/db-1",
            "create Pod default/db-1"
        ]
    );
    assert_eq!(world.images(), ["v1", "v2", "v2"]);
    // A lost pod below the partition is created again with the old revision.
    world.pods.remove("db-0");
    world.settle();
    assert_eq!(world.images(), ["v1", "v2", "v2"]);
    world.set.spec.as_mut().unwrap().update_strategy = None;
    world.settle();
    assert_eq!(world.images(), ["v2", "v2", "v2"]);
    let status = world.set.status.clone().unwrap();
    assert_eq!(status.current_revision, status.update_revision);
}

#[test]
fn a_finished_pod_is_replaced_under_the_same_name() {
    let mut world = World::new(json!({"spec": {"replicas": 1}}));
    world.settle();
    world.pods.get_mut("db-0").unwrap().status.as_mut().unwrap().phase = Some("Failed".into());
    assert_eq!(
        world.settle(),
        ["delete Pod default/db-0", "create Pod default/db-0"]
    );
}

#[test]
fn a_set_that_is_made_again_keeps_its_revision_but_avoids_that_of_a_stranger() {
    let mut world = World::new(json!({}));
    world.settle();
    world.set.status = None;
    let (name, revision) = world.revisions.iter_mut().next().unwrap();
    let name = name.clone();
    let mut owners = revision.metadata.owner_references.take().unwrap();
    assert_eq!(
        story(&world.plan()),
        [
            "verify StatefulSet default/db".to_owned(),
            format!("patch ControllerRevision default/{name}")
        ]
    );
    owners[0].uid = "another".into();
    world.revisions.get_mut(&name).unwrap().metadata.owner_references = Some(owners.clone());
    assert_eq!(world.settle(), Vec::<String>::new());
    assert_eq!(world.revisions.len(), 1);
    owners[0].kind = "DaemonSet".into();
    world.revisions.get_mut(&name).unwrap().metadata.owner_references = Some(owners);
    world.settle();
    assert_eq!(world.revisions.len(), 2);
    assert_eq!(world.set.status.unwrap().collision_count, Some(1));
}

#[test]
fn a_default_that_the_template_gains_replaces_no_pod() {
    let mut world = World::new(json!({}));
    world.settle();
    let template = &mut world.set.spec.as_mut().unwrap().template;
    template.spec.as_mut().unwrap().dns_policy = Some("ClusterFirst".into());
    let plan = world.plan();
    let [Action::Patch { target, patch, .. }] = plan.actions.as_slice() else {
        panic!("one patch")
    };
    let revision = world.revisions.get_mut(&target.key.name).unwrap();
    revision.metadata.annotations = serde_json::from_value(patch["metadata"]["annotations"].clone()).unwrap();
    assert!(world.plan().actions.is_empty());
    // Scaling makes a new generation.
    world.set.metadata.generation = Some(2);
    world.set.spec.as_mut().unwrap().replicas = Some(1);
    assert_eq!(world.settle(), ["delete Pod default/db-1"]);
    world.set_image("v2");
    world.settle();
    assert_eq!(world.images(), ["v2"]);
}

#[test]
fn a_lost_pod_does_not_wait_for_the_annotation_of_its_revision() {
    let mut world = World::new(json!({}));
    world.settle();
    let template = &mut world.set.spec.as_mut().unwrap().template;
    template.spec.as_mut().unwrap().dns_policy = Some("ClusterFirst".into());
    world.pods.remove("db-1");
    let lines = story(&world.plan());
    assert_eq!(lines[1], "create Pod default/db-1");
    assert!(lines[2].starts_with("patch ControllerRevision"), "{lines:?}");
}

#[test]
fn a_pod_gets_its_name_label_back_and_a_taken_name_is_reported() {
    let mut world = World::new(json!({}));
    world.settle();
    let labels = world
        .pods
        .get_mut("db-1")
        .unwrap()
        .metadata
        .labels
        .as_mut()
        .unwrap();
    labels.remove("statefulset.kubernetes.io/pod-name");
    assert_eq!(
        story(&world.plan()),
        [
            "patch Pod default/db-1",
            "event SuccessfulUpdate: Update Pod db-1 in StatefulSet db successful"
        ]
    );
    let owners = &mut world.pods.get_mut("db-1").unwrap().metadata.owner_references;
    owners.as_mut().unwrap()[0].uid = "another".into();
    assert_eq!(
        story(&world.plan())[1],
        "event FailedCreate: Create Pod db-1 in StatefulSet db failed error: pods \"db-1\" already exists"
    );
}

#[test]
fn on_delete_never_completes_a_rollout() {
    let mut world = World::new(json!({"spec": {"updateStrategy": {"type": "OnDelete"}}}));
    world.settle();
    world.set_image("v2");
    world.pods.clear();
    world.settle();
    let status = world.set.status.unwrap();
    assert_eq!(
        (status.updated_replicas, status.current_replicas),
        (Some(2), None)
    );
}

#[test]
fn a_pod_that_a_stuck_rollout_has_not_reached_returns_with_its_old_revision() {
    for policy in ["OrderedReady", "Parallel"] {
        let mut world = World::new(json!({"spec": {"replicas": 3, "podManagementPolicy": policy,
            "ordinals": {"start": 4}, "updateStrategy": {"type": "RollingUpdate"}}}));
        world.settle();
        world.set_image("broken");
        assert_eq!(
            world.settle(),
            ["delete Pod default/db-6", "create Pod default/db-6"]
        );
        world.pods.remove("db-4");
        assert_eq!(world.settle(), ["create Pod default/db-4"]);
        assert_eq!(world.images(), ["v1", "v1", "broken"], "{policy}");
    }
}

#[test]
fn a_pod_that_has_ended_is_not_ready_whatever_its_condition_says() {
    let mut world = World::new(json!({}));
    world.settle();
    let pod = world.pods.get_mut("db-0").unwrap();
    pod.status.as_mut().unwrap().phase = Some("Failed".into());
    pod.metadata.deletion_timestamp = Some(Time(now()));
    world.settle();
    let status = world.set.status.unwrap();
    assert_eq!(
        (status.ready_replicas, status.available_replicas),
        (Some(1), Some(1))
    );
}

#[test]
fn only_a_pending_pod_gets_its_lost_claim_back() {
    let mut world = World::new(json!({}));
    world.settle();
    world.claims.remove("data-db-1");
    assert_eq!(world.settle(), Vec::<String>::new());
    world.pods.get_mut("db-1").unwrap().status = None;
    assert_eq!(world.settle(), ["create PersistentVolumeClaim default/data-db-1"]);
}

#[test]
fn the_wait_for_a_terminating_claim_is_reported() {
    let mut world = World::new(json!({}));
    world.settle();
    world.pods.remove("db-1");
    world
        .claims
        .get_mut("data-db-1")
        .unwrap()
        .metadata
        .deletion_timestamp = Some(Time(now()));
    assert_eq!(
        story(&world.plan())[1..],
        [
            "event FailedCreate: Create Pod db-1 in StatefulSet db failed error: pvc data-db-1 is being deleted"
        ]
    );
}

#[test]
fn the_status_follows_the_write_of_its_revision() {
    let mut world = World::new(json!({}));
    world.settle();
    // The second image is a rollback, which renumbers a revision.
    for image in ["v2", "v1"] {
        world.set_image(image);
        let plan = world.plan();
        let [
            Action::Create(first) | Action::Update(first),
            Action::UpdateStatus(_),
        ] = plan.actions.as_slice()
        else {
            panic!("{:?}", story(&plan))
        };
        assert_eq!(first.resource.kind, "ControllerRevision");
        world.settle();
    }
}
