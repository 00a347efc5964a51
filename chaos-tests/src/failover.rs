//! Measures how long it takes until others have taken over from a machine that was lost.
//!
//! The times are computed after the run, from the store's history and the list of faults. A fault
//! counts if it took away exactly one machine, and if nothing else was wrong for a while before
//! it and for longer than the goal after it. The outcome doesn't matter: if nobody takes over,
//! the time counts until the end of the history.

mod acting;
mod replacing;
#[cfg(test)]
mod tests;

use crate::invariants::{CONFIG_MAPS, Change};
use crate::topology::{Machine, Role, with_role};
use crate::users::APPLIED;
use chaos_store::{Failovers, Incident};
use serde_json::{Map, Value};
use std::time::Duration;

/// A fault that ended this long ago no longer has any effect.
const SETTLED: Duration = Duration::from_secs(5);
/// A fault is only measured if no other one hits the control plane for this long afterwards.
/// The failover goal is 2 s.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a machine must be down for its fault to be measured: longer than a lease lasts, so that another
/// leader takes over, and longer than a restart takes, so that clients notice.
const AWAY: Duration = Duration::from_secs(3);
/// How long a node must be down, with everything else working, to be measured. This exceeds the goal of 20 s.
const NODE_AWAY: Duration = Duration::from_secs(22);
/// Changes that the store had accepted just before a fault are reported within this time after it.
const ON_ITS_WAY: Duration = Duration::from_millis(50);

/// The loss of one machine, with the history before and after it.
struct Lost<'a> {
    machine: &'static str,
    incident: &'a Incident,
    before: &'a [Change],
    after: &'a [Change],
}

impl Lost<'_> {
    /// The time from the fault to this change of `after`, or to the end of the history if there is none.
    fn until(&self, change: Option<&Change>) -> Duration {
        let change = change.or(self.after.last());
        let at = change.map_or(self.incident.began, |change| change.at);
        at.saturating_sub(self.incident.began)
    }
}

/// The failover times of a simulation run, by what was lost.
pub(crate) fn measure(changes: &[Change], incidents: &[Incident], machines: &[Machine]) -> Failovers {
    let mut found = Failovers::default();
    let nodes = machines.iter().filter(|machine| machine.roles == [Role::Agent]);
    let nodes: Vec<&str> = nodes.map(|node| node.name).collect();
    // A control plane works without its nodes.
    let hits_the_plane = |incident: &Incident| incident.members.iter().any(|member| !nodes.contains(member));
    for incident in incidents {
        let Some(machine) = incident.takes_away(AWAY) else {
            continue;
        };
        let after = changes.partition_point(|change| change.at <= incident.began);
        let (before, after) = changes.split_at(after);
        let lost = Lost {
            machine,
            incident,
            before,
            after,
        };
        let does = |role| with_role(machines, role).contains(&machine);
        let others = |role| with_role(machines, role).len() > usize::from(does(role));
        let replaced = |role| does(role) && others(role);
        if is_alone(incident, incidents, PATIENCE, hits_the_plane) {
            if replaced(Role::Store) && incident.leader == Some(machine) {
                found.add("store-leader", lost.until(next_revision(&lost)));
            }
            if replaced(Role::Scheduler) {
                acting::scheduler(&lost, &mut found);
            }
            if replaced(Role::Controllers) {
                acting::controllers(&lost, &mut found);
            }
            if replaced(Role::Api)
                && incident.lasted(AWAY)
                && let Some(time) = until_all_write(&lost)
            {
                found.add("api-server", time);
            }
        }
        let node_is_gone = replaced(Role::Agent) && incident.lasted(NODE_AWAY);
        if node_is_gone && is_alone(incident, incidents, NODE_AWAY, |_| true) {
            replacing::pods(&lost, &mut found);
        }
    }
    found
}

/// Whether none of the other relevant incidents still has an effect when this one begins, or
/// begins soon after it.
fn is_alone(
    incident: &Incident,
    incidents: &[Incident],
    patience: Duration,
    matters: impl Fn(&Incident) -> bool,
) -> bool {
    let began = incident.began;
    let mut others = incidents
        .iter()
        .filter(|other| *other != incident && matters(other));
    others.all(|other| other.leaves_alone(began.saturating_sub(SETTLED), began + patience))
}

fn next_revision<'a>(lost: &Lost<'a>) -> Option<&'a Change> {
    let new = |change: &&Change| change.at > lost.incident.began + ON_ITS_WAY;
    lost.after.iter().find(new)
}

/// The time until each user who applies objects has written again. `None` if there are no such users.
fn until_all_write(lost: &Lost) -> Option<Duration> {
    let key = format!("{CONFIG_MAPS}default/{APPLIED}");
    let is_theirs = |change: &&Change| change.key == key;
    let last = fields(&lost.before.iter().rfind(is_theirs)?.after)?;
    let times = last.keys().map(|user| {
        let writes = |change: &&Change| {
            is_theirs(change)
                && change.at > lost.incident.began + ON_ITS_WAY
                && field(&change.before, user) != field(&change.after, user)
        };
        lost.until(lost.after.iter().find(writes))
    });
    times.max()
}

/// The data of a ConfigMap.
fn fields(map: &Option<Value>) -> Option<&Map<String, Value>> {
    map.as_ref()?.pointer("/data")?.as_object()
}

fn field<'a>(map: &'a Option<Value>, name: &str) -> Option<&'a Value> {
    fields(map)?.get(name)
}
