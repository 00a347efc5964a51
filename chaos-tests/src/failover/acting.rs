//! Measures the time until another scheduler or controller manager holds the lease of the lost one, and until
//! it has done the work that was waiting.

use super::Lost;
use crate::invariants::{
    Change, DEPLOYMENTS, LEASES, Objects, PODS, conditions, holder, is_terminating, number, text,
};
use chaos_store::Failovers;
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) fn scheduler(lost: &Lost, found: &mut Failovers) {
    let Some(taken) = taken(lost, "kube-scheduler", "scheduler-leader", found) else {
        return;
    };
    let waiting = objects(lost, PODS, taken, |pod| {
        // There may be no room for the pod, whoever schedules it.
        let waits = text(pod, "/spec/nodeName").is_empty() && !is_terminating(pod) && !is_unschedulable(pod);
        waits.then_some(())
    });
    let binds = |change: &&Change| {
        let bound = change.after.as_ref().map(|pod| text(pod, "/spec/nodeName"));
        waiting.contains_key(&change.key) && bound.is_some_and(|node| !node.is_empty())
    };
    if let Some(change) = lost.after[taken..].iter().find(binds) {
        found.add("scheduler-binds", lost.until(Some(change)));
    }
}

pub(super) fn controllers(lost: &Lost, found: &mut Failovers) {
    let Some(taken) = taken(lost, "kube-controller-manager", "controllers-leader", found) else {
        return;
    };
    let waiting = objects(lost, DEPLOYMENTS, taken, |deployment| {
        let (wanted, observed) = generations(deployment);
        (wanted > observed && !is_terminating(deployment)).then_some(wanted)
    });
    let observes = |change: &&Change| {
        let observed = change.after.as_ref().map_or(0, |after| generations(after).1);
        waiting.get(&change.key).is_some_and(|wanted| observed >= *wanted)
    };
    if let Some(change) = lost.after[taken..].iter().find(observes) {
        found.add("controllers-act", lost.until(Some(change)));
    }
}

/// The position in the history after the loss at which another process took the lease, if the lost machine
/// held it. Records the time.
fn taken(lost: &Lost, lease: &str, kind: &str, found: &mut Failovers) -> Option<usize> {
    let key = format!("{LEASES}kube-system/{lease}");
    let is_of_it = |change: &&Change| change.key == key;
    let held = lost.before.iter().rfind(is_of_it)?.after.as_ref();
    let held = held.map(holder).filter(|holder| is_of(holder, lost.machine))?;
    let takes = |change: &Change| {
        let holder = change.after.as_ref().map_or("", holder);
        is_of_it(&change) && !holder.is_empty() && holder != held
    };
    let taken = lost.after.iter().position(takes);
    found.add(kind, lost.until(taken.map(|at| &lost.after[at])));
    taken
}

/// Each boot of a machine adds a suffix to its name.
fn is_of(holder: &str, machine: &str) -> bool {
    holder.split_once('_').is_some_and(|(name, _)| name == machine)
}

/// Applies `wanted` to the objects under a key prefix, as they were at this change after the loss.
fn objects<T>(
    lost: &Lost,
    prefix: &str,
    at: usize,
    wanted: impl Fn(&Value) -> Option<T>,
) -> BTreeMap<String, T> {
    let past = lost.before.iter().chain(&lost.after[..=at]);
    let objects = Objects::after(past, prefix).0.into_iter();
    objects
        .filter_map(|(key, object)| Some((key, wanted(&object)?)))
        .collect()
}

fn is_unschedulable(pod: &Value) -> bool {
    conditions(pod).any(|condition| text(condition, "/reason") == "Unschedulable")
}

/// The generation of the object, and the one that its controller has observed.
fn generations(object: &Value) -> (i64, i64) {
    (
        number(object, "/metadata/generation"),
        number(object, "/status/observedGeneration"),
    )
}
