//! Disks that lose a part of what they have acknowledged: they go back to an older copy, or lose their log.
//!
//! Raft assumes that this never happens, and no store can survive it together with any other fault.
//! So it happens alone: other faults begin again only when the member serves again.

use super::Faults;
use crate::fault_kind::FaultKind;
use crate::members::Exit;
use crate::outcome::Violation;
use crate::patience::patience;
use kvstore_storage::DiskCopy;
use std::time::Duration;
use turmoil::Sim;

/// A member that lost its log must exit within this time after its start.
const TIME_TO_EXIT: Duration = Duration::from_secs(1);
/// The timeout of a step. It is much longer than an election, a reconnection and a snapshot.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A loss in progress.
pub(super) struct DiskLoss {
    kind: FaultKind,
    step: Step,
    /// When the step began.
    since: Duration,
}

enum Step {
    /// Earlier faults end, and every member shows that it serves.
    Settling,
    /// The member keeps running, so that the copy of its disk becomes outdated.
    Ageing(&'static str, DiskCopy),
    /// The member is down until the others have written without it.
    /// Then they have everything that it will lose.
    Down(&'static str, DiskCopy),
    /// The member was started without its log and must exit. The copy holds its complete disk.
    Refusing(&'static str, DiskCopy),
    Returning(&'static str),
}

impl DiskLoss {
    pub(super) fn new(kind: FaultKind, now: Duration) -> Self {
        Self {
            kind,
            step: Step::Settling,
            since: now,
        }
    }
}

impl Faults {
    /// Takes the next step of the loss in progress, if it is due.
    ///
    /// # Errors
    /// When a member runs without its log, or doesn't come back.
    pub(super) fn advance_disk_loss(&mut self, sim: &mut Sim<'_>) -> Result<(), Violation> {
        let Some(DiskLoss { kind, step, since }) = self.disk_loss.take() else {
            return Ok(());
        };
        let now = sim.elapsed();
        let members = self.members();
        let progress = self.progress.clone();
        let serves = |member: &&str| progress.has_served_since(member, since);
        let (step, since) = match step {
            Step::Settling if !self.on.is_empty() || !self.turns.is_empty() => (Step::Settling, now),
            Step::Settling if members.iter().all(serves) => (self.strike(sim, kind, &members), now),
            Step::Ageing(member, copy) if members.iter().all(serves) => {
                self.crash(sim, member);
                (Step::Down(member, copy), now)
            }
            Step::Down(member, copy) if members.iter().any(serves) => {
                self.targets.disks[member].put_back(&copy);
                self.start_after(sim, member, "goes back to an older copy of its disk");
                (Step::Returning(member), now)
            }
            Step::Refusing(member, _) if now > since + TIME_TO_EXIT => {
                return Err(Violation::safety(
                    "a member that has lost its log doesn't take part",
                    format!("{member} was started at {since:?} and is still running"),
                ));
            }
            Step::Returning(member) if serves(&member) => return Ok(()),
            _ if now > since + patience(TIMEOUT, 10) => {
                let idle: Vec<&str> = members.into_iter().filter(|member| !serves(member)).collect();
                return Err(Violation::liveness(
                    match step {
                        Step::Returning(_) => "a member whose disk has lost data serves again",
                        _ => "every member serves writes",
                    },
                    format!(
                        "at {now:?}, {} acknowledged no write since {since:?}",
                        idle.join(" ")
                    ),
                ));
            }
            step => (step, since),
        };
        self.disk_loss = Some(DiskLoss { kind, step, since });
        Ok(())
    }

    fn strike(&mut self, sim: &mut Sim<'_>, kind: FaultKind, members: &[&'static str]) -> Step {
        // In this order, the seed decides whether the leader is hit, whoever has won the election.
        let mut members = members.to_vec();
        members.sort_by_key(|member| Some(*member) == self.run_state.leader());
        let member = self.one_of(&members);
        let disk = self.targets.disks[member].clone();
        if kind == FaultKind::Revert {
            self.log
                .push(format!("{:?} the disk of {member} is copied", sim.elapsed()));
            return Step::Ageing(member, disk.copy());
        }
        self.crash(sim, member);
        let complete = disk.copy();
        disk.lose_log();
        self.start_after(sim, member, "loses its log");
        Step::Refusing(member, complete)
    }

    /// Acts as the operator of a member that has stopped because it has lost data.
    /// Returns `false` for all others.
    pub(super) fn repair_disk(&mut self, sim: &mut Sim<'_>, stopped: &'static str, why: &Exit) -> bool {
        let Some(loss) = &mut self.disk_loss else {
            return false;
        };
        let disk = &self.targets.disks[stopped];
        let is_alone = self.targets.disks.len() < 3;
        let what = match &loss.step {
            Step::Refusing(member, complete) if *member == stopped && matches!(why, Exit::LostLog(_)) => {
                if is_alone || self.random.below(0..2) == 0 {
                    disk.put_back(complete);
                    "gets its log back"
                } else {
                    disk.wipe();
                    "is wiped by its operator"
                }
            }
            _ => return false,
        };
        (loss.step, loss.since) = (Step::Returning(stopped), sim.elapsed());
        self.start_after(sim, stopped, what);
        true
    }

    fn start_after(&mut self, sim: &mut Sim<'_>, member: &'static str, what: &str) {
        self.log.push(format!("{:?} {member} {what}", sim.elapsed()));
        self.health.lose_data(member, sim.elapsed());
        self.restart(sim, member);
    }
}
