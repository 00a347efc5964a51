//! Draws the kind, the victims and the duration of a fault.

use super::Faults;
use crate::fault_kind::FaultKind;
use crate::oracles::lock_ttl;
use jiff::SignedDuration;
use std::time::Duration;

/// A member that was asked to stop and is still running after this time loses its power.
const TIME_TO_STOP: Duration = Duration::from_secs(10);

impl Faults {
    pub(super) fn any_kind(&self) -> FaultKind {
        let total: u64 = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut drawn = self.random.below(0..total);
        for (kind, weight) in &self.weights {
            if drawn < *weight {
                return *kind;
            }
            drawn -= weight;
        }
        FaultKind::Crash
    }

    pub(super) fn one_of(&self, hosts: &[&'static str]) -> &'static str {
        hosts[usize::try_from(self.random.below(0..hosts.len() as u64)).unwrap_or(0)]
    }

    /// A random duration of a fault: mostly short, and sometimes longer than a lease.
    fn any_duration(&self) -> Duration {
        let scale = self.random.below(0..8);
        Duration::from_millis(self.random.below(20..(100 << (scale / 2 * 2)).min(6_000)))
    }

    /// A random clock skew in either direction, from less than a lease to more than any grace period.
    pub(super) fn any_skew(&self) -> SignedDuration {
        let scale = 1_000 << (self.random.below(0..4) * 3);
        let millis = i64::try_from(self.random.below(0..scale.min(600_000))).unwrap_or(0);
        SignedDuration::from_millis(if self.random.below(0..2) == 0 {
            millis
        } else {
            -millis
        })
    }

    pub(super) fn duration_of(&self, kind: FaultKind) -> Duration {
        match kind {
            FaultKind::Loss | FaultKind::LongPartition => {
                Duration::from_millis(self.random.below(15_000..40_000))
            }
            FaultKind::ClockJump => Duration::from_millis(self.random.below(1_000..30_000)),
            FaultKind::Unlink | FaultKind::Resets | FaultKind::SlowClock => {
                Duration::from_millis(self.random.below(1_000..8_000))
            }
            // It must outlast the time for which a watch may be silent.
            _ if self.number > 0 && (kind == FaultKind::Strand || FaultKind::STALLS.contains(&kind)) => {
                self.lasting_time() + self.progress.grace()
            }
            FaultKind::CutLinks | FaultKind::Bridge | FaultKind::Strand => self.lasting_time(),
            FaultKind::Restart | FaultKind::RestartLeader => TIME_TO_STOP,
            FaultKind::LoseQuorum => lock_ttl() + Duration::from_millis(self.random.below(500..3_000)),
            FaultKind::SlowDisks | FaultKind::HungDisks | FaultKind::FilledDisk => self.lasting_time(),
            _ if FaultKind::STALLS.contains(&kind) => self.lasting_time(),
            // Clients give up a silent connection after 5 s, and with it the requests that wait
            // in its socket.
            _ if FaultKind::CLOCKS.contains(&kind) => Duration::from_millis(self.random.below(200..5_000)),
            _ if FaultKind::NODE_FAULTS.contains(&kind) => {
                Duration::from_millis(self.random.below(2_000..45_000))
            }
            _ => self.any_duration(),
        }
    }

    /// The members that a fault of this kind hits.
    pub(super) fn members_for(&self, kind: FaultKind) -> Vec<&'static str> {
        let leader = || {
            self.run_state
                .leader()
                .unwrap_or_else(|| self.one_of(&self.targets.victims))
        };
        match kind {
            FaultKind::PowerCut
            | FaultKind::SlowNetwork
            | FaultKind::LossyNetwork
            | FaultKind::CutLinks
            | FaultKind::Bridge
            | FaultKind::Strand => self.targets.victims.clone(),
            FaultKind::CrashLeader
            | FaultKind::IsolateLeader
            | FaultKind::PauseLeader
            | FaultKind::SuspendLeader
            | FaultKind::RestartLeader => vec![leader()],
            FaultKind::Unlink => {
                let leader = leader();
                let victims = self.targets.victims.iter().copied();
                let others: Vec<&'static str> = victims.filter(|member| *member != leader).collect();
                vec![leader, self.one_of(&others)]
            }
            FaultKind::Split => {
                let chosen = self
                    .targets
                    .victims
                    .iter()
                    .copied()
                    .filter(|_| self.random.below(0..2) == 0);
                chosen.collect()
            }
            FaultKind::SlowDisk | FaultKind::FullDisk | FaultKind::BadDisk | FaultKind::Wipe => {
                vec![self.one_of(&self.members())]
            }
            FaultKind::LoseQuorum | FaultKind::SlowDisks | FaultKind::HungDisks => self.members(),
            _ if kind == FaultKind::FilledDisk || FaultKind::STALLS.contains(&kind) => {
                let any = self.one_of(&self.members());
                let hits_leader = self.random.below(0..2) == 0;
                vec![self.run_state.leader().filter(|_| hits_leader).unwrap_or(any)]
            }
            _ if FaultKind::NODE_FAULTS.contains(&kind) => vec![self.one_of(&self.nodes)],
            _ => vec![self.one_of(&self.targets.victims)],
        }
    }
}
