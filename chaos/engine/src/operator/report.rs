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

/// Why a trial has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Cause {
    /// A step's command has failed, or hasn't led to the expected state.
    State,
    Crash,
    Invariant,
}

/// A trial that has failed.
#[derive(Debug, Clone, Serialize)]
pub struct Failure {
    pub step: usize,
    pub cause: Cause,
    /// The faults that had an effect.
    pub faults: Vec<ApiFault>,
    /// What has failed, unless only the state differs.
    pub error: Option<String>,
    pub differences: Vec<Difference>,
    /// The writes and the faulty requests, from the step of the first fault on. A read that is repeated
    /// stands once.
    pub requests: Vec<String>,
}

impl Failure {
    pub fn new(
        faults: &[ApiFault],
        trace: &Trace,
        cause: Cause,
        error: Option<String>,
        differences: Vec<Difference>,
    ) -> Self {
        let faults: Vec<_> = trace
            .effective
            .iter()
            .map(|index| faults[*index].clone())
            .collect();
        let first = faults.iter().map(|fault| fault.step).min().unwrap_or(trace.steps);
        let is_shown = |entry: &&Entry| {
            entry.step >= first
                && (entry.request.is_write()
                    || entry.remark.is_some()
                    || entry.is_of_operator && entry.request.verb != "get")
        };
        let shown: Vec<_> = trace.entries.iter().filter(is_shown).collect();
        let runs = shown.chunk_by(|one, next| is_repetition(one, next));
        Self {
            step: trace.steps,
            cause,
            requests: runs.map(|run| describe(run[0], run.len())).collect(),
            faults,
            error,
            differences,
        }
    }

    /// Says why this shows nothing about faults, if so: the trial differs although none had an effect.
    pub fn doubt(&self) -> Option<String> {
        let what = self
            .error
            .clone()
            .or(self.differences.first().map(ToString::to_string))?;
        (self.cause == Cause::State && self.faults.is_empty()).then(|| {
            format!("step {} ends differently although no fault had an effect: {what}; a slow operator needs a longer --settle, and --ignore leaves a field out", self.step)
        })
    }

    fn violation(&self) -> Violation {
        let faults = self
            .faults
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        let what = self
            .error
            .as_deref()
            .unwrap_or("the state differs from that without faults");
        let cause = if faults.is_empty() {
            "without any fault".to_owned()
        } else {
            format!("after {faults}")
        };
        let mut evidence: Vec<_> = self
            .differences
            .iter()
            .take(MAX_DIFFERENCES)
            .map(ToString::to_string)
            .collect();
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

/// Whether both are the same undisturbed read, as from an operator that polls.
fn is_repetition(one: &Entry, next: &Entry) -> bool {
    !one.request.is_write()
        && one.remark.or(next.remark).is_none()
        && (one.step, &one.request, one.status) == (next.step, &next.request, next.status)
}

fn describe(entry: &Entry, times: usize) -> String {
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
    line.extend((times > 1).then(|| format!(", {times} times")));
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
    /// False for an operator that runs elsewhere.
    pub sees_crashes: bool,
    pub invariants: Vec<String>,
    /// Why an invariant couldn't tell after a step, if that has happened.
    pub undecided: Option<String>,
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

    fn promises(&self) -> Vec<Promise> {
        const STATE: &str = "each step leads to the same state as without faults";
        const FAULTS: &str = "the faults have an effect";
        // After a failure, most kinds haven't been tried.
        let (met, idle): (Vec<_>, Vec<_>) = self.survived.iter().partition(|(_, count)| **count > 0);
        let met = met
            .iter()
            .map(|(kind, count)| format!("{count} {kind}"))
            .collect::<Vec<_>>()
            .join(", ");
        let idle = idle
            .iter()
            .map(|(kind, _)| kind.as_str())
            .collect::<Vec<_>>()
            .join(", ");
        let counts = match (met.is_empty(), idle.is_empty() || self.failure.is_some()) {
            (true, _) => "not judged, because a failure has ended the test".to_owned(),
            (false, true) => format!("survived: {met}"),
            (false, false) => format!("survived: {met}; found nothing to hit: {idle}"),
        };
        let is_idle = self.failure.is_none() && self.survived.values().all(|count| *count == 0);
        let mut promises = vec![self.promise(STATE, Cause::State, None)];
        if self.sees_crashes {
            promises.push(self.promise("the operator doesn't crash", Cause::Crash, None));
        }
        if !self.invariants.is_empty() {
            promises.push(self.promise(
                "the invariants never fail",
                Cause::Invariant,
                self.undecided.as_deref(),
            ));
        }
        promises.push(match &self.unchecked {
            Some(reason) => Promise::unchecked(FAULTS, reason),
            None if is_idle => Promise::unchecked(FAULTS, "no fault has hit a request of the operator"),
            None => Promise::checked(FAULTS, counts, Vec::new()),
        });
        promises
    }

    fn promise(&self, name: &str, cause: Cause, doubt: Option<&str>) -> Promise {
        let failure = self.failure.iter().filter(|failure| failure.cause == cause);
        let violations: Vec<_> = failure.map(Failure::violation).collect();
        let detail = match self.trials {
            0 => "no trial with faults has run".to_owned(),
            1 => "1 trial with faults".to_owned(),
            trials => format!("{trials} trials with faults"),
        };
        match doubt.or((self.trials == 0).then_some(&detail)) {
            Some(reason) if violations.is_empty() => Promise::unchecked(name, reason),
            _ => Promise::checked(name, detail, violations),
        }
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
        if !self.not_compared.is_empty() {
            writeln!(
                f,
                "\nnot compared, because it differs without faults; if it shouldn't, raise --settle:"
            )?;
            self.not_compared
                .iter()
                .try_for_each(|spot| writeln!(f, "  {spot}"))?;
        }
        write!(f, "\n{} after {}", self.verdict().word(), shown(self.duration))
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause, Entry, Failure, Trace};
    use api_faults::Request;

    #[test]
    fn polling_takes_one_line_and_hides_no_write() {
        let entry = |verb: &str| Entry {
            is_of_operator: true,
            request: Request {
                verb: verb.to_owned(),
                resource: "configmaps".to_owned(),
                ..Request::default()
            },
            status: Some(200),
            ..Entry::default()
        };
        let trace = Trace {
            entries: ["list", "list", "list", "patch", "patch", "list"]
                .map(entry)
                .into(),
            ..Trace::default()
        };
        let lines = Failure::new(&[], &trace, Cause::State, None, Vec::new()).requests;
        let requests: Vec<_> = lines
            .iter()
            .filter_map(|line| line.split("operator ").nth(1))
            .collect();
        assert_eq!(
            requests,
            [
                "list configmaps 200, 3 times",
                "patch configmaps 200",
                "patch configmaps 200",
                "list configmaps 200"
            ]
        );
    }
}
