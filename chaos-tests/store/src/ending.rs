//! The end of a world: its violation, its faults and its trace.

use crate::faults::Faults;
use crate::outcome::Violation;
use serde_json::{Value, json};
use std::fmt;
use std::time::Duration;
use support::sim::{Trace, TraceSummary};

/// Number of network messages in the report of a violation.
const DUMPED_LINES: usize = 40;

/// The end of a world, common to all kinds.
#[derive(Debug)]
pub struct Ending {
    pub violation: Option<Violation>,
    pub simulated: Duration,
    pub healed_in: Duration,
    /// The store's last revision.
    pub revision: i64,
    /// The faults of the world.
    pub faults: Vec<String>,
    /// The last known state of the hosts. Only after a violation.
    pub dump: Vec<String>,
    pub trace: TraceSummary,
}

impl Ending {
    /// `seen` is only called after a violation. Its lines are followed by the last messages on the network.
    pub fn new(
        violation: Option<Violation>,
        simulated: Duration,
        healed_in: Duration,
        revision: i64,
        faults: &Faults,
        trace: &Trace,
        seen: impl FnOnce() -> Vec<String>,
    ) -> Self {
        let mut dump = Vec::new();
        if violation.is_some() {
            let recent = trace.recent();
            let last = recent.len().saturating_sub(DUMPED_LINES);
            dump.extend(seen());
            dump.extend(recent.into_iter().skip(last));
        }
        Self {
            violation,
            simulated,
            healed_in,
            revision,
            faults: faults.log().to_vec(),
            dump,
            trace: trace.summary(),
        }
    }

    /// Writes what led to a violation, if there was one.
    ///
    /// # Errors
    /// When it can't be written.
    pub fn write_violation(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(violation) = &self.violation else {
            return Ok(());
        };
        for fault in &self.faults {
            writeln!(f, "fault {fault}")?;
        }
        for line in &self.dump {
            writeln!(f, "dump {line}")?;
        }
        writeln!(f, "VIOLATION {violation}")
    }

    /// The part that belongs into the failure file.
    pub fn details(&self, seed: u64) -> Value {
        json!({
            "seed": seed,
            "simulated_ms": u64::try_from(self.simulated.as_millis()).unwrap_or(u64::MAX),
            "revision": self.revision,
            "faults": self.faults,
            "dump": self.dump,
            "trace": format!("{:016x}", self.trace.hash),
        })
    }
}
