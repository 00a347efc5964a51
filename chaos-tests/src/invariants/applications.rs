//! A silent node costs an application neither its working pod nor its last endpoint, and gives a volume no
//! second writer. A healthy pod that is out of service returns soon.
//!
//! Source: `docs/high-availability.md`, "Lost nodes". No fault lasts until upstream would evict a pod.

use super::Judged as _;
use super::{Change, NODES, Objects, conditions, text, violation};
use crate::data_plane::DataPlane;
use crate::fields::{has_condition, is_available, items, phase};
use crate::health::{MAX_BACKOFF, Sample};
use crate::tenants::{LEDGER, SHOP};
use chaos_oracles::writers::Writers;
use chaos_store::Violation;
use serde_json::Value;
use std::time::Duration;

const NAMESPACE: &str = "applications";
const PODS: &str = "/registry/pods/applications/";

pub(crate) fn check(changes: &[Change], health: &[Sample]) -> Result<(), Violation> {
    check_writers(changes)?;
    check_service(SHOP, changes, health)?;
    check_service(LEDGER, changes, health)
}

fn check_writers(changes: &[Change]) -> Result<(), Violation> {
    let mut writers = Writers::default();
    let mut nodes = Objects::default();
    let mut pods = Objects::default();
    // A repeated creation also gives two pods for a moment, as upstream. So only a replacement is judged.
    let mut is_replaced = false;
    for change in changes {
        if let Some(object) = &change.after {
            writers.note(&change.key, object);
        }
        if change.is_of(NODES) {
            nodes.apply(change);
        }
        if !is_of_app(change, LEDGER) {
            continue;
        }
        let is_lost = |pod: &Value| {
            let node = nodes.0.get(&format!("{NODES}{}", text(pod, "/spec/nodeName")));
            let mut taints = node.into_iter().flat_map(|node| items(node, "/spec/taints"));
            taints.any(|taint| taint["effect"] == "NoExecute")
        };
        is_replaced |= change.before.is_none() && pods.0.values().any(is_lost);
        pods.apply(change);
        let running = pods
            .0
            .iter()
            .filter(|(_, pod)| is_replaced && phase(pod) == "Running");
        let running =
            running.map(|(key, pod)| (text(pod, "/spec/nodeName"), key[super::PODS.len()..].to_owned()));
        writers
            .check(&running.into_iter().collect::<Vec<_>>(), change.at)
            .map_err(violation)?;
    }
    Ok(())
}

/// Follows the application's first ready pod, until its container fails or another pod is ready.
fn check_service(app: &str, changes: &[Change], health: &[Sample]) -> Result<(), Violation> {
    let is_ready =
        |change: &Change| is_of_app(change, app) && change.after.as_ref().is_some_and(is_available);
    let Some(first) = changes.iter().find(|change| is_ready(change)) else {
        return Ok(());
    };
    let address = first
        .after
        .as_ref()
        .and_then(|pod| text(pod, "/status/podIP").parse().ok());
    let Some(address) = address else {
        return first.require(false, "a ready pod has an address");
    };
    let mut plane = DataPlane::new(NAMESPACE);
    let mut moments = health.chunk_by(|a, b| a.at == b.at).peekable();
    let mut out_since = Some(first.at);
    // Whether the pod was ever unready for another reason than a short silence of its node.
    let mut has_excuse = false;
    for change in changes {
        while let Some(machines) = moments.next_if(|machines| machines[0].at < change.at) {
            out_since.map_or(Ok(()), |since| check_outage(&first.key, since, machines))?;
        }
        let is_of_service = plane.apply(change);
        if change.revision < first.revision {
            continue;
        }
        if change.key == first.key {
            // The other application's pod may be the surplus of a repeated creation.
            let stays = !change.begins_deletion();
            change.require(
                stays || app != SHOP,
                "a healthy pod stays until its replacement is ready",
            )?;
            let Some(pod) = change
                .after
                .as_ref()
                .filter(|pod| stays && has_condition(pod, "ContainersReady"))
            else {
                break;
            };
            if !is_available(pod) && conditions(pod).all(|one| one["reason"] != "NodeStatusUnknown") {
                has_excuse = true;
                out_since = out_since.map(|_| change.at);
            }
        } else if is_ready(change) {
            break;
        } else if is_of_service {
            if plane.forwards_to(address, 80) && plane.resolves(&format!("{app}-pods"), address) {
                out_since = None;
            } else if out_since.is_none() {
                change.require(
                    has_excuse,
                    "a short silence doesn't take a Service's last endpoint",
                )?;
                out_since = Some(change.at);
            }
        }
    }
    Ok(())
}

/// Fails if all `machines` have been well for too long while the pod was out of service.
fn check_outage(pod: &str, since: Duration, machines: &[Sample]) -> Result<(), Violation> {
    let is_overdue = |machine: &Sample| {
        let backoff = machine.well_since.saturating_sub(since).min(MAX_BACKOFF);
        machine.at > since.max(machine.well_since) + backoff + machine.limit
    };
    if !machines.iter().all(is_overdue) {
        return Ok(());
    }
    Err(Violation::liveness(
        "a healthy pod is soon back in service",
        format!(
            "at {:?}, {pod} has had no traffic since {since:?}",
            machines[0].at
        ),
    ))
}

fn is_of_app(change: &Change, app: &str) -> bool {
    change
        .key
        .strip_prefix(PODS)
        .is_some_and(|name| name.starts_with(app))
}
