//! Tests of claims and volumes with all controllers, which run until nothing changes.

use super::{claim, default_class, directories, ephemeral, expander, named_volume, protection, release};
use crate::action::{Action, Plan};
use crate::object::{Key, MetaView, Object};
use crate::staleness::fake_api::FakeApi;
use crate::testing::{merged, object};
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::{Value, json};
use std::sync::Arc;

struct World {
    api: FakeApi,
    /// Events and requests to nodes since the last call.
    told: Vec<String>,
}

impl World {
    /// With the default class, and a node that has a directory for volumes.
    fn new() -> Self {
        let mut api = FakeApi::new();
        api.create::<Namespace>(json!({"metadata": {"name": "kube-system"}}));
        let ready = json!([{"type": "Ready", "status": "True"}]);
        api.create::<Node>(
            json!({"metadata": {"name": "n1", "labels": {"kubernetes.io/hostname": "host-1"},
            "annotations": {"trireme.io/volumes-folder": "/data"}}, "status": {"conditions": ready}}),
        );
        let mut world = Self {
            api,
            told: Vec::new(),
        };
        world.settle();
        world
    }

    fn one<K: Object>(&self, name: &str) -> Option<Arc<K>> {
        let mut all = self.api.now::<K>().into_iter();
        all.find(|object| object.meta().name() == name)
    }

    fn claim(&mut self, name: &str, spec: Value) {
        let base = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        self.api.create::<PersistentVolumeClaim>(json!({
            "metadata": {"name": name, "namespace": "default", "finalizers": ["kubernetes.io/pvc-protection"]},
            "spec": merged(base, spec), "status": {"phase": "Pending"}}));
    }

    fn volume(&mut self, name: &str, spec: Value) {
        let base = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "persistentVolumeReclaimPolicy": "Retain", "storageClassName": ""});
        let metadata = json!({"name": name, "finalizers": ["kubernetes.io/pv-protection"]});
        self.api
            .create::<PersistentVolume>(json!({"metadata": metadata, "spec": merged(base, spec)}));
    }

    fn delete<K: Object>(&mut self, name: &str) {
        let object = self.one::<K>(name).expect("there");
        self.api
            .perform(&Action::delete(object.as_ref()))
            .expect("deleted");
    }

    /// `phase volume` of a claim.
    fn state(&self, claim: &str) -> String {
        let claim = self.one::<PersistentVolumeClaim>(claim).expect("there");
        format!("{} {}", super::claim_phase(&claim), named_volume(&claim))
    }

    fn plans(&self) -> Vec<Plan> {
        let claims = self.api.now::<PersistentVolumeClaim>();
        let volumes = self.api.now::<PersistentVolume>();
        let classes = self.api.now::<StorageClass>();
        let pods = self.api.now::<Pod>();
        let nodes = self.api.now::<Node>();
        let mut plans = Vec::new();
        for namespace in self.api.now::<Namespace>() {
            plans.push(default_class::plan(&namespace, &classes));
        }
        for pod in &pods {
            plans.push(ephemeral::plan(pod, &claims));
        }
        for claim in &claims {
            plans.push(claim::plan(&claim::Observed {
                claim: Arc::clone(claim),
                volumes: volumes.clone(),
                classes: classes.clone(),
                waiting: Vec::new(),
            }));
            plans.push(directories::plan(&directories::Observed {
                claim: Arc::clone(claim),
                class: self.one(super::claim_class(claim)),
                nodes: nodes.clone(),
                volumes: volumes.clone(),
            }));
            if let Some(volume) = self.one::<PersistentVolume>(named_volume(claim)) {
                plans.push(expander::plan(claim, &volume));
            }
            let in_use = pods.iter().any(|pod| protection::uses(pod, claim));
            plans.push(protection::protect(
                claim.as_ref(),
                "kubernetes.io/pvc-protection",
                in_use,
            ));
        }
        for volume in &volumes {
            let owner = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone());
            let uid = owner.and_then(|owner| owner.uid);
            plans.push(release::plan(&release::Observed {
                volume: Arc::clone(volume),
                claim: claims.iter().find(|claim| claim.metadata.uid == uid).cloned(),
                has_node: true,
                failed: None,
            }));
            let bound = super::volume_phase(volume) == "Bound";
            plans.push(protection::protect(
                volume.as_ref(),
                "kubernetes.io/pv-protection",
                bound,
            ));
        }
        plans
    }

    /// Executes plans on the current state, as far as they are still valid, until nothing changes.
    fn settle(&mut self) -> Vec<String> {
        self.told.clear();
        for _ in 0..30 {
            let before = self.api.revision();
            for plan in self.plans() {
                for action in &plan.actions {
                    if matches!(action, Action::Record(_) | Action::DeletePath(_)) {
                        self.told.push(action.summary());
                    }
                    if self.api.perform(action).is_err() {
                        break;
                    }
                }
            }
            if self.api.revision() == before {
                let mut told = std::mem::take(&mut self.told);
                told.sort();
                told.dedup();
                return told;
            }
        }
        panic!("never settles: {:?}", self.told);
    }
}

