//! Applies the rule of [`HandOver`] to one candidate for a Lease.
//!
//! A leader doesn't know its standbys. So a stalled one offers the Lease in an annotation and goes on
//! leading, and a standby that works takes it.

use crate::degraded::{Check, Degraded, STUCK_THRESHOLD};
use std::time::Duration;
use support::{Env, Fitness, HandOver, Standstill};
use tokio::time::Instant;

/// How long a leader is degraded before it offers the Lease.
/// Informers need less to recover from an outage of the API.
const DEGRADED_GRACE_PERIOD: Duration = Duration::from_secs(15);
/// The time that standbys need to take a free Lease.
const ELECTION_DURATION: Duration = Duration::from_secs(1);

pub(super) struct Candidacy {
    env: Env,
    check: Check,
    rule: HandOver,
    standstill: Standstill,
    /// Why the last renewal offered the Lease, if it did.
    offered_for: Option<Degraded>,
    /// Only a leader runs its loops, so a standby can't try whether they are still stuck.
    /// They count as stuck until this time, which moves on while the successors are stalled too.
    stuck_until: Option<Instant>,
}

/// What a leader says about its work in the Lease.
pub(super) struct Report {
    pub degraded: Option<Degraded>,
    pub offers_lease: bool,
}

impl Candidacy {
    pub(super) fn new(check: Check, env: &Env) -> Self {
        Self {
            env: env.clone(),
            check,
            rule: HandOver::new(DEGRADED_GRACE_PERIOD),
            standstill: Standstill::default(),
            offered_for: None,
            stuck_until: None,
        }
    }

    pub(super) fn degraded(&self, led_for: Duration) -> Option<Degraded> {
        let machine_fault = self.env.machine_faults.as_ref().and_then(|process| {
            let clock = process.has_wrong_clock().then_some(Degraded::WrongClock);
            clock.or(process.has_lossy_link().then_some(Degraded::LossyLink))
        });
        machine_fault.or_else(|| (self.check)(led_for))
    }

    /// Returns the report for a leader's next renewal.
    pub(super) fn report(&mut self, degraded: Option<Degraded>, now: Instant) -> Report {
        let mut standstill = self.standstill.observe(0, degraded.is_some(), now);
        if degraded.as_ref().is_some_and(Degraded::is_of_machine) {
            standstill += DEGRADED_GRACE_PERIOD;
        }
        let any_standby = [((), Fitness::Untried)];
        let offers_lease = self.rule.successor(standstill, any_standby, now).is_some();
        self.offered_for = degraded.clone().filter(|_| offers_lease);
        Report {
            degraded,
            offers_lease,
        }
    }

    /// Ends this candidate's term, if it had one. Returns why it has handed over, if it has.
    pub(super) fn stand_by(&mut self, now: Instant) -> Option<Degraded> {
        self.standstill = Standstill::default();
        let reason = self.offered_for.take()?;
        self.rule.handed_over(now);
        self.stuck_until = matches!(reason, Degraded::Stuck(_)).then(|| now + STUCK_THRESHOLD * 2);
        Some(reason)
    }

    /// Judges a standby that has just seen the Lease.
    pub(super) fn fitness(&mut self, is_leader_degraded: bool, now: Instant) -> Fitness {
        self.stuck_until.take_if(|until| *until <= now);
        if is_leader_degraded && let Some(until) = &mut self.stuck_until {
            *until = now + STUCK_THRESHOLD * 2;
        }
        if self.stuck_until.is_some() || self.degraded(Duration::ZERO).is_some() {
            return Fitness::Stalled;
        }
        self.rule.worked();
        Fitness::Untried
    }

    /// Whether this candidate may take a Lease that has been free for `vacancy`.
    pub(super) fn may_campaign(&self, vacancy: Duration) -> bool {
        let defers = self
            .degraded(Duration::ZERO)
            .is_some_and(|reason| reason.is_of_machine());
        self.rule.may_campaign(vacancy, ELECTION_DURATION) && (!defers || vacancy >= ELECTION_DURATION * 2)
    }
}

#[cfg(test)]
mod tests {
    use super::{Candidacy, Degraded, Duration, ELECTION_DURATION, Env, Fitness, Instant};
    use std::sync::Arc;

    #[test]
    fn a_candidate_behind_a_lossy_link_leads_only_if_no_other_does() {
        let mut env = Env::production();
        let process = Arc::clone(env.machine_faults.get_or_insert_default());
        let mut candidacy = Candidacy::new(Arc::new(|_| None), &env);
        let now = Instant::now();
        process.set_lossy_link(true);
        assert_eq!(candidacy.fitness(true, now), Fitness::Stalled);
        assert!(!candidacy.may_campaign(ELECTION_DURATION));
        assert!(candidacy.may_campaign(ELECTION_DURATION * 2));
        let degraded = candidacy.degraded(Duration::ZERO);
        assert!(candidacy.report(degraded.clone(), now).offers_lease);
        assert_eq!(candidacy.stand_by(now), Some(Degraded::LossyLink));
        assert!(!candidacy.report(degraded, now).offers_lease, "it backs off");
        process.set_lossy_link(false);
        assert_eq!(candidacy.fitness(false, now), Fitness::Untried);
        assert!(candidacy.may_campaign(Duration::ZERO));
    }
}
