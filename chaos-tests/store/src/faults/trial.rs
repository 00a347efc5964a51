//! Faults that happen alone, because each has a promise that other faults would void:
//! - Leadership stays when all members are equally slow. No other member could do better.
//! - A member catches up under load with one snapshot. Source: etcd doesn't compact its log while a snapshot
//!   is in flight (`inflightSnapshots` in `server/etcdserver/server.go`).

use super::{Fault, Faults};
use crate::fault_kind::FaultKind;
use crate::members::SHORT_LOG;
use crate::outcome::Violation;
use crate::patience::patience;
use crate::stage::Load;
use std::time::Duration;
use turmoil::Sim;

/// Members have given up the connections that a fault has broken this long after its end.
const RECONNECTED: Duration = Duration::from_secs(6);
/// The timeout of a step. It is much longer than an election, a reconnection and a snapshot.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A member that keeps [`SHORT_LOG`] entries has purged its log after this many writes.
const PURGED_AFTER: i64 = 3 * SHORT_LOG.cast_signed();
/// The bandwidth to a member that returns. It is below [`Load::Ballast`] and far above [`Load::Small`].
const NARROW_KBIT: u64 = 2_000;

/// A trial in progress.
#[derive(Clone, Copy)]
pub(super) struct Trial {
    kind: FaultKind,
    step: Step,
    /// When the step began, or when the last fault during it ended.
    since: Duration,
}

#[derive(Clone, Copy)]
enum Step {
    /// Earlier faults and transfers of leadership end, and every member shows that it serves.
    Settling,
    /// All disks are slow, and then every member shows that it serves.
    Slow { term: u64 },
    /// The member is down until the store has reached this revision.
    Away { member: &'static str, revision: i64 },
    /// The member catches up. It had installed this many snapshots before.
    Returning { member: &'static str, snapshots: u64 },
}

impl Faults {
    pub(super) fn begin_trial(&mut self, kind: FaultKind, now: Duration) {
        self.weights.retain(|(other, _)| *other != kind);
        self.run_state.forbid_transfers(true);
        self.trial = Some(Trial {
            kind,
            step: Step::Settling,
            since: now,
        });
    }

    /// Takes the next step of the trial in progress, if it is due.
    ///
    /// # Errors
    /// When the trial's promise is broken, or a member doesn't serve again.
    pub(super) fn advance_trial(&mut self, sim: &mut Sim<'_>) -> Result<(), Violation> {
        let Some(Trial { kind, step, since }) = self.trial else {
            return Ok(());
        };
        let now = sim.elapsed();
        self.check_trial(step, now)?;
        let mut behind = self.members();
        behind.retain(|member| {
            !self.progress.has_served_since(member, since) || self.progress.caught_up_at(member) <= since
        });
        let reconnected = self.healed_since + RECONNECTED * u32::from(self.number > 0);
        let is_settled = now >= reconnected.max(since) + patience(Duration::ZERO, 2);
        let next = match step {
            _ if !self.on.is_empty() || !self.turns.is_empty() => Some(step),
            Step::Settling if behind.is_empty() && is_settled => Some(self.open_trial(sim, kind)),
            Step::Away { member, revision } if self.progress.revision() >= Some(revision) => {
                self.run_state.set_load(Load::Small);
                self.targets.network_model.narrow(Some((member, NARROW_KBIT)));
                self.health.lose_data(member, now);
                self.restart(sim, member);
                let snapshots = self.targets.disks[member].installed_snapshots();
                Some(Step::Returning { member, snapshots })
            }
            Step::Slow { .. } | Step::Returning { .. } if behind.is_empty() => {
                self.run_state.set_load(Load::None);
                self.run_state.forbid_transfers(false);
                self.targets.network_model.narrow(None);
                None
            }
            _ if now > since + patience(TIMEOUT, 100) => {
                return Err(Violation::liveness(
                    "every member serves writes and reads",
                    format!(
                        "at {now:?}, {} hasn't since {since:?}, in {kind}",
                        behind.join(" ")
                    ),
                ));
            }
            _ => return Ok(()),
        };
        self.trial = next.map(|step| Trial {
            kind,
            step,
            since: now,
        });
        Ok(())
    }

    fn open_trial(&mut self, sim: &mut Sim<'_>, kind: FaultKind) -> Step {
        let now = sim.elapsed();
        let mut members = self.members();
        if kind != FaultKind::SlowSnapshot {
            let until = now + self.duration_of(kind);
            self.begin_with(sim, Fault { until, kind, members });
            return Step::Slow {
                term: self.run_state.term().number,
            };
        }
        members.retain(|member| Some(*member) != self.run_state.leader());
        let member = self.one_of(&members);
        self.log.push(format!("{now:?} {kind} of {member}"));
        self.crash(sim, member);
        self.run_state.set_load(Load::Ballast);
        let revision = self.progress.revision().unwrap_or(0) + PURGED_AFTER;
        Step::Away { member, revision }
    }

    fn check_trial(&self, step: Step, now: Duration) -> Result<(), Violation> {
        let installed = |member: &str| self.targets.disks[member].installed_snapshots();
        match step {
            Step::Slow { term } if self.run_state.term().number > term => Err(Violation::liveness(
                "leadership stays when all members are equally slow",
                format!("at {now:?}, term {term} has ended"),
            )),
            Step::Returning { member, snapshots } if installed(member) > snapshots + 1 => {
                Err(Violation::liveness(
                    "a member catches up under load with one snapshot",
                    format!("at {now:?}, {member} has installed a second one"),
                ))
            }
            _ => Ok(()),
        }
    }
}
