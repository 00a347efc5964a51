//! Scheduler, controllers and nodes make progress during a fault that leaves them healthy.
//!
//! Source: promise 5 of `ARCHITECTURE.md`. The history shows how long each step of a roll-out was
//! due. None may stay due for the limit while a machine that could take it is connected to an API
//! server and a majority of the store.

use crate::fields::{conditions, is_terminating, number, phase, text};
use crate::health::{MAX_BACKOFF, Sample};
use crate::invariants::{Change, DEPLOYMENTS, REPLICA_SETS};
use crate::topology::{Machine, Role};
use chaos_store::Violation;
use std::collections::BTreeMap;
use std::time::Duration;

/// The pods that wait for nothing else, such as a volume.
const PODS: &str = "/registry/pods/default/";

/// What an object waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step<'a> {
    /// Its controller handles a generation after this one.
    Observe(i64),
    /// It is bound, or found to be unschedulable.
    Schedule,
    /// It is started on this node.
    Start(&'a str),
}

impl<'a> Step<'a> {
    fn after(change: &'a Change) -> Option<Self> {
        let object = change.after.as_ref().filter(|object| !is_terminating(object))?;
        if change.is_of(DEPLOYMENTS) || change.is_of(REPLICA_SETS) {
            let observed = number(object, "/status/observedGeneration");
            return (observed < number(object, "/metadata/generation")).then_some(Self::Observe(observed));
        }
        if !change.is_of(PODS) || phase(object) != "Pending" {
            return None;
        }
        match text(object, "/spec/nodeName") {
            "" if conditions(object).any(|condition| condition["reason"] == "Unschedulable") => None,
            "" => Some(Self::Schedule),
            node => Some(Self::Start(node)),
        }
    }

    /// The promise that `machine` breaks by not taking this step, if it could take it.
    fn promise_of(self, machine: &Machine) -> Option<&'static str> {
        match self {
            Self::Observe(_) if machine.has(Role::Controllers) => {
                Some("a healthy control plane advances roll-outs")
            }
            Self::Schedule if machine.has(Role::Scheduler) => Some("a healthy control plane binds pods"),
            Self::Start(node) if machine.name == node => Some("a healthy node starts its pods"),
            _ => None,
        }
    }
}

/// `samples` are in the order of their times.
pub(crate) fn check(changes: &[Change], samples: &[Sample<'_>]) -> Result<(), Violation> {
    let mut changes = changes.iter().peekable();
    let mut due: BTreeMap<&str, (Step<'_>, Duration)> = BTreeMap::new();
    for sample in samples {
        let Sample {
            machine,
            at,
            well_since,
            limit,
        } = *sample;
        while let Some(change) = changes.next_if(|change| change.at <= at) {
            let before = due.remove(change.key.as_str());
            if let Some(step) = Step::after(change) {
                let unchanged = before.filter(|(earlier, _)| *earlier == step);
                due.insert(&change.key, unchanged.unwrap_or((step, change.at)));
            }
        }
        for (key, &(step, since)) in &due {
            let backoff = well_since.saturating_sub(since).min(MAX_BACKOFF);
            if let Some(promise) = step.promise_of(machine)
                && at > since.max(well_since) + backoff + limit
            {
                let name = machine.name;
                return Err(Violation::liveness(
                    promise,
                    format!(
                        "at {at:?}, {key} has waited since {since:?}, although {name} has been well since {well_since:?}"
                    ),
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{DEPLOYMENTS, PODS, Sample, check};
    use crate::invariants::history;
    use crate::topology::Topology;
    use serde_json::json;
    use std::time::Duration;

    #[test]
    fn a_step_is_overdue_only_on_a_machine_that_has_been_well_and_could_take_it() {
        let machines = Topology::Apart.machines(2);
        let pending = |node: &str| json!({"spec": {"nodeName": node}, "status": {"phase": "Pending"}});
        for (key, object, expected) in [
            (
                DEPLOYMENTS,
                json!({"metadata": {"generation": 1}}),
                "controllers-1 controllers-2",
            ),
            (PODS, pending(""), "scheduler-1 scheduler-2"),
            (PODS, pending("node-2"), "node-2"),
        ] {
            let changes = history(&[(key, object.clone()), (key, object), (key, json!({}))]);
            let stalled = |known: usize, well_since: u64| {
                let stalled = machines.iter().filter(|machine| {
                    let [at, well_since, limit] = [19, well_since, 18].map(Duration::from_secs);
                    check(
                        &changes[..known],
                        &[Sample {
                            machine,
                            at,
                            well_since,
                            limit,
                        }],
                    )
                    .is_err()
                });
                stalled.map(|machine| machine.name).collect::<Vec<_>>().join(" ")
            };
            assert_eq!(stalled(2, 0), expected);
            assert_eq!(stalled(2, 5), "");
            assert_eq!(stalled(3, 0), "");
        }
    }
}
