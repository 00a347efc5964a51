//! Records everything that happens in a chaos run.

use crate::fault::{Effect, Fault};
use crate::layout::{Duty, Leaders};
use crate::patience::Patience;
use crate::plan::{Plan, Step};
use crate::roles::{Backends, by_role};
use crate::roster::{PodIdentity, PodState, Roster};
use crate::series::{Sample, Series, Source};
use crate::time::{Period, clock, shown};
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A run records at most so many problems.
const MAX_PROBLEMS: usize = 1000;
const MAX_OBSERVATIONS: usize = 100_000;

/// A fault that was injected.
#[derive(Debug, Clone)]
pub struct Incident {
    /// The number of the fault's step in the plan, starting at 1.
    pub number: usize,
    pub fault: Fault,
    /// `kill-all` or `roll`, if the fault is part of one.
    pub pattern: Option<crate::Kind>,
    /// The target as it is written in the plan.
    pub target: String,
    /// The names of the affected machines or pods, by group.
    pub victims: Vec<Vec<String>>,
    /// The affected machines. A fault of pods has none.
    pub machines: Vec<usize>,
    /// Why the fault has changed nothing, if so.
    pub without_effect: Option<String>,
    /// The components (store, scheduler, controllers) whose leader was on an affected machine
    /// when the fault began.
    pub duties: Vec<Duty>,
    pub effects: BTreeSet<Effect>,
    /// Whether the fault began in isolation: no other fault was active or had just ended.
    pub alone: bool,
    pub at: Duration,
    pub until: Option<Duration>,
    /// When the cluster was found healthy again.
    pub recovered: Option<Duration>,
    /// When the cluster had done its work and the application had been steady.
    /// At most one attempt may fail from then until the next fault.
    pub settled: Option<Duration>,
}

/// The result of an oracle.
#[derive(Debug, Clone)]
pub struct Finding {
    pub promise: &'static str,
    pub result: Judgement,
}

#[derive(Debug, Clone)]
pub enum Judgement {
    /// Says what was checked.
    Kept(String),
    Broken(String),
    /// Says why nothing is known.
    Unchecked(String),
}

/// A problem that the cluster's diagnosis has reported. The texts are those of its first report.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Problem {
    pub rule: String,
    /// The object, or nothing for the control plane.
    pub about: String,
    pub cause: String,
    pub evidence: Vec<String>,
    pub remedy: String,
    /// From the first to the last of the consecutive reports that had it. The journal sets this.
    #[serde(flatten)]
    pub period: Period,
}

#[derive(Debug, Clone, Default)]
pub struct Record {
    pub incidents: Vec<Incident>,
    /// For each incident, a step that repeats it, and the pod that a target of the form `pod:` has taken.
    pub(crate) steps: Vec<(Step, Option<String>)>,
    /// As [`Plan::tail`].
    pub(crate) tail: Duration,
    /// When the tail ended. Only what began later counts as a last check.
    pub(crate) watched_until: Option<Duration>,
    pub roster: Roster,
    /// The pods behind the series with this name.
    pub(crate) backends: Vec<(String, Backends)>,
    pub(crate) patience: Patience,
    /// Whether a workload still wasn't ready when the recovery timeout expired.
    pub(crate) stays_unready: bool,
    /// As [`Plan::is_drawn`].
    pub is_drawn: bool,
    /// As [`Plan::untried`].
    pub untried: Vec<String>,
    pub findings: Vec<Finding>,
    /// What happened to the application's pods, endpoints and nodes, and when.
    pub observations: Vec<(Duration, String)>,
    /// The number of each skipped step, with the reason.
    pub skipped: Vec<(usize, String)>,
    /// The time of each leader change, with all leaders after that change.
    pub leaders: Vec<(Duration, Leaders)>,
    pub series: Vec<Series>,
    pub problems: Vec<Problem>,
    /// The periods in which the host left the test without CPU time.
    pub overloads: Vec<Period>,
    /// The time of the last diagnosis.
    pub diagnosed: Option<Duration>,
    /// Whether the application still failed when the recovery timeout expired.
    pub stays_broken: bool,
    /// What was still unhealthy when the recovery timeout expired.
    pub unrecovered: Option<String>,
    /// The time at which this copy of the record was taken.
    pub end: Duration,
}

#[derive(Debug, Clone, Copy)]
pub struct SeriesId(usize);

