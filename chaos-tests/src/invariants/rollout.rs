//! A roll-out keeps enough pods: at least `replicas - maxUnavailable` pods of a Deployment that was fully
//! available stay available.
//!
//! Source: upstream `pkg/controller/deployment/rolling.go`. Checked only until a node is hit, because a
//! roll-out isn't responsible for pods that are lost with a node. Scaling down isn't a roll-out either:
//! there, the desired number falls first.

use super::Judged as _;
use super::{Change, DEPLOYMENTS, Objects, PODS, REPLICA_SETS, is_terminating, number, text};
use crate::fields::is_available;
use chaos_store::Violation;
use serde_json::Value;

/// `maxUnavailable` of the users' Deployments.
const MAX_UNAVAILABLE: i64 = 1;

pub(super) fn check<'a>(changes: impl Iterator<Item = &'a Change>) -> Result<(), Violation> {
    let mut deployments = Objects::default();
    let mut sets = Objects::default();
    let mut pods = Objects::default();
    for change in changes {
        if change.is_of(DEPLOYMENTS) {
            deployments.apply(change);
        } else if change.is_of(REPLICA_SETS) {
            sets.apply(change);
        } else if change.is_of(PODS) {
            pods.apply(change);
            if change.ends_availability()
                && let Some(pod) = &change.before
            {
                check_availability(change, pod, &deployments, &sets, &pods)?;
            }
        }
    }
    Ok(())
}

/// Called when a pod became unavailable: checks that enough others are left.
fn check_availability(
    change: &Change,
    pod: &Value,
    deployments: &Objects,
    sets: &Objects,
    pods: &Objects,
) -> Result<(), Violation> {
    let app = text(pod, "/metadata/labels/app");
    let Some(deployment) = deployments.0.get(&format!("{DEPLOYMENTS}default/{app}")) else {
        return Ok(());
    };
    if is_terminating(deployment) {
        return Ok(());
    }
    let wanted = number(deployment, "/spec/replicas");
    let generation = number(deployment, "/metadata/generation");
    // A change that the controller hasn't seen yet, such as scaling up, doesn't count.
    if number(deployment, "/status/observedGeneration") != generation {
        return Ok(());
    }
    let belongs_to_it = |object: &&Value| text(object, "/metadata/labels/app") == app;
    let all = sets.0.values().filter(belongs_to_it);
    let held: i64 = all.map(|set| number(set, "/spec/replicas")).sum();
    let available = pods
        .0
        .values()
        .filter(belongs_to_it)
        .filter(|pod| is_available(pod))
        .count();
    let available = i64::try_from(available).unwrap_or(i64::MAX);
    // The Deployment was still scaling up and never had more available pods than now.
    let reached = number(deployment, "/status/availableReplicas");
    if held >= wanted && reached >= wanted && available < wanted - MAX_UNAVAILABLE {
        return Err(Violation::safety(
            "a roll-out keeps replicas - maxUnavailable pods available",
            format!(
                "revision {} at {:?}: {} leaves {available} of {wanted} of {app}",
                change.revision, change.at, change.key
            ),
        ));
    }
    Ok(())
}
