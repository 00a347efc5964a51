//! The times without a working control plane. No node can report back then, so they don't use up tolerations.
//!
//! The control plane works while the controllers' Lease is renewed. The time before this process started is
//! unknown, and counts as an outage. Upstream, too, starts its timers anew after a restart.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// A pause between two renewals is an outage if it is longer than this, and than the Lease's duration.
const MIN_OUTAGE: Duration = Duration::from_secs(3);
/// Older outages are forgotten, so they count as working time.
const KEPT: usize = 256;

/// All times are measured from the start of the process.
#[derive(Default)]
pub(super) struct Outages {
    past: VecDeque<Range<Duration>>,
    /// From the last renewal until the next one is overdue. `None` without leader election.
    renewal: Option<Range<Duration>>,
}

impl Outages {
    pub(super) fn renewed(&mut self, at: Duration, lease_duration: Duration) {
        if let Some(outage) = self.current(at) {
            self.past.truncate(KEPT - 1);
            self.past.push_front(outage);
        }
        self.renewal = Some(at..at + lease_duration.max(MIN_OUTAGE));
    }

    /// For how much of the `period` before `at` the control plane has worked.
    pub(super) fn working_time(&self, period: Duration, at: Duration) -> Duration {
        let from = at.saturating_sub(period);
        let outages = self.past.iter().cloned().chain(self.current(at));
        let lost = outages.map(|outage| outage.end.saturating_sub(outage.start.max(from)));
        period.min(at).saturating_sub(lost.sum())
    }

    fn current(&self, at: Duration) -> Option<Range<Duration>> {
        let renewal = self.renewal.as_ref()?;
        (at > renewal.end).then_some(renewal.start..at)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Outages};

    #[test]
    fn only_the_time_with_punctual_renewals_counts() {
        let s = Duration::from_secs;
        let mut outages = Outages::default();
        assert_eq!(outages.working_time(s(900), s(5)), s(5));
        (5..=10).for_each(|at| outages.renewed(s(at), s(2)));
        assert_eq!(outages.working_time(s(402), s(410)), s(2));
        // Slow writes make the Lease longer.
        for at in [410, 420, 430] {
            outages.renewed(s(at), s(30));
        }
        let worked = [15, 100, 422].map(|period| outages.working_time(s(period), s(430)));
        assert_eq!(worked, [15, 20, 22].map(s));
    }
}
