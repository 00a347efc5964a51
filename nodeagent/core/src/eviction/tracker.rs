//! Follows the eviction signals over time. Source: `synchronize` in `pkg/kubelet/eviction` (1.36).
//!
//! - A threshold that is met sets its condition at once. The condition outlasts it by the transition period.
//! - A hard threshold is due at once, and a soft one after it has been met throughout its grace period.
//! - A threshold that is due stays so until the minimum reclaim is available beyond it.

use crate::settings::{Headroom, Signal, Thresholds};
use nodeagent_pod_core::admission::PressureCondition;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Clone, Copy)]
pub struct EvictionPolicy<'a> {
    pub hard: &'a Thresholds,
    pub soft: &'a Thresholds,
    pub soft_grace: &'a BTreeMap<Signal, Duration>,
    pub minimum_reclaim: &'a Thresholds,
    pub transition: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Hard,
    Soft,
}

/// A threshold that is due, so that its resource must be reclaimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortage {
    pub signal: Signal,
    pub level: Level,
    pub threshold: i64,
    pub available: i64,
}

/// Its times count from any fixed point of a monotonic clock.
#[derive(Debug, Default)]
pub struct PressureTracker {
    /// By level and signal.
    met_since: [[Option<Duration>; Signal::ALL.len()]; 2],
    /// When each present condition last had a threshold that was met.
    last_met: [Option<Duration>; PressureCondition::ALL.len()],
    due: Vec<Shortage>,
}

impl PressureTracker {
    /// Takes a measurement. Returns the thresholds that are due, the most urgent first.
    pub fn observe(
        &mut self,
        policy: EvictionPolicy<'_>,
        measured: &dyn Fn(Signal, Level) -> Headroom,
        now: Duration,
    ) -> Vec<Shortage> {
        for last in &mut self.last_met {
            last.take_if(|at| now.saturating_sub(*at) >= policy.transition);
        }
        let before = std::mem::take(&mut self.due);
        for (level, thresholds) in [(Level::Hard, policy.hard), (Level::Soft, policy.soft)] {
            for signal in Signal::ALL {
                let state = measured(signal, level);
                let threshold = thresholds.minimum(signal, state.capacity);
                let available = state.available.max(0);
                let goal = threshold.saturating_add(policy.minimum_reclaim.minimum(signal, state.capacity));
                let was_due = before
                    .iter()
                    .any(|due| (due.signal, due.level) == (signal, level));
                let is_met =
                    thresholds.is_met(signal, state) || was_due && state.capacity > 0 && available < goal;
                let since = &mut self.met_since[level as usize][signal as usize];
                if !is_met {
                    *since = None;
                    continue;
                }
                self.last_met[condition(signal) as usize] = Some(now);
                let lasted = now.saturating_sub(*since.get_or_insert(now));
                if level == Level::Hard
                    || policy
                        .soft_grace
                        .get(&signal)
                        .is_none_or(|grace| lasted >= *grace)
                {
                    self.due.push(Shortage {
                        signal,
                        level,
                        threshold,
                        available,
                    });
                }
            }
        }
        self.due.clone()
    }

    /// Returns the node's conditions as of the last measurement.
    pub fn conditions(&self) -> Vec<PressureCondition> {
        let all = PressureCondition::ALL.into_iter();
        all.filter(|condition| self.last_met[*condition as usize].is_some())
            .collect()
    }
}

fn condition(signal: Signal) -> PressureCondition {
    match signal {
        Signal::Memory => PressureCondition::Memory,
        Signal::Pids => PressureCondition::Pids,
        _ => PressureCondition::Disk,
    }
}

#[cfg(test)]
mod tests {
    use super::Level::{Hard, Soft};
    use super::{
        Duration, EvictionPolicy, Headroom, Level, PressureCondition, PressureTracker, Signal, Thresholds,
    };

    /// A step has the second, the available amount, the levels that are due, and whether the node
    /// has the condition.
    fn check(transition_seconds: u64, steps: &[(u64, i64, &[Level], bool)]) {
        let policy = EvictionPolicy {
            hard: &Thresholds::parse(&["nodefs.available<10"]).unwrap(),
            soft: &Thresholds::parse(&["nodefs.available<50%"]).unwrap(),
            soft_grace: &[(Signal::NodeFsSpace, Duration::from_secs(60))].into(),
            minimum_reclaim: &Thresholds::parse_reclaims(&["nodefs.available=5"]).unwrap(),
            transition: Duration::from_secs(transition_seconds),
        };
        let mut tracker = PressureTracker::default();
        for &(second, available, levels, has_condition) in steps {
            let measured = |_, _| Headroom {
                available,
                capacity: 100,
            };
            let due = tracker.observe(policy, &measured, Duration::from_secs(second));
            assert_eq!(
                due.iter().map(|due| due.level).collect::<Vec<_>>(),
                levels,
                "at {second}"
            );
            assert_eq!(
                tracker.conditions(),
                has_condition.then_some(PressureCondition::Disk).as_slice(),
                "at {second}"
            );
        }
    }

    #[test]
    fn a_soft_threshold_is_due_after_an_unbroken_grace_period() {
        check(
            0,
            &[
                (0, 49, &[], true),
                (30, 50, &[], false),
                (40, 49, &[], true),
                (99, 49, &[], true),
                (100, 49, &[Soft], true),
                (101, 9, &[Hard, Soft], true),
            ],
        );
    }

    #[test]
    fn a_threshold_stays_due_until_the_minimum_is_reclaimed() {
        check(
            0,
            &[
                (0, 12, &[], true),
                (1, 9, &[Hard], true),
                (2, 14, &[Hard], true),
                (3, 15, &[], true),
                (4, 14, &[], true),
            ],
        );
    }

    #[test]
    fn a_condition_outlasts_its_threshold() {
        check(
            300,
            &[
                (0, 9, &[Hard], true),
                (10, 9, &[Hard], true),
                (309, 90, &[], true),
                (310, 90, &[], false),
            ],
        );
    }
}