/// Collects the [`Record`], and reports events to the user. Cheap to clone.
#[derive(Clone)]
pub struct Journal {
    origin: Instant,
    record: Arc<Mutex<Record>>,
    listener: Arc<dyn Fn(&str) + Send + Sync>,
}

impl Journal {
    /// Creates a journal whose times are relative to `origin`. `listener` gets a line for each event.
    pub fn new(origin: Instant, listener: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self {
            origin,
            record: Arc::default(),
            listener: Arc::new(listener),
        }
    }

    pub fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    pub fn tell(&self, event: &str) {
        (self.listener)(&format!("{}  {event}", clock(self.now())));
    }

    pub fn add_series(&self, name: &str, source: Source) -> SeriesId {
        self.with(|record| {
            record.series.push(Series {
                name: name.to_owned(),
                source,
                samples: Vec::new(),
                inconclusive: Vec::new(),
            });
            SeriesId(record.series.len() - 1)
        })
    }

    /// Records one write, probe or check that began at `from` and has just ended.
    pub fn note(&self, series: SeriesId, from: Duration, error: Option<String>) {
        self.note_at(series, from, None, error);
    }

    /// Like [`Self::note`], for a request that went to the machine `entrance`.
    pub fn note_at(&self, series: SeriesId, from: Duration, entrance: Option<usize>, error: Option<String>) {
        self.with(|record| {
            let period = Period { from, to: self.now() };
            record.series[series.0].samples.push(Sample {
                period,
                error,
                entrance,
            });
        });
    }

    /// Records an attempt that began at `from`, and couldn't tell.
    pub fn note_inconclusive(&self, series: SeriesId, from: Duration, reason: String) {
        let sample = Sample {
            period: Period { from, to: self.now() },
            error: Some(reason),
            entrance: None,
        };
        self.with(|record| record.series[series.0].inconclusive.push(sample));
    }

    /// Says which pods are to blame if this series fails. It replaces what was said before.
    pub fn set_backends(&self, series: SeriesId, backends: impl IntoIterator<Item = Backends>) {
        self.with(|record| {
            let name = &record.series[series.0].name;
            record.backends.retain(|(known, _)| known != name);
            record
                .backends
                .extend(backends.into_iter().map(|pods| (name.clone(), pods)));
        });
    }

    /// Records how many pods the workloads lack, and the longest time that one of those declares for its start.
    pub fn note_missing_pods(&self, count: u64, start_time: Option<Duration>) {
        self.with(|record| record.patience.note(self.now(), count, start_time));
    }

    pub fn note_pod(&self, pod: PodIdentity, state: PodState) {
        self.with(|record| record.roster.note(self.now(), pod, state));
    }

    /// Records something that may explain a failure of the application.
    pub fn observe(&self, what: String) {
        self.with(|record| {
            if record.observations.len() < MAX_OBSERVATIONS {
                record.observations.push((self.now(), what));
            }
        });
    }

    /// Records that the host has been overloaded since `from`.
    pub fn note_overload(&self, from: Duration) {
        self.with(|record| record.overloads.push(Period { from, to: self.now() }));
    }

    /// Records the result of a diagnosis.
    pub fn note_problems(&self, problems: Vec<Problem>) {
        let now = self.now();
        self.with(|record| record.add_problems(now, problems));
    }

    /// Returns one line with each series' numbers of successful and total attempts.
    /// Only attempts that ended after `since` are counted.
    pub fn summary(&self, since: Duration) -> String {
        let part = |series: &Series| {
            let recent = series
                .samples
                .iter()
                .rev()
                .take_while(|sample| sample.period.to > since);
            let (good, all) = recent.fold((0, 0), |(good, all), sample| {
                (good + usize::from(sample.error.is_none()), all + 1)
            });
            let unsure = series.inconclusive.iter().rev();
            match unsure.take_while(|sample| sample.period.to > since).count() {
                0 => format!("{} {good}/{all}", series.name),
                unsure => format!("{} {good}/{all} ({unsure} couldn't tell)", series.name),
            }
        };
        self.with(|record| record.series.iter().map(part).collect::<Vec<_>>().join(", "))
    }

