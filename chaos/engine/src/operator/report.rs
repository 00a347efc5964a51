//! The verdict of an operator's test. A serialized [`OperatorReport`] is the JSON report.

use super::{ApiFault, ApiKind, Difference, Entry, Trace, resource_of};
use crate::report::promises::{Promise, Violation};
use crate::report::{Verdict, junit};
use crate::time::{as_seconds, clock, shown};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

const MAX_DIFFERENCES: usize = 20;
const MAX_REQUESTS: usize = 60;

/// A trial that didn't reach the expected state.
#[derive(Debug, Clone, Serialize)]
pub struct Failure {
    pub step: usize,
    /// The faults that had an effect.
    pub faults: Vec<ApiFault>,
    /// Why the step's command has failed, if it has.
    pub error: Option<String>,
    pub differences: Vec<Difference>,
    /// The writes and the faulty requests, from the step of the first fault on.
    pub requests: Vec<String>,
}

impl Failure {
    pub fn new(
        faults: &[ApiFault],
        trace: &Trace,
        error: Option<String>,
        differences: Vec<Difference>,
    ) -> Self {
        let faults = Vec::from_iter(trace.effective.iter().map(|index| faults[*index].clone()));
        let first = faults.iter().map(|fault| fault.step).min().unwrap_or(trace.steps);
        let is_shown = |entry: &&Entry| {
            entry.step >= first
                && (entry.request.is_write()
                    || entry.remark.is_some()
                    || entry.is_of_operator && entry.request.verb != "get")
        };
        Self {
            step: trace.steps,
            requests: trace.entries.iter().filter(is_shown).map(describe).collect(),
            faults,
            error,
            differences,
        }
    }

    fn violation(&self) -> Violation {
        let faults = Vec::from_iter(self.faults.iter().map(ToString::to_string)).join(", ");
        let what = self
            .error
            .as_deref()
            .unwrap_or("the state differs from that without faults");
        let cause = if faults.is_empty() {
            "although no fault had an effect".to_owned()
        } else {
            format!("after {faults}")
        };
        let mut evidence = Vec::from_iter(
            self.differences
                .iter()
                .take(MAX_DIFFERENCES)
                .map(ToString::to_string),
        );
        evidence.push("the requests that led to it:".to_owned());
        evidence.extend(
            self.requests
                .iter()
                .take(MAX_REQUESTS)
                .map(|line| format!("  {line}")),
        );
        let more = self.requests.len().checked_sub(MAX_REQUESTS + 1);
        evidence.extend(more.map(|more| format!("  and {} more, in report.json", more + 1)));
        Violation {
            message: format!("step {}: {what}, {cause}", self.step),
            faults: Vec::new(),
            evidence,
        }
    }
}

fn describe(entry: &Entry) -> String {
    let request = &entry.request;
    let who = if entry.is_of_operator { "operator" } else { "step" };
    let name = entry
        .created
        .as_ref()
        .map_or(&request.name, |created| &created.name);
    let mut line = format!(
        "{} step {} {who:<8} {} {}",
        clock(entry.at),
        entry.step,
        request.verb,
        resource_of(request)
    );
    for (separator, part) in [("/", &request.subresource), (" ", name)] {
        line.extend((!part.is_empty()).then(|| format!("{separator}{part}")));
    }
    line.extend(entry.status.map(|status| format!(" {status}")));
    line.extend(entry.remark.map(|remark| format!("  <- {remark}")));
    line
}

#[derive(Debug, Default, Serialize)]
pub struct OperatorReport {
    pub cluster: String,
    /// The seed or the scenario.
    pub plan: String,
    pub started: String,
    #[serde(serialize_with = "as_seconds")]
    pub duration: Duration,
    pub trials: usize,
    /// What differs even without faults, and so isn't compared.
    pub not_compared: Vec<String>,
    pub failure: Option<Failure>,
    /// Why the test has ended early, or a fault of a scenario didn't count.
    pub unchecked: Option<String>,
    /// For each kind, how many faults had an effect that the operator has survived.
    survived: BTreeMap<String, usize>,
}

impl OperatorReport {
    pub fn new(cluster: &str, plan: String, started: String, kinds: &[ApiKind]) -> Self {
        Self {
            cluster: cluster.to_owned(),
            plan,
            started,
            survived: kinds.iter().map(|kind| (kind.to_string(), 0)).collect(),
            ..Self::default()
        }
    }

    /// Counts a trial that has passed.
    pub fn add_survival(&mut self, faults: &[ApiFault], trace: &Trace) {
        for index in &trace.effective {
            *self.survived.entry(faults[*index].kind.to_string()).or_default() += 1;
        }
    }

    fn promises(&self) -> [Promise; 2] {
        const STATE: &str = "each step leads to the same state as without faults";
        const FAULTS: &str = "the faults have an effect";
        // After a failure, most kinds haven't been tried.
        let counts = self
            .survived
            .iter()
            .filter(|(_, count)| self.failure.is_none() || **count > 0);
        let counts = counts.map(|(kind, count)| format!("{count} {kind}"));
        let counts = match Vec::from_iter(counts).join(", ") {
            none if none.is_empty() => "the first trial has failed".to_owned(),
            counts => format!("survived: {counts}"),
        };
        let violations = Vec::from_iter(self.failure.iter().map(Failure::violation));
        let is_idle = self.failure.is_none() && self.survived.values().all(|count| *count == 0);
        [
            match self.trials {
                0 => Promise::unchecked(STATE, "no trial with faults has run"),
                1 => Promise::checked(STATE, "1 trial with faults".to_owned(), violations),
                trials => Promise::checked(STATE, format!("{trials} trials with faults"), violations),
            },
            match &self.unchecked {
                Some(reason) => Promise::unchecked(FAULTS, reason),
                None if is_idle => Promise::unchecked(FAULTS, "no fault has hit a request of the operator"),
                None => Promise::checked(FAULTS, counts, Vec::new()),
            },
        ]
    }

    pub fn verdict(&self) -> Verdict {
        Verdict::new(&self.promises())
    }

    pub fn json(&self) -> String {
        let mut report = serde_json::json!(self);
        report["verdict"] = serde_json::json!(self.verdict());
        format!("{report:#}\n")
    }

    pub fn junit(&self) -> String {
        junit::suite(
            &self.cluster,
            &self.plan,
            &self.started,
            self.duration,
            &self.promises(),
        )
    }
}

impl fmt::Display for OperatorReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.promises().iter().try_for_each(|promise| promise.fmt(f))?;
        write!(f, "\n{} after {}", self.verdict().word(), shown(self.duration))
    }
}
