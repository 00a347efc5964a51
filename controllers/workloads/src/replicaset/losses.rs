//! Finds the pods on failing nodes that get a replacement while they still exist.
//!
//! Such a pod may still run, so this is only for pods that may run twice. All others wait for taint eviction.
//! Everything follows from stored objects, so a new leader continues where the last one stopped.

#[cfg(test)]
mod tests;

use super::stalled_disk;
use controllers_runtime::action::time_left;
use controllers_runtime::object::MetaView;
use controllers_runtime::packing::unpacked;
use controllers_runtime::pod_state::{self, Silence};
use controllers_runtime::{default_tolerations, node_state};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec, Taint, Volume};
use kuberules::toleration::tolerates;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::{Bug, InjectedBug};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The pod gets no new replacement, but keeps the one that it has, as when its node has just returned.
    Possible,
    /// The pod gets a replacement.
    Likely,
}

/// The pods of a ReplicaSet that may have been lost with their nodes.
#[derive(Default)]
pub struct Losses {
    by_name: BTreeMap<String, Loss>,
    /// The time until the next loss becomes likely.
    pub(super) next: Option<Duration>,
    pub(super) injected_bug: InjectedBug,
}

/// What decides about the pods of one ReplicaSet.
pub(super) struct Circumstances<'a> {
    pub set: &'a ReplicaSet,
    /// Looks up the Deployment that has the name of the set's controller.
    pub deployment: &'a dyn Fn() -> Option<Arc<Deployment>>,
    /// Looks up a node, if it has any [`failures`].
    pub failing_node: &'a dyn Fn(&str) -> Option<Arc<Node>>,
    pub now: Timestamp,
    pub injected_bug: InjectedBug,
}

impl Losses {
    pub(super) fn find(pods: &[Arc<Pod>], around: &Circumstances<'_>) -> Self {
        let mut losses = Self {
            injected_bug: around.injected_bug,
            ..Self::default()
        };
        let set = around.set;
        let may_surge = LazyCell::new(|| may_surge(set, (around.deployment)().as_deref()));
        let owned = pods
            .iter()
            .filter(|pod| pod.metadata.is_controlled_by(set.metadata.uid()));
        for pod in owned.filter(|pod| pod_state::is_active(pod)) {
            let node = (around.failing_node)(pod_state::node(pod));
            let due = node.and_then(|node| replaced_at(pod, set, &node));
            if due.is_none()
                && (Silence::for_pod(pod).is_none() || default_tolerations::short(pod, Some(set)).is_empty())
            {
                continue;
            }
            // A webhook may have added volumes that the template doesn't have.
            let runs_once = !*may_surge || pod.spec.as_ref().is_none_or(writes_lasting_data);
            if runs_once && !around.injected_bug.is(Bug::SingleWriterReplaced) {
                continue;
            }
            let left = due.and_then(|due| time_left(due.duration_since(around.now)));
            losses.next = losses.next.into_iter().chain(left).min();
            let loss = if due.is_some() && left.is_none() {
                Loss::Likely
            } else {
                Loss::Possible
            };
            losses.by_name.insert(pod.metadata.name().to_owned(), loss);
        }
        losses
    }

    pub(super) fn get(&self, pod: &Pod) -> Option<Loss> {
        self.by_name.get(pod.metadata.name()).copied()
    }
}

/// The taints of a node for which its pods may get replacements.
pub(super) fn failures(node: &Node) -> Vec<&Taint> {
    node_state::taints(node)
        .iter()
        .filter(|taint| taint.effect == "NoExecute" && default_tolerations::is_of_lost_node(&taint.key))
        .chain(stalled_disk::taint(node))
        .collect()
}

/// When the pod is due a replacement. `None` if a user has chosen how long it stays.
fn replaced_at(pod: &Pod, set: &ReplicaSet, node: &Node) -> Option<Timestamp> {
    if stalled_disk::holds_up(node, pod) && default_tolerations::has_both(pod, Some(set)) {
        return Some(Timestamp::UNIX_EPOCH);
    }
    let defaults = default_tolerations::short(pod, Some(set));
    let end_of_toleration = |taint: &Taint| {
        let toleration = defaults.iter().find(|toleration| tolerates(toleration, taint))?;
        let added = taint.time_added.as_ref()?.0;
        // The failure didn't keep a younger pod away, so its replacements could follow it without end.
        if pod.metadata.created_at() > added {
            return None;
        }
        added
            .checked_add(SignedDuration::from_secs(toleration.toleration_seconds?))
            .ok()
    };
    failures(node).into_iter().filter_map(end_of_toleration).min()
}

/// Whether the set may run a further pod on another node. The rules of an unknown controller may forbid that.
fn may_surge(set: &ReplicaSet, deployment: Option<&Deployment>) -> bool {
    let deployment = deployment.filter(|owner| set.metadata.is_controlled_by(owner.metadata.uid()));
    let is_allowed = set.metadata.controller().is_none() || deployment.is_some_and(crate::deployment::surges);
    let template = set.spec.as_ref().and_then(|spec| spec.template.as_ref());
    // During a rollout, the Deployment's other pods may belong to another set.
    let replicas = match deployment {
        Some(deployment) => deployment.spec.as_ref().and_then(|spec| spec.replicas),
        None => set.spec.as_ref().and_then(|spec| spec.replicas),
    };
    let is_movable = |spec: &PodSpec| {
        spec.node_name.as_deref().is_none_or(str::is_empty)
            && !writes_lasting_data(spec)
            && (replicas > Some(1) || !has_own_files(spec))
    };
    is_allowed && template.is_some_and(|template| unpacked(template).spec.as_ref().is_some_and(is_movable))
}

/// Whether the pod keeps files that end with it. Those of an only replica may have no other copy.
fn has_own_files(spec: &PodSpec) -> bool {
    let mut volumes = spec.volumes.iter().flatten();
    volumes.any(|volume| volume.empty_dir.is_some() || volume.ephemeral.is_some())
}

/// Whether a container can write to a volume that outlives the pod.
fn writes_lasting_data(spec: &PodSpec) -> bool {
    let is_written = |volume: &Volume| {
        let mut containers = spec
            .containers
            .iter()
            .chain(spec.init_containers.iter().flatten());
        containers.any(|container| {
            let mut mounts = container.volume_mounts.iter().flatten();
            let mut devices = container.volume_devices.iter().flatten();
            mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true))
                || devices.any(|device| device.name == volume.name)
        })
    };
    let mut volumes = spec.volumes.iter().flatten();
    volumes.any(|volume| !pod_state::ends_with_pod(volume) && !is_read_only(volume) && is_written(volume))
}

fn is_read_only(volume: &Volume) -> bool {
    let flags = [
        volume
            .persistent_volume_claim
            .as_ref()
            .and_then(|claim| claim.read_only),
        volume.nfs.as_ref().and_then(|nfs| nfs.read_only),
        volume.csi.as_ref().and_then(|csi| csi.read_only),
    ];
    flags.contains(&Some(true))
}
