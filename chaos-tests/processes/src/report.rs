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
