//! The plan for one DaemonSet.
//! Source: `pkg/controller/daemon/daemon_controller.go` `manage`, `podsShouldBeOnNode`,
//! `updateDaemonSetStatus` (1.36).

use super::placement::{daemon_spec, pod_for};
use super::version::Version;
use super::{Backoff, update};
use crate::adoption;
use crate::history::{self, History, REVISION_HASH, hash_of, history};
use controllers_runtime::action::{Action, Actions, Plan};
use controllers_runtime::object::{Key, MetaView, controller_reference};
use controllers_runtime::packing::unpacked;
use controllers_runtime::placement::{Placement, place};
use controllers_runtime::pod_state;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetSpec, DaemonSetStatus};
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use kuberules::node_affinity::target_node;
use kuberules::selector;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub struct Observed {
    pub set: Arc<DaemonSet>,
    /// The set's pods, and the orphans that it may adopt.
    pub pods: Vec<Arc<Pod>>,
    pub nodes: Vec<Arc<Node>>,
    /// All revisions of the namespace.
    pub revisions: Vec<Arc<ControllerRevision>>,
    pub backoff: Backoff,
    pub now: Timestamp,
}

/// One node with its daemon pods: the bound ones first, then by age.
pub struct OnNode<'a> {
    pub node: &'a str,
    pub placement: Placement,
    pub pods: Vec<&'a Arc<Pod>>,
}

pub fn plan(observed: &Observed) -> Plan {
    let set = observed.set.as_ref();
    let Some(spec) = &set.spec else {
        return Plan::nothing();
    };
    if selector::is_empty(&spec.selector) || set.metadata.is_terminating() {
        return Plan::nothing();
    }
    let reference = controller_reference::<DaemonSet>(&set.metadata);
    let claimed = adoption::claim(set, &reference, observed.pods.iter().cloned(), |meta| {
        selector::selects(&spec.selector, meta.labels.as_ref())
    });
    if !claimed.actions.is_empty() {
        return claimed.actions.into();
    }
    let adoptions = history::adopt(set, &reference, &spec.selector, &observed.revisions);
    if !adoptions.is_empty() {
        return adoptions.into();
    }
    let collisions = set.status.as_ref().and_then(|status| status.collision_count);
    let template = unpacked(&spec.template);
    let history = history(
        &set.metadata,
        &reference,
        &template,
        collisions,
        None,
        &observed.revisions,
    );
    let version = Version::new(set, &template, &history);
    let here = by_node(observed, &daemon_spec(&template), &claimed.owned);
    let mut plan = Plan::nothing().with_event_owner(set);
    let min_ready = spec.min_ready_seconds.unwrap_or(0);
    status(&mut plan, observed, &here, &version, &history, min_ready);
    // Any pod that becomes available may allow a step, also the second one on a node.
    for pod in &claimed.owned {
        if let Some(wait) = pod_state::available_in(pod, min_ready, observed.now) {
            plan.schedule_requeue(wait);
        }
    }
    if let Some(action) = history.action.clone() {
        // Write the ControllerRevision first, because new pods refer to it.
        plan.push(action);
        return plan;
    }
    let mut create = Vec::new();
    let mut delete: Vec<&Arc<Pod>> = Vec::new();
    for on_node in &here {
        let step = place_pods(&mut plan, observed, spec, on_node, &version);
        create.extend(step.create);
        delete.extend(step.delete);
    }
    delete.extend(without_node(observed, &claimed.owned));
    if create.is_empty() && delete.is_empty() {
        let step = update::step(observed, spec, &here, &version);
        create = step.create;
        delete = step.delete;
    }
    // A rejected deletion holds up neither the other deletions nor the creations.
    let mut moves = Actions::default();
    moves.sweep(delete.into_iter().map(|pod| Action::delete(pod.as_ref())));
    let pods = create
        .into_iter()
        .map(|node| pod_for(set, &template, node, &version));
    moves.batch(pods.map(|pod| Action::create(&pod)));
    plan.actions.append_sweep(moves);
    let limit = spec.revision_history_limit.unwrap_or(10);
    plan.actions.extend(clean_up(&history, limit, &claimed.owned));
    plan
}

/// Deletes unused revisions. Old ones that pods still have count towards the limit, unlike a StatefulSet's.
/// Source: `cleanupHistory` in `pkg/controller/daemon/update.go` (1.36).
fn clean_up(history: &History, limit: i32, pods: &[Arc<Pod>]) -> Vec<Action> {
    let hashes: BTreeSet<&str> = pods
        .iter()
        .filter_map(|pod| pod.metadata.label(REVISION_HASH))
        .collect();
    let in_use = |revision: &ControllerRevision| hashes.contains(hash_of(revision));
    let used = history
        .all
        .iter()
        .filter(|revision| revision.metadata.name != history.update.metadata.name && in_use(revision))
        .count();
    let left = limit.saturating_sub(i32::try_from(used).unwrap_or(i32::MAX));
    history::truncate(history, left.max(0), in_use)
}

fn by_node<'a>(observed: &'a Observed, template: &PodSpec, owned: &'a [Arc<Pod>]) -> Vec<OnNode<'a>> {
    let mut pods: BTreeMap<&str, Vec<&Arc<Pod>>> = BTreeMap::new();
    // A finished pod that is being deleted holds nothing on its node.
    let is_over = |pod: &Pod| pod_state::is_finished(pod) && pod.metadata.is_terminating();
    for pod in owned.iter().filter(|pod| !is_over(pod)) {
        if let Some(node) = pod.spec.as_ref().and_then(target_node) {
            pods.entry(node).or_default().push(pod);
        }
    }
    observed
        .nodes
        .iter()
        .map(|node| {
            let name = node.metadata.name();
            let mut pods = pods.remove(name).unwrap_or_default();
            pods.sort_by_key(|pod| {
                (
                    pod_state::node(pod).is_empty(),
                    pod.metadata.created_at(),
                    pod.metadata.name().to_owned(),
                )
            });
            OnNode {
                node: name,
                placement: place(template, node),
                pods,
            }
        })
        .collect()
}

