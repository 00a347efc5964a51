//! Revision numbers, and the ReplicaSet of the current template.
//! Source: `sync.go` `getNewReplicaSet`, `util/deployment_util.go` `SetNewReplicaSetAnnotations` (1.36).

use super::observed::{Desired, Revisions};
use super::scaling;
use controllers_runtime::action::Action;
use controllers_runtime::object::{MetaView, controller_reference};
use controllers_runtime::packing::unpacked;
use controllers_runtime::pod_template::{name_with_hash, template_hash};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet, ReplicaSetSpec};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kuberules::template::POD_TEMPLATE_HASH;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub const REVISION: &str = "deployment.kubernetes.io/revision";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
pub const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
pub const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
pub const ROLLBACK_TO: &str = "deprecated.deployment.rollback.to";

/// Annotations that aren't copied from a Deployment to its ReplicaSet.
pub const NOT_COPIED: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    ROLLBACK_TO,
];

/// The maximum length of the `revision-history` annotation, as in upstream.
const HISTORY_LENGTH: usize = 2000;
const REMEMBERED_HASHES: usize = 16;

/// The number in an object's revision annotation, or zero if there is none.
pub fn number(meta: &ObjectMeta) -> i64 {
    meta.annotation(REVISION)
        .and_then(|text| text.parse().ok())
        .unwrap_or(0)
}

fn next(old: &[Arc<ReplicaSet>]) -> i64 {
    old.iter()
        .map(|set| number(&set.metadata))
        .max()
        .unwrap_or(0)
        .saturating_add(1)
}

/// What is outdated in the current ReplicaSet and in its Deployment.
#[derive(Default)]
pub struct Refresh {
    /// The update of the ReplicaSet.
    pub set: Option<Action>,
    /// The revision that the Deployment's annotation must get.
    pub revision: Option<String>,
}

/// Updates the annotations and `minReadySeconds` of the current ReplicaSet, and the Deployment's revision. A
/// rollback makes an old ReplicaSet current again, which then gets the next revision number.
pub fn refresh(
    deployment: &Deployment,
    spec: &DeploymentSpec,
    new: &Arc<ReplicaSet>,
    old: &[Arc<ReplicaSet>],
) -> Refresh {
    let mut set = new.as_ref().clone();
    let mut annotations = set.metadata.annotations.clone().unwrap_or_default();
    annotate(&mut annotations, deployment, next(old));
    set.metadata.annotations = Some(annotations.clone()).filter(|all| !all.is_empty());
    if let Some(set_spec) = &mut set.spec
        && set_spec.min_ready_seconds.unwrap_or(0) != spec.min_ready_seconds.unwrap_or(0)
    {
        set_spec.min_ready_seconds = spec.min_ready_seconds;
    }
    let same = set.metadata.annotations.clone().unwrap_or_default()
        == new.metadata.annotations.clone().unwrap_or_default()
        && set.spec == new.spec;
    let recorded = deployment.metadata.annotation(REVISION);
    Refresh {
        set: (!same).then(|| Action::update(&set)),
        revision: annotations
            .remove(REVISION)
            .filter(|revision| recorded != Some(revision.as_str())),
    }
}

fn annotate(annotations: &mut BTreeMap<String, String>, deployment: &Deployment, revision: i64) {
    for (key, value) in deployment.metadata.annotations.iter().flatten() {
        if !NOT_COPIED.contains(&key.as_str()) {
            annotations.insert(key.clone(), value.clone());
        }
    }
    let before: i64 = annotations
        .get(REVISION)
        .and_then(|text| text.parse().ok())
        .unwrap_or(0);
    if before >= revision {
        return;
    }
    if before > 0 {
        let history = annotations.entry(REVISION_HISTORY.to_owned()).or_default();
        let mut numbers: Vec<String> = history
            .split(',')
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
            .collect();
        numbers.push(before.to_string());
        let mut length = 0;
        let too_old = numbers.iter().rposition(|number| {
            length += number.len() + 1;
            length > HISTORY_LENGTH
        });
        *history = numbers[too_old.map_or(0, |at| at + 1)..].join(",");
    }
    annotations.insert(REVISION.to_owned(), revision.to_string());
}

/// Names ReplicaSets. It remembers the latest hashes, because a rollout plans many times with one template.
#[derive(Default)]
pub struct Names(Mutex<VecDeque<Hashed>>);

struct Hashed {
    template: PodTemplateSpec,
    collisions: Option<i32>,
    hash: String,
}

impl Names {
    /// The name of a ReplicaSet of the current template.
    pub fn name(&self, deployment: &Deployment, spec: &DeploymentSpec) -> String {
        let collisions = collisions(deployment);
        let is_same = |known: &&Hashed| known.collisions == collisions && known.template == spec.template;
        if let Some(known) = self.0.lock().iter().find(is_same) {
            return name_with_hash(deployment.metadata.name(), &known.hash);
        }
        let hash = template_hash(&spec.template, collisions);
        let name = name_with_hash(deployment.metadata.name(), &hash);
        let mut latest = self.0.lock();
        latest.truncate(REMEMBERED_HASHES - 1);
        latest.push_front(Hashed {
            template: spec.template.clone(),
            collisions,
            hash,
        });
        name
    }
}

fn collisions(deployment: &Deployment) -> Option<i32> {
    deployment.status.as_ref()?.collision_count
}

/// Increments `status.collisionCount` of the Deployment, so that its next ReplicaSet gets another name.
pub fn count_collision(deployment: &Deployment) -> Action {
    let count = collisions(deployment).unwrap_or(0).checked_add(1).unwrap_or(0);
    let mut counted = deployment.clone();
    counted.status.get_or_insert_default().collision_count = Some(count);
    Action::update_status(&counted)
}

/// Builds the ReplicaSet of the current template with `replicas`.
pub fn new_set(
    deployment: &Deployment,
    spec: &DeploymentSpec,
    desired: &Desired,
    revisions: &Revisions,
    replicas: i32,
) -> ReplicaSet {
    let hash = template_hash(&spec.template, collisions(deployment));
    let name = name_with_hash(deployment.metadata.name(), &hash);
    let mut template = unpacked(&spec.template).into_owned();
    template
        .metadata
        .get_or_insert_default()
        .labels
        .get_or_insert_default()
        .insert(POD_TEMPLATE_HASH.to_owned(), hash.clone());
    let mut selector = spec.selector.clone();
    selector
        .match_labels
        .get_or_insert_default()
        .insert(POD_TEMPLATE_HASH.to_owned(), hash);
    let mut annotations = BTreeMap::new();
    annotate(&mut annotations, deployment, next(&revisions.old));
    scaling::annotate(&mut annotations, desired);
    ReplicaSet {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: deployment.metadata.namespace.clone(),
            owner_references: Some(vec![controller_reference::<Deployment>(&deployment.metadata)]),
            labels: template.metadata.as_ref().and_then(|meta| meta.labels.clone()),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        },
        spec: Some(ReplicaSetSpec {
            replicas: Some(replicas),
            min_ready_seconds: spec.min_ready_seconds,
            selector,
            template: Some(template),
        }),
        status: None,
    }
}
