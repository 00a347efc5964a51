//! The report of a world in which an operator follows a plan, instead of faults that are drawn at random.

use crate::outcome::{Violation, verdict};
use crate::program::Summary;
use serde_json::json;
use std::time::Duration;
use support::sim::TraceSummary;

/// What happened in such a world.
pub struct Story {
    pub seed: u64,
    /// What follows the seed in the last line: `of 3 members`.
    pub setting: String,
    /// The events, each with its time.
    pub lines: Vec<String>,
    pub simulated: Duration,
    pub trace: TraceSummary,
}

impl Story {
    /// The report. It lists the events only after a violation.
    pub fn summary(self, violation: Option<Violation>) -> Summary {
        let mut text = String::new();
        if let Some(violation) = &violation {
            text.extend(self.lines.iter().map(|line| format!("story {line}\n")));
            text += &format!("VIOLATION {violation}\n");
        }
        text += &format!(
            "{} seed {} {} after {:?} simulated: {} events, trace {:016x}",
            verdict(violation.as_ref()),
            self.seed,
            self.setting,
            self.simulated,
            self.trace.events,
            self.trace.hash
        );
        Summary {
            violation,
            text,
            details: json!({"seed": self.seed, "story": self.lines}),
            history: None,
        }
    }
}