    /// Names a probe or check that has had an outage of more than `limit`.
    pub fn unavailable(&self, limit: Duration) -> Option<String> {
        let is_down = |series: &&Series| {
            series
                .outages(self.now())
                .iter()
                .any(|outage| outage.length() > limit)
        };
        self.with(|record| {
            Some(
                record
                    .series_from(Source::Application)
                    .find(is_down)?
                    .name
                    .clone(),
            )
        })
    }

    pub fn record(&self) -> Record {
        Record {
            end: self.now(),
            ..self.with(|record| record.clone())
        }
    }

    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut Record) -> T) -> T {
        // Ignore poisoning: the faults must still be ended after a panic.
        access(&mut self.record.lock())
    }
}

impl Record {
    /// Returns a plan that repeats the faults that had an effect, and the number of each.
    /// `broken` names the application's broken promises. If there are any, victims are named by the roles of pods.
    pub fn replay(&self, broken: &[&str]) -> (Plan, Vec<usize>) {
        let mut steps = Vec::new();
        let mut numbers = Vec::new();
        let is_suspect = |series: &str| broken.iter().any(|promise| promise.starts_with(series));
        let suspects = self.backends.iter().filter(|(series, _)| is_suspect(series));
        let suspects: Vec<_> = suspects.map(|(_, pods)| pods).collect();
        for (incident, (step, chosen)) in self.incidents.iter().zip(&self.steps) {
            if incident.without_effect.is_none() {
                let node = incident.victims.iter().flatten().next().map(String::as_str);
                let role = by_role(
                    step,
                    chosen.as_deref(),
                    node,
                    incident.at,
                    &self.roster,
                    &suspects,
                );
                let step = role
                    .filter(|_| !broken.is_empty())
                    .unwrap_or_else(|| step.clone());
                steps.push(step.following(numbers.last() == Some(&(incident.number - 1))));
                numbers.push(incident.number);
            }
        }
        (Plan::from_steps(steps, self.tail), numbers)
    }

    pub(crate) fn series_from(&self, source: Source) -> impl Iterator<Item = &Series> {
        self.series.iter().filter(move |series| series.source == source)
    }

    pub(crate) fn add_problems(&mut self, now: Duration, problems: Vec<Problem>) {
        let previous = self.diagnosed.replace(now);
        for problem in problems {
            let continues = |known: &&mut Problem| {
                Some(known.period.to) == previous
                    && known.rule == problem.rule
                    && known.about == problem.about
            };
            if let Some(known) = self.problems.iter_mut().find(continues) {
                known.period.to = now;
            } else if self.problems.len() < MAX_PROBLEMS {
                let period = Period { from: now, to: now };
                self.problems.push(Problem { period, ..problem });
            }
        }
    }
}

impl Incident {
    pub fn is_active(&self, at: Duration) -> bool {
        self.at <= at && self.until.is_none_or(|until| at < until)
    }

    /// Whether the pods get their notice, so that an application can avoid every failure.
    pub(crate) fn is_orderly(&self) -> bool {
        match self.fault {
            Fault::Drain | Fault::Rollout => true,
            Fault::Restart => self.machines.is_empty(),
            _ => false,
        }
    }

    /// Describes the fault and its target, such as `kill of blue-server-1 (leader:store)`.
    pub(crate) fn title(&self) -> String {
        let groups: Vec<String> = self.victims.iter().map(|group| group.join(", ")).collect();
        let name = self.fault.name(self.pattern);
        if groups.is_empty() {
            return format!("{name} of {}", self.target);
        }
        format!("{name} of {} ({})", groups.join(" | "), self.target)
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fault {}, {} at {}", self.number, self.title(), clock(self.at))?;
        match self.until {
            Some(until) => write!(f, " for {}", shown(until.saturating_sub(self.at))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
impl Incident {
    pub(crate) fn kill(
        layout: &crate::Layout,
        number: usize,
        machine: usize,
        seconds: std::ops::Range<u64>,
    ) -> Self {
        Self {
            number,
            fault: Fault::Kill,
            pattern: None,
            target: "server".to_owned(),
            victims: vec![vec![layout.name(machine).to_owned()]],
            machines: vec![machine],
            without_effect: None,
            duties: Vec::new(),
            effects: [Effect::Kill(machine)].into(),
            alone: true,
            at: Duration::from_secs(seconds.start),
            until: Some(Duration::from_secs(seconds.end)),
            recovered: Some(Duration::from_secs(seconds.end + 1)),
            settled: None,
        }
    }
}
