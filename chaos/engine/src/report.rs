//! The verdict and the measurements of a run. A serialized `Report` is the JSON report, with
//! times in seconds.

mod application;
mod html;
pub(crate) mod junit;
mod losses;
mod overload;
pub(crate) mod promises;
#[cfg(test)]
mod tests;
mod text;
mod timeline;

use crate::journal::{Incident, Problem, Record};
use crate::layout::{Duty, Layout, Machine};
use crate::plan::Plan;
use crate::series::{Series, Source};
use crate::time::{Period, as_optional_seconds, as_seconds};
use crate::timings::Timings;
use promises::{Outcome, Promise, Subject};
use serde::Serialize;
use std::time::Duration;

/// The limits that a run must stay within to pass.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Rules {
    /// The longest allowed outage of each probe and check.
    #[serde(serialize_with = "as_seconds")]
    pub max_outage: Duration,
    /// The longest allowed time without an acknowledged write while the store has a quorum.
    #[serde(serialize_with = "as_seconds")]
    pub max_stall: Duration,
    /// The longest allowed time from the end of a fault until the whole cluster is healthy, and no probe or
    /// check fails any more.
    #[serde(serialize_with = "as_seconds")]
    pub max_recovery: Duration,
    /// The percentage of a probe's or check's attempts that must succeed during each fault.
    /// `None` stands for a lenient share, together with limits for each kind of fault.
    pub min_success: Option<f64>,
    /// Whether the user has allowed an outage, which an orderly fault may then have too.
    pub expects_outage: bool,
}

/// The parameters that are needed to repeat the run.
#[derive(Debug, Clone, Serialize)]
pub struct Setting {
    pub cluster: String,
    pub topology: String,
    /// The seed or the scenario.
    pub plan: String,
    pub started: String,
    pub rules: Rules,
    #[serde(serialize_with = "with_name")]
    pub timings: Timings,
}

fn with_name<S: serde::Serializer>(timings: &Timings, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Named {
        name: &'static str,
        note: String,
        #[serde(flatten)]
        timings: Timings,
    }
    let named = Named {
        name: timings.name(),
        note: timings.to_string(),
        timings: *timings,
    };
    named.serialize(serializer)
}