/// The unbound pods whose node is gone. The pod garbage collector only deletes those that were bound.
fn without_node<'a>(observed: &Observed, owned: &'a [Arc<Pod>]) -> Vec<&'a Arc<Pod>> {
    let nodes: BTreeSet<&str> = observed.nodes.iter().map(|node| node.metadata.name()).collect();
    let is_lost = |pod: &&Arc<Pod>| {
        let target = pod.spec.as_ref().and_then(target_node);
        pod_state::node(pod).is_empty()
            && !pod.metadata.is_terminating()
            && target.is_some_and(|node| !nodes.contains(node))
    };
    owned.iter().filter(is_lost).collect()
}

/// Ensures that each eligible node has one daemon pod and other nodes have none.
/// Keeps both pods of a surge update until the new one is available, or the old one is no longer ready.
fn place_pods<'a>(
    plan: &mut Plan,
    observed: &Observed,
    spec: &DaemonSetSpec,
    on_node: &OnNode<'a>,
    version: &Version<'_>,
) -> update::Step<'a> {
    let mut step = update::Step::default();
    let present = on_node
        .pods
        .iter()
        .copied()
        .filter(|pod| !pod.metadata.is_terminating());
    if !on_node.placement.stays {
        step.delete.extend(present);
        return step;
    }
    let (ended, working): (Vec<&Arc<Pod>>, Vec<&Arc<Pod>>) =
        present.partition(|pod| pod_state::is_finished(pod));
    for pod in ended {
        let set = observed.set.as_ref();
        let node = on_node.node;
        let key = Key::from_meta(&pod.metadata);
        if pod_state::phase(pod) == "Succeeded" {
            let message = format!("Found succeeded daemon pod {key} on node {node}, will try to delete it");
            plan.push(Action::record(set, false, "SucceededDaemonPod", message));
        } else if let Some(wait) = observed.backoff.remaining(node, observed.now) {
            plan.schedule_requeue(wait);
            continue;
        } else {
            let message = format!("Found failed daemon pod {key} on node {node}, will try to kill it");
            plan.push(Action::record(set, true, "FailedDaemonPod", message));
        }
        step.delete.push(pod);
    }
    // A terminating pod still holds its ports and files, so its replacement waits unless the set
    // allows a surge.
    let surges = update::allows_surge(spec);
    let is_free = on_node
        .pods
        .iter()
        .all(|pod| surges && pod.metadata.is_terminating());
    if is_free && on_node.placement.starts {
        step.create.push(on_node.node);
    }
    // Keep the oldest pod. During a surge, keep the oldest with the current template and the
    // oldest without it.
    let (new, old): (Vec<&Arc<Pod>>, Vec<&Arc<Pod>>) = working
        .into_iter()
        .partition(|pod| surges && version.matches(pod));
    let min_ready = spec.min_ready_seconds.unwrap_or(0);
    let is_relieved = new.first().zip(old.first()).is_some_and(|(new, old)| {
        !pod_state::is_ready(old) || pod_state::is_available(new, min_ready, observed.now)
    });
    step.delete.extend(new.into_iter().skip(1));
    step.delete
        .extend(old.into_iter().skip(usize::from(!is_relieved)));
    step
}

fn status(
    plan: &mut Plan,
    observed: &Observed,
    here: &[OnNode<'_>],
    version: &Version<'_>,
    history: &History,
    min_ready: i32,
) {
    let set = observed.set.as_ref();
    let before = set.status.clone().unwrap_or_default();
    let mut after = DaemonSetStatus {
        collision_count: history.collisions,
        conditions: before.conditions.clone(),
        observed_generation: set.metadata.generation,
        ..DaemonSetStatus::default()
    };
    let mut available = 0;
    let mut updated = 0;
    for on_node in here {
        let first = on_node.pods.first();
        if !on_node.placement.starts {
            after.number_misscheduled += i32::from(first.is_some());
            continue;
        }
        after.desired_number_scheduled += 1;
        let Some(pod) = first else { continue };
        after.current_number_scheduled += 1;
        after.number_ready += i32::from(pod_state::is_ready(pod));
        available += i32::from(pod_state::is_available(pod, min_ready, observed.now));
        updated += i32::from(version.matches(pod));
    }
    // A generation whose revision isn't stored yet hasn't begun, so the status stays that of the previous one.
    if history.action.is_some() {
        if before.observed_generation.is_none() && before.collision_count == history.collisions {
            return;
        }
        after.observed_generation = before.observed_generation;
        updated = before
            .updated_number_scheduled
            .unwrap_or(0)
            .min(after.current_number_scheduled);
    }
    let some = |n: i32| Some(n).filter(|&n| n != 0);
    after.number_available = some(available);
    after.number_unavailable = some(after.desired_number_scheduled - available);
    after.updated_number_scheduled = some(updated);
    let normalized = |status: &DaemonSetStatus| DaemonSetStatus {
        number_available: some(status.number_available.unwrap_or(0)),
        number_unavailable: some(status.number_unavailable.unwrap_or(0)),
        updated_number_scheduled: some(status.updated_number_scheduled.unwrap_or(0)),
        observed_generation: Some(status.observed_generation.unwrap_or(0)),
        ..status.clone()
    };
    if normalized(&before) != normalized(&after) {
        let mut updated = set.clone();
        updated.status = Some(after);
        plan.push(Action::update_status(&updated));
    }
}
