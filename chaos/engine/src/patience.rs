//! How long workloads may take to be ready again. Slow isn't dead, so the time for recovery grows by what the
//! workloads declare and by what the cluster imposes on them, and it begins anew with each further ready pod.

use crate::roster::{Phase, Roster};
use std::time::Duration;

/// A node waits this long before the second restart of a container, and twice as long before each further one.
const FIRST_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Default)]
pub struct Patience {
    /// How long a pod of the workloads that were last found unready may take to start, by its spec.
    start_time: Duration,
    /// How many pods had yet to start or to be replaced, from each of these times on.
    missing: Vec<(Duration, u64)>,
}

impl Patience {
    pub(crate) fn note(&mut self, now: Duration, missing: u64, start_time: Option<Duration>) {
        self.start_time = start_time.unwrap_or(self.start_time);
        if self.missing.last().is_none_or(|(_, last)| *last != missing) {
            self.missing.push((now, missing));
        }
    }

    /// Returns when a wait that has begun at `since` is over. The last fault has ended at `healed`.
    pub(crate) fn deadline(
        &self,
        roster: &Roster,
        healed: Duration,
        since: Duration,
        limit: Duration,
    ) -> Duration {
        self.progressed_at(since).max(healed + backoff(roster, healed)) + self.start_time + limit
    }

    /// Only a new low counts, because a crashing pod is ready at times.
    fn progressed_at(&self, since: Duration) -> Duration {
        let first = self
            .missing
            .partition_point(|(at, _)| *at <= since)
            .saturating_sub(1);
        let lacking = self.missing[first..].iter().filter(|(_, missing)| *missing > 0);
        let lowest = lacking.min_by_key(|(_, missing)| *missing);
        lowest.map_or(since, |(at, _)| since.max(*at))
    }
}

/// Returns how long a container may wait for its restart at this time. Earlier faults have raised that too.
fn backoff(roster: &Roster, at: Duration) -> Duration {
    let states = roster.lives().filter_map(|life| life.state(at));
    let unready = states.filter(|state| state.phase == Phase::NotReady);
    let restarts = unready.filter_map(|state| state.restarts.checked_sub(1)).max();
    restarts.map_or(Duration::ZERO, |earlier| {
        FIRST_BACKOFF
            .saturating_mul(2_u32.saturating_pow(earlier))
            .min(MAX_BACKOFF)
    })
}

#[cfg(test)]
mod tests {
    use super::{Duration, Patience, Phase, Roster};
    use crate::roster::{PodIdentity, PodState};

    /// The fault ends at second 10, and the limit is 100 s.
    fn deadline(missing: &[(u64, u64)], restarts: &[(u64, u32)]) -> u64 {
        let seconds = Duration::from_secs;
        let mut patience = Patience::default();
        for (at, count) in missing {
            patience.note(seconds(*at), *count, None);
        }
        let mut roster = Roster::default();
        for (at, restarts) in restarts {
            let state = PodState {
                phase: Phase::NotReady,
                restarts: *restarts,
                ..PodState::default()
            };
            roster.note(seconds(*at), PodIdentity::default(), state);
        }
        patience
            .deadline(&roster, seconds(10), seconds(10), seconds(100))
            .as_secs()
    }

    #[test]
    fn each_further_ready_pod_gives_the_time_again_but_a_flapping_one_does_not() {
        assert_eq!(deadline(&[], &[]), 110);
        assert_eq!(deadline(&[(1, 1), (5, 3), (70, 2), (130, 1)], &[]), 230);
        assert_eq!(
            deadline(&[(5, 2), (20, 1), (30, 0), (40, 2), (50, 1), (60, 2)], &[]),
            120
        );
    }

    #[test]
    fn only_the_restarts_before_the_end_of_the_fault_add_a_backoff() {
        assert_eq!(deadline(&[(5, 1)], &[(5, 0), (20, 4)]), 110);
        assert_eq!(deadline(&[(5, 1)], &[(5, 5)]), 270);
        assert_eq!(deadline(&[(5, 1)], &[(5, 99)]), 410);
    }
}