#[test]
fn a_claim_gets_a_directory_on_the_node_of_its_first_pod_and_the_directory_goes_with_it() {
    let mut world = World::new();
    world.claim("data", json!({}));
    let told = world.settle();
    assert_eq!(
        told,
        ["event WaitForFirstConsumer: waiting for first consumer to be created before binding"]
    );
    let claim = world.one::<PersistentVolumeClaim>("data").expect("there");
    assert_eq!(
        super::claim_class(&claim),
        "standard",
        "the default, in hindsight"
    );

    // What the scheduler writes.
    let key = Key::new("default", "data");
    let selected = json!({"metadata": {"annotations": {"volume.kubernetes.io/selected-node": "n1"}}});
    world.api.change::<PersistentVolumeClaim>(&key, selected);
    world.settle();
    let name = format!("pvc-{}", claim.metadata.uid());
    assert_eq!(world.state("data"), format!("Bound {name}"));
    let volume = world.one::<PersistentVolume>(&name).expect("made");
    let spec = volume.spec.clone().expect("a spec");
    assert_eq!(spec.local.expect("local").path, format!("/data/{name}"));
    let terms = spec
        .node_affinity
        .and_then(|affinity| affinity.required)
        .expect("pinned");
    let here = &terms.node_selector_terms[0]
        .match_expressions
        .as_ref()
        .expect("labels")[0];
    assert_eq!(here.values, Some(vec!["host-1".to_owned()]));

    let more = json!({"spec": {"resources": {"requests": {"storage": "3Gi"}}}});
    world.api.change::<PersistentVolumeClaim>(&key, more);
    assert_eq!(
        world.settle(),
        ["event VolumeResizeSuccessful: Resize volume succeeded"]
    );
    let volume = world.one::<PersistentVolume>(&name).expect("there");
    assert_eq!(super::bytes(super::capacity(&volume)), 3 << 30);

    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    world
        .api
        .create::<Pod>(json!({"metadata": {"name": "user", "namespace": "default"},
        "spec": {"nodeName": "n1", "containers": [], "volumes": volumes}}));
    world.delete::<PersistentVolumeClaim>("data");
    world.settle();
    assert!(world.one::<PersistentVolumeClaim>("data").is_some(), "in use");
    world.delete::<Pod>("user");
    world.api.confirm(
        &crate::object::ResourceType::of::<Pod>(),
        &Key::new("default", "user"),
    );
    let told = world.settle();
    assert_eq!(told, [format!("delete /api/v1/nodes/n1/proxy/volumes/{name}")]);
    assert!(world.one::<PersistentVolumeClaim>("data").is_none());
    assert!(world.one::<PersistentVolume>(&name).is_none());
}

