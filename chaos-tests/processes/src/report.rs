//! The result of a run.

use chaos_engine::{Incident, Period};
use chaos_store::{Violation, verdict};
use std::fmt;
use std::time::Duration;

#[derive(Debug)]
pub struct Report {
    pub violation: Option<Violation>,
    pub past: Vec<Incident>,
    /// The period during which faults were injected.
    pub trouble: Period,
    pub took: Duration,
    /// Whole lines.
    pub figures: String,
    /// What the last line says about the work that was done.
    pub summary: String,
}

impl Report {
    /// `stall` is the longest time without a write although enough machines were healthy, and its start.
    pub(crate) fn check_progress(
        &mut self,
        promise: &'static str,
        stall: (Duration, Duration),
        bound: Duration,
    ) {
        let (length, from) = stall;
        if self.violation.is_none() && length > bound {
            let what = format!("no write was acknowledged for {length:.1?} from {from:.1?} on");
            self.violation = Some(Violation::liveness(promise, what));
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for fault in &self.past {
            writeln!(f, "{fault}")?;
        }
        write!(f, "{}", self.figures)?;
        if let Some(violation) = &self.violation {
            writeln!(f, "VIOLATION {violation}")?;
        }
        let verdict = verdict(self.violation.as_ref());
        let Self { took, summary, .. } = self;
        write!(
            f,
            "{verdict} after {took:.1?} {summary}, {} faults",
            self.past.len()
        )
    }
}