/// The result of checking that all acknowledged writes are still stored.
#[derive(Debug, Clone)]
pub enum Durability {
    Checked {
        acknowledged: usize,
        lost: Vec<LostWrite>,
    },
    /// The check couldn't be done, for this reason.
    Unchecked(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostWrite {
    pub name: String,
    pub acknowledged_at: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Passed,
    Failed,
    /// No guarantee was violated, but some faults or checks were skipped or couldn't tell.
    Incomplete,
}

#[derive(Debug, Serialize)]
pub struct Report {
    pub verdict: Verdict,
    #[serde(flatten)]
    setting: Setting,
    #[serde(serialize_with = "as_seconds")]
    duration: Duration,
    machines: Vec<Machine>,
    promises: Vec<Promise>,
    faults: Vec<FaultFigures>,
    untried: Vec<String>,
    leaders: Vec<Term>,
    observers: Vec<Observer>,
    /// `None` if the cluster gave no diagnosis.
    problems: Option<Vec<Problem>>,
    #[serde(skip)]
    record: Record,
}

/// The measured impact of one fault, from its start until the next fault begins.
#[derive(Debug, Serialize)]
struct FaultFigures {
    number: usize,
    fault: String,
    /// What people read. Unlike `fault`, it may be `kill-all` or `roll`.
    #[serde(skip)]
    name: String,
    target: String,
    machines: Vec<String>,
    #[serde(flatten)]
    period: Period,
    /// The longest time without an acknowledged write, whether or not the store had a quorum.
    #[serde(serialize_with = "as_seconds")]
    write_gap: Duration,
    /// The longest outage of a probe or check that is attributed to this fault.
    /// `None` if the run has no probes or checks.
    #[serde(serialize_with = "as_optional_seconds")]
    outage: Option<Duration>,
    #[serde(serialize_with = "as_optional_seconds")]
    recovery: Option<Duration>,
    /// The lowest percentage of successes of a probe or check during this fault.
    successes: Option<f64>,
    /// Why the fault has changed nothing, if so.
    without_effect: Option<String>,
    /// Whether the violation of a guarantee is attributed to this fault.
    blamed: bool,
}

/// A period in which one machine was the leader.
#[derive(Debug, Serialize)]
struct Term {
    duty: Duty,
    machine: String,
    #[serde(flatten)]
    period: Period,
}

#[derive(Debug, Serialize)]
struct Observer {
    name: String,
    source: Source,
    attempts: usize,
    failures: usize,
    /// The further attempts that couldn't tell.
    inconclusive: usize,
    #[serde(serialize_with = "as_optional_seconds")]
    latency_median: Option<Duration>,
    #[serde(serialize_with = "as_optional_seconds")]
    latency_p99: Option<Duration>,
    outages: Vec<Period>,
}

impl Verdict {
    pub(crate) fn new(promises: &[Promise]) -> Self {
        let any = |outcome| promises.iter().any(|promise| promise.outcome == outcome);
        match (any(Outcome::Broken), any(Outcome::Unchecked)) {
            (true, _) => Self::Failed,
            (false, true) => Self::Incomplete,
            (false, false) => Self::Passed,
        }
    }
}

impl Report {
    /// Evaluates a run. If an interruption or an error ended it early, `cut_short` is the reason.
    pub fn new(
        setting: Setting,
        layout: &Layout,
        record: Record,
        durability: &Durability,
        cut_short: Option<&str>,
    ) -> Self {
        let promises = overload::excuse(&record, |record| {
            promises::evaluate(&setting, layout, record, durability, cut_short)
        });
        let verdict = Verdict::new(&promises);
        let observers: Vec<Observer> = record
            .series
            .iter()
            .map(|series| observer(series, record.end))
            .collect();
        Self {
            verdict,
            setting,
            duration: record.end,
            machines: layout.machines.clone(),
            faults: fault_figures(&record, &promises),
            // A run that has ended early lacks more than its plan did.
            untried: if cut_short.is_none() {
                record.untried.clone()
            } else {
                Vec::new()
            },
            leaders: terms(layout, &record),
            promises,
            observers,
            problems: record.diagnosed.map(|_| record.problems.clone()),
            record,
        }
    }

    /// The names of the broken promises.
    pub fn broken(&self) -> Vec<String> {
        let broken = self
            .promises
            .iter()
            .filter(|promise| promise.outcome == Outcome::Broken);
        broken.map(|promise| promise.name.clone()).collect()
    }

    /// Whether the promise was checked, and held.
    pub fn has_kept(&self, name: &str) -> bool {
        let mut promises = self.promises.iter();
        promises.any(|promise| promise.name == name && promise.outcome == Outcome::Kept)
    }

    /// The broken promises that a repetition must break again. A broken invariant outranks the outages beside it.
    pub fn gravest(&self) -> Vec<String> {
        let broken = self.broken();
        let invariants: Vec<_> = self.record.series_from(Source::Invariant).collect();
        let is_invariant = |name: &&String| invariants.iter().any(|series| name.starts_with(&series.name));
        let gravest: Vec<_> = broken.iter().filter(is_invariant).cloned().collect();
        if gravest.is_empty() { broken } else { gravest }
    }

    pub fn fault_count(&self) -> usize {
        self.faults.len()
    }

    /// Whether no fault could follow the failure: an invariant has failed, or the application hasn't recovered.
    pub fn has_ended_at_failure(&self) -> bool {
        let mut invariants = self.record.series_from(Source::Invariant);
        self.record.stays_broken
            || self.record.stays_unready
            || invariants.any(|series| series.failed().next().is_some())
    }

    /// Returns a plan that repeats this run's faults, and for each of its gravest violations the indexes of the
    /// steps that it blames.
    pub fn replay(&self) -> (Plan, Vec<Vec<usize>>) {
        let broken = self
            .promises_about(Subject::Application)
            .filter(|promise| promise.outcome == Outcome::Broken);
        let (plan, numbers) = self
            .record
            .replay(&broken.map(|promise| &*promise.name).collect::<Vec<_>>());
        let gravest = self.gravest();
        let promises = self
            .promises
            .iter()
            .filter(|promise| gravest.contains(&promise.name));
        let violations = promises.flat_map(|promise| &promise.violations);
        let blamed = violations.map(|violation| {
            let indexes = 0..numbers.len();
            indexes
                .filter(|index| violation.faults.contains(&numbers[*index]))
                .collect()
        });
        (plan, blamed.collect())
    }

    pub fn roster(&self) -> &crate::Roster {
        &self.record.roster
    }

    fn promises_about(&self, subject: Subject) -> impl Iterator<Item = &Promise> {
        self.promises
            .iter()
            .filter(move |promise| promise.subject == Some(subject))
    }

    /// Renders the report as JSON.
    pub fn json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a report has only texts, numbers and lists") + "\n"
    }
}

fn observer(series: &Series, end: Duration) -> Observer {
    let mut latencies: Vec<Duration> = series.successes().map(|sample| sample.period.length()).collect();
    latencies.sort_unstable();
    let percentile = |percent: usize| latencies.get(latencies.len() * percent / 100).copied();
    Observer {
        name: series.name.clone(),
        source: series.source,
        attempts: series.samples.len(),
        failures: series.samples.len() - latencies.len(),
        inconclusive: series.inconclusive.len(),
        latency_median: percentile(50),
        latency_p99: percentile(99),
        outages: series.outages(end),
    }
}

fn fault_figures(record: &Record, promises: &[Promise]) -> Vec<FaultFigures> {
    // Use the first series of writes, because it combines the attempts of all writers.
    let writes = record
        .series
        .iter()
        .find(|series| series.source == Source::Writes);
    let gaps = writes.map(|series| series.gaps(record.end)).unwrap_or_default();
    let application_series = || record.series_from(Source::Application);
    let outages = application_series().flat_map(|series| {
        let causes = |outage| promises::causes(series.onset(outage), &record.incidents).1;
        series
            .outages(record.end)
            .into_iter()
            .map(move |outage| (outage, causes(outage)))
    });
    let outages: Vec<(Period, Vec<&Incident>)> = outages.collect();
    let figures = |incident: &Incident| {
        let until = incident.until.unwrap_or(record.end);
        let next = record
            .incidents
            .iter()
            .map(|next| next.at)
            .find(|at| *at >= until);
        let span = Period {
            from: incident.at,
            to: next.unwrap_or(record.end),
        };
        let gaps = gaps.iter().filter_map(|gap| gap.within(span));
        let is_caused = |(outage, causes): &(Period, Vec<&Incident>)| {
            causes
                .iter()
                .any(|cause| cause.number == incident.number)
                .then_some(*outage)
        };
        let mut violations = promises.iter().flat_map(|promise| &promise.violations);
        FaultFigures {
            number: incident.number,
            fault: incident.fault.to_string(),
            name: incident.fault.name(incident.pattern),
            target: incident.target.clone(),
            machines: incident.victims.concat(),
            period: Period {
                from: incident.at,
                to: until,
            },
            write_gap: longest(gaps),
            outage: application_series()
                .next()
                .map(|_| longest(outages.iter().filter_map(is_caused))),
            recovery: incident
                .recovered
                .map(|recovered| recovered.saturating_sub(until)),
            successes: application_series()
                .filter_map(|series| application::Share::new(series, incident, record, false).percent())
                .min_by(f64::total_cmp),
            without_effect: incident.without_effect.clone(),
            blamed: violations.any(|violation| violation.faults.contains(&incident.number)),
        }
    };
    record.incidents.iter().map(figures).collect()
}

fn longest(periods: impl Iterator<Item = Period>) -> Duration {
    periods.map(Period::length).max().unwrap_or_default()
}

fn terms(layout: &Layout, record: &Record) -> Vec<Term> {
    let mut terms = Vec::new();
    for duty in Duty::ALL {
        let mut changes: Vec<(Duration, Option<usize>)> = record
            .leaders
            .iter()
            .map(|(at, leaders)| (*at, leaders.get(&duty).copied()))
            .collect();
        changes.dedup_by_key(|(_, leader)| *leader);
        let ends = changes.iter().skip(1).map(|(at, _)| *at).chain([record.end]);
        for (&(from, leader), to) in changes.iter().zip(ends) {
            terms.extend(leader.map(|leader| Term {
                duty,
                machine: layout.name(leader).to_owned(),
                period: Period { from, to },
            }));
        }
    }
    terms
}

/// Escapes text for XML and HTML, including attribute values.
pub(crate) fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            '\n' => escaped.push_str("&#10;"),
            // XML 1.0 forbids most of these characters, even as references.
            '\0'..='\u{8}' | '\u{b}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => escaped.push('\u{fffd}'),
            other => escaped.push(other),
        }
    }
    escaped
}