#[test]
fn one_volume_serves_one_claim_and_is_kept_after_it() {
    let mut world = World::new();
    let by_hand = || json!({"storageClassName": ""});
    world.volume("large", json!({"capacity": {"storage": "5Gi"}}));
    world.volume("small", json!({"capacity": {"storage": "2Gi"}}));
    world.claim("a", by_hand());
    world.claim(
        "b",
        merged(by_hand(), json!({"resources": {"requests": {"storage": "2Gi"}}})),
    );
    world.claim("c", by_hand());
    let told = world.settle();
    let mut states = ["a", "b", "c"].map(|name| world.state(name));
    states.sort();
    assert_eq!(states, ["Bound large", "Bound small", "Pending "]);
    assert_eq!(
        told,
        ["event FailedBinding: no persistent volumes available for this claim and no storage class is set"]
    );
    let first = ["a", "b", "c"]
        .into_iter()
        .find(|name| world.state(name) == "Bound small")
        .expect("one");
    world.delete::<PersistentVolumeClaim>(first);
    world.settle();
    let small = world.one::<PersistentVolume>("small").expect("retained");
    assert_eq!(super::volume_phase(&small), "Released");
    let waiting = ["a", "b", "c"]
        .into_iter()
        .filter(|name| *name != first)
        .filter(|name| world.state(name) == "Pending ")
        .count();
    assert_eq!(waiting, 1, "nobody gets the data of others");
    world.delete::<PersistentVolume>("small");
    world.settle();
    assert!(world.one::<PersistentVolume>("small").is_none());
    world.delete::<PersistentVolume>("large");
    world.settle();
    assert!(world.one::<PersistentVolume>("large").is_some(), "in use");
}

#[test]
fn a_claim_is_told_why_it_can_not_have_the_volume_that_it_names() {
    let mut world = World::new();
    world.volume("disk", json!({"volumeMode": "Block"}));
    world.claim("a", json!({"storageClassName": "", "volumeName": "disk"}));
    assert_eq!(
        world.settle(),
        ["event VolumeMismatch: Cannot bind to requested volume \"disk\": incompatible volumeMode"]
    );
    world.claim("b", json!({"storageClassName": "gold"}));
    let told = world.settle();
    assert!(
        told.contains(&"event ProvisioningFailed: storageclass.storage.k8s.io \"gold\" not found".to_owned()),
        "{told:?}"
    );
}

#[test]
fn a_claim_whose_volume_is_gone_is_lost() {
    let mut world = World::new();
    world.volume("disk", json!({}));
    world.claim("a", json!({"storageClassName": ""}));
    world.settle();
    assert_eq!(world.state("a"), "Bound disk");
    // Force the deletion by removing the finalizers.
    let nothing = json!({"metadata": {"finalizers": null}});
    world
        .api
        .change::<PersistentVolume>(&Key::cluster("disk"), nothing);
    world.delete::<PersistentVolume>("disk");
    assert_eq!(
        world.settle(),
        ["event ClaimLost: Bound claim has lost its PersistentVolume. Data on the volume is lost!"]
    );
    assert_eq!(world.state("a"), "Lost disk");
}

#[test]
fn a_pod_gets_the_claims_that_live_as_long_as_it_does() {
    let mut world = World::new();
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    let volumes = json!([{"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}]);
    world
        .api
        .create::<Pod>(json!({"metadata": {"name": "p", "namespace": "default"},
        "spec": {"containers": [], "volumes": volumes}}));
    world.settle();
    let pod = world.one::<Pod>("p").expect("there");
    let claim = world.one::<PersistentVolumeClaim>("p-scratch").expect("made");
    assert!(claim.metadata.is_controlled_by(pod.metadata.uid()));
    assert_eq!(claim.metadata.label("a"), Some("b"));
}

#[test]
fn the_default_class_is_made_once_and_only_once() {
    let mut world = World::new();
    assert_eq!(world.api.now::<StorageClass>().len(), 1);
    world.delete::<StorageClass>("standard");
    world.settle();
    assert!(world.api.now::<StorageClass>().is_empty(), "it came back");

    let own = object::<StorageClass>(json!({"metadata": {"name": "mine",
        "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}, "provisioner": "example.com/x"}));
    let older = object::<Namespace>(json!({"metadata": {"name": "kube-system"}}));
    let plan = default_class::plan(&older, &[own]);
    let Action::Create(body) = &plan.actions[0] else {
        panic!("a creation")
    };
    let default = &body.value["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"];
    assert_eq!(default, "false", "two defaults");
}
