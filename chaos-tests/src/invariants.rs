//! The invariants that must hold at every revision of the cluster's state. Each one has a file that names its
//! source. Those that `trireme chaos run` also checks are in `chaos_oracles`.
//!
//! The state is read from the store's history, revision by revision.

pub(crate) mod applications;
mod counting;
mod cron_jobs;
mod custom_resources;
mod daemon_sets;
mod definitions;
mod drains;
mod fencing;
mod jobs;
mod namespaces;
mod rollout;
mod services;
mod volumes;
mod webhooks;

pub use crate::fields::{conditions, is_terminating, number, text};
pub(crate) use chaos_oracles::Objects;
#[cfg(test)]
pub(crate) use chaos_oracles::history;
pub(crate) use chaos_oracles::leading::holder;
pub use chaos_oracles::{CONFIG_MAPS, Change, LEASES, NODES, PODS};
pub(crate) use fencing::{BOUND_BY, CREATED_BY};

use crate::fields::is_available;
use chaos_oracles::watcher::Session;
use chaos_oracles::{Breach, applying, binding, capacity, identity, leading, running, watches};
use chaos_store::revision_history::RevisionHistory;
use chaos_store::{Violation, patience};
use proto::mvccpb::event::EventType;
use serde_json::Value;
use std::time::Duration;

/// The time within which the scheduler heeds a cordon.
const CORDON_IS_KNOWN: Duration = Duration::from_millis(500);

/// The store's key prefixes of further kinds.
pub const DEPLOYMENTS: &str = "/registry/apps/deployments/";
pub const REPLICA_SETS: &str = "/registry/apps/replicasets/";

/// What the invariants of tenants ask about a change.
trait Judged {
    /// Whether this is the first effect of a request to delete the object.
    fn begins_deletion(&self) -> bool;
    fn ends_availability(&self) -> bool;
    /// Reports this change as a violation of `invariant`, unless that `holds`.
    fn require(&self, holds: bool, invariant: &str) -> Result<(), Violation>;
}

impl Judged for Change {
    fn begins_deletion(&self) -> bool {
        self.before.as_ref().is_some_and(|before| !is_terminating(before))
            && self.after.as_ref().is_none_or(is_terminating)
    }

    fn ends_availability(&self) -> bool {
        self.before.as_ref().is_some_and(is_available) && !self.after.as_ref().is_some_and(is_available)
    }

    fn require(&self, holds: bool, invariant: &str) -> Result<(), Violation> {
        if holds {
            return Ok(());
        }
        let Self {
            revision, at, key, ..
        } = self;
        let state = match &self.after {
            Some(object) => format!("has the status {}", object["status"]),
            None => "is removed".to_owned(),
        };
        Err(Violation::safety(
            invariant,
            format!("revision {revision} at {at:?}: {key} {state}"),
        ))
    }
}

/// Every change of every object, in order.
pub fn changes(revision_history: &RevisionHistory) -> Vec<Change> {
    let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).ok();
    let mut changes = Vec::new();
    for (revision, page) in &revision_history.pages {
        for event in &page.events {
            let Some(kv) = &event.kv else { continue };
            changes.push(Change {
                revision: *revision,
                at: page.seen,
                key: String::from_utf8_lossy(&kv.key).into_owned(),
                before: event.prev_kv.as_ref().and_then(|kv| parse(&kv.value)),
                after: (event.r#type() == EventType::Put)
                    .then(|| parse(&kv.value))
                    .flatten(),
            });
        }
    }
    changes
}

/// Faults that exempt a cluster from some invariants.
#[derive(Debug, Clone, Copy, Default)]
pub struct Excuses {
    /// When pods may first have been lost with their nodes.
    pub nodes_hit_at: Option<Duration>,
    /// When the first fault happened.
    pub troubled_at: Option<Duration>,
    /// Whether clocks were skewed, so that timestamps in objects can't be compared.
    pub clocks_were_wrong: bool,
}

/// # Errors
/// Returns the first violated invariant.
pub fn check(changes: &[Change], sessions: &[Session], excuses: Excuses) -> Result<(), Violation> {
    identity::check(changes).map_err(violation)?;
    binding::check(changes, excuses.troubled_at, patience(CORDON_IS_KNOWN, 3)).map_err(violation)?;
    fencing::check(changes)?;
    capacity::check(changes).map_err(violation)?;
    counting::check(changes)?;
    applying::check(changes, "default").map_err(violation)?;
    custom_resources::check(changes, excuses.troubled_at)?;
    watches::check(changes, sessions).map_err(violation)?;
    if !excuses.clocks_were_wrong {
        leading::check(changes).map_err(violation)?;
    }
    let before = |change: &&Change| excuses.nodes_hit_at.is_none_or(|hit| change.at < hit);
    rollout::check(changes.iter().take_while(before))?;
    Ok(())
}

pub(crate) fn violation(breach: Breach) -> Violation {
    Violation::safety(breach.invariant, breach.what)
}

/// Compares what the nodes' runtimes run at this moment: namespace, pod and container.
///
/// # Errors
/// When a pod runs on two nodes.
pub fn once_each(
    nodes: impl IntoIterator<Item = (&'static str, Vec<(String, String, String)>)>,
    now: Duration,
) -> Result<(), Violation> {
    let pods = nodes.into_iter().flat_map(|(node, containers)| {
        let containers = containers.into_iter();
        containers.map(move |(namespace, name, _)| (node, format!("{namespace}/{name}")))
    });
    running::check(pods, now).map_err(violation)
}

/// Checks the invariants of all tenants. `seen_slices` are the EndpointSlices that an informer has held.
pub(crate) fn check_tenants(
    changes: &[Change],
    seen_slices: &[Value],
    excuses: Excuses,
) -> Result<(), Violation> {
    jobs::check(changes, excuses.troubled_at)?;
    cron_jobs::check(changes)?;
    daemon_sets::check(changes)?;
    services::check(changes, seen_slices)?;
    volumes::check(changes)?;
    definitions::check(changes)?;
    webhooks::check(changes)?;
    drains::check(changes)?;
    namespaces::check(changes, excuses.troubled_at)
}

/// The changes until a node, or a pod under the prefix `pods`, stops being ready by itself.
/// Limits on voluntary disruptions don't cover that.
fn until_involuntary_disruption<'a>(
    changes: &'a [Change],
    pods: &'a str,
) -> impl Iterator<Item = &'a Change> {
    changes.iter().take_while(move |change| {
        let is_concerned = change.is_of(NODES) || change.is_of(pods);
        !(is_concerned && change.ends_availability() && !change.begins_deletion())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use apiserver_core::Registry;

    /// An invariant that looks under the wrong key would always hold.
    #[test]
    fn invariants_use_the_storage_prefixes_of_the_api_server() {
        let registry = Registry::built_in();
        for (prefix, group, plural) in [
            (PODS, "", "pods"),
            (NODES, "", "nodes"),
            (chaos_oracles::CLAIMS, "", "persistentvolumeclaims"),
            (CONFIG_MAPS, "", "configmaps"),
            (DEPLOYMENTS, "apps", "deployments"),
            (REPLICA_SETS, "apps", "replicasets"),
            (services::SERVICES, "", "services"),
            (volumes::VOLUMES, "", "persistentvolumes"),
            (LEASES, "coordination.k8s.io", "leases"),
        ] {
            let resource = registry.lookup(group, "v1", plural).expect("a built-in resource");
            assert_eq!(resource.key_prefix(""), prefix);
        }
    }
}
