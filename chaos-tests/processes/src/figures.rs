//! How long writes to a store were unavailable after each kind of fault.

use chaos_engine::{Duty, Incident, Layout, Period, longest_stall};
use chaos_store::history::Operation;
use chaos_store::{Failovers, LeaderHit, is_acknowledged_write, median_and_most};
use std::fmt;
use std::time::Duration;

/// Times from a fault that hit the leader while nothing else was wrong, to the first acknowledged write that
/// was requested after it.
#[derive(Debug, Default)]
pub struct Figures {
    pub until_a_write: Failovers,
    /// The longest time between two acknowledged writes.
    pub longest_gap: Duration,
    /// The longest time without an acknowledged write although a majority was healthy at every
    /// moment, and when it began.
    pub longest_refusal: (Duration, Duration),
    pub acknowledged: usize,
}

impl Figures {
    /// Computes the figures for the period `trouble`, during which faults were injected.
    pub fn new(operations: &[Operation], past: &[Incident], layout: &Layout, trouble: Period) -> Self {
        let writes = operations
            .iter()
            .filter(|operation| is_acknowledged_write(operation));
        let mut times: Vec<Duration> = writes.filter_map(|operation| operation.returned).collect();
        let mut figures = Self {
            acknowledged: times.len(),
            ..Self::default()
        };
        times.retain(|returned| *returned <= trouble.to);
        times.sort_unstable();
        let gaps = times.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
        figures.longest_gap = gaps.max().unwrap_or_default();
        let stall = longest_stall(layout, past, times.into_iter(), trouble);
        figures.longest_refusal = (stall.length(), stall.from);
        let telling = |fault: &&Incident| fault.alone && fault.duties.contains(&Duty::Store);
        let hits = past.iter().filter(telling).map(|fault| LeaderHit {
            at: fault.at,
            kind: fault.fault.kind().to_string(),
        });
        figures.until_a_write = Failovers::from_operations(operations, &hits.collect::<Vec<_>>());
        figures
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} writes acknowledged, the longest time without one {:.1?}, with a healthy majority {:.1?} (from {:.1?})",
            self.acknowledged, self.longest_gap, self.longest_refusal.0, self.longest_refusal.1
        )?;
        for (kind, times) in &self.until_a_write.0 {
            let (median, most) = median_and_most(times);
            writeln!(
                f,
                "{kind} of the leader, {} times: writes again after {median:.0?} (median), {most:.0?} (most)",
                times.len()
            )?;
        }
        Ok(())
    }
}
