//! The guarantees ("promises") that a run checks, and the attribution of violations to faults.

use super::{Durability, Rules, Setting, application, losses};
use crate::journal::{Finding, Incident, Judgement, Record};
use crate::layout::Layout;
use crate::quorum;
use crate::series::{MIN_CAUSE_WINDOW, Series, Source};
use crate::time::{Period, clock, shown};
use serde::Serialize;
use std::time::Duration;

#[derive(Debug, Serialize)]
pub struct Promise {
    pub name: String,
    /// Only the test of an application has promises about several subjects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<Subject>,
    pub outcome: Outcome,
    /// The measurement that was evaluated, or the reason why this guarantee wasn't checked.
    pub detail: String,
    pub violations: Vec<Violation>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Kept,
    Broken,
    Unchecked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    Application,
    Cluster,
    /// The test itself.
    Run,
}

impl Subject {
    pub(super) const ALL: [Self; 3] = [Self::Application, Self::Cluster, Self::Run];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Application => "application",
            Self::Cluster => "cluster",
            Self::Run => "run",
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Violation {
    /// Says what happened, and names the faults.
    pub message: String,
    /// The numbers of the faults that the violation is attributed to.
    pub faults: Vec<usize>,
    /// What may explain the violation.
    pub evidence: Vec<String>,
}

pub fn evaluate(
    setting: &Setting,
    layout: &Layout,
    record: &Record,
    durability: &Durability,
    cut_short: Option<&str>,
) -> Vec<Promise> {
    let rules = &setting.rules;
    let mut cluster_promises = vec![writes_are_kept(record, durability)];
    let mut application_promises = Vec::new();
    for series in &record.series {
        match series.source {
            Source::Writes => cluster_promises.push(is_available(rules, layout, record, series)),
            Source::Application => {
                application_promises.extend([
                    is_available(rules, layout, record, series),
                    application::mostly_succeeds(rules, record, series),
                    application::recovers(rules, record, series),
                ]);
                if rules.min_success.is_none() {
                    application_promises.extend(losses::none_in_orderly_faults(rules, record, series));
                    application_promises.extend(losses::end_after_detection(
                        rules,
                        setting.timings,
                        layout,
                        record,
                        series,
                    ));
                }
            }
            Source::Invariant => application_promises.push(application::never_fails(record, series)),
            Source::Workloads => application_promises.push(application::is_as_ready(record, series)),
        }
    }
    cluster_promises.extend(record.findings.iter().map(from_finding));
    cluster_promises.push(recovers(rules, record));
    let about = |subject, promises: Vec<Promise>| {
        promises.into_iter().map(move |promise| Promise {
            subject: Some(subject),
            ..promise
        })
    };
    about(Subject::Cluster, cluster_promises)
        .chain(about(Subject::Application, application_promises))
        .chain(about(Subject::Run, vec![is_complete(record, cut_short)]))
        .collect()
}

fn from_finding(Finding { promise, result }: &Finding) -> Promise {
    match result {
        Judgement::Kept(detail) => Promise::checked(promise, detail.clone(), Vec::new()),
        Judgement::Unchecked(reason) => Promise::unchecked(promise, reason),
        Judgement::Broken(what) => {
            let violation = Violation {
                message: what.clone(),
                faults: Vec::new(),
                evidence: Vec::new(),
            };
            Promise::checked(promise, "an invariant doesn't hold".to_owned(), vec![violation])
        }
    }
}

impl Promise {
    pub(crate) fn checked(name: &str, detail: String, violations: Vec<Violation>) -> Self {
        Self {
            name: name.to_owned(),
            subject: None,
            outcome: if violations.is_empty() {
                Outcome::Kept
            } else {
                Outcome::Broken
            },
            detail,
            violations,
        }
    }

    pub(crate) fn unchecked(name: &str, reason: &str) -> Self {
        Self {
            outcome: Outcome::Unchecked,
            ..Self::checked(name, reason.to_owned(), Vec::new())
        }
    }
}

impl Violation {
    pub(crate) fn new(what: &str, relation: &str, faults: &[&Incident]) -> Self {
        let mut faults = faults.to_vec();
        // A fault without an effect isn't blamed beside another.
        if faults.iter().any(|fault| fault.without_effect.is_none()) {
            faults.retain(|fault| fault.without_effect.is_none());
        }
        let names: Vec<String> = faults.iter().map(ToString::to_string).collect();
        Self {
            message: match &names[..] {
                [] => format!("{what}, before any fault"),
                names => format!("{what}, {relation} {}", names.join(" and ")),
            },
            faults: faults.iter().map(|fault| fault.number).collect(),
            evidence: Vec::new(),
        }
    }

    /// The message, and below it the evidence.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        let evidence = self.evidence.iter().map(|line| format!("  {line}"));
        std::iter::once(self.message.clone()).chain(evidence)
    }

    pub(crate) fn at(what: &str, onset: Period, incidents: &[Incident]) -> Self {
        let (relation, faults) = causes(onset, incidents);
        Self::new(what, relation, &faults)
    }
}

/// Returns the faults that were active during `onset`, with the words "caused by" for use in a
/// message. If none was active, returns the fault that ended last, with the word "after". One
/// without effect is blamed only if there is no other.
pub fn causes(onset: Period, incidents: &[Incident]) -> (&'static str, Vec<&Incident>) {
    let all = || incidents.iter().filter(|incident| incident.at <= onset.to);
    let has_any_effect = all().any(|incident| incident.without_effect.is_none());
    let begun = || all().filter(|incident| incident.without_effect.is_none() || !has_any_effect);
    let is_active = |incident: &&Incident| incident.until.is_none_or(|until| onset.from < until);
    match begun().filter(is_active).collect::<Vec<_>>() {
        active if active.is_empty() => (
            "after",
            begun()
                .max_by_key(|incident| incident.until)
                .into_iter()
                .collect::<Vec<_>>(),
        ),
        active => ("caused by", active),
    }
}

fn writes_are_kept(record: &Record, durability: &Durability) -> Promise {
    const NAME: &str = "no acknowledged write is lost";
    let (acknowledged, lost) = match durability {
        Durability::Unchecked(reason) => return Promise::unchecked(NAME, reason),
        Durability::Checked { acknowledged: 0, .. } => {
            return Promise::unchecked(NAME, "no write was acknowledged");
        }
        Durability::Checked { acknowledged, lost } => (acknowledged, lost),
    };
    let violation = lost
        .iter()
        .min_by_key(|write| write.acknowledged_at)
        .map(|first| {
            let at = first.acknowledged_at;
            let what = format!("{} was acknowledged at {} and is lost", first.name, clock(at));
            let next = record
                .incidents
                .iter()
                .find(|incident| incident.until.is_none_or(|until| at < until));
            match next {
                Some(next) => Violation::new(&what, "in or after", &[next]),
                None => Violation::at(
                    &what,
                    Period {
                        from: at,
                        to: at + MIN_CAUSE_WINDOW,
                    },
                    &record.incidents,
                ),
            }
        });
    let detail = format!(
        "{} of {acknowledged} writes to Trireme's own store are lost",
        lost.len()
    );
    Promise::checked(NAME, detail, violation.into_iter().collect())
}

fn is_available(rules: &Rules, layout: &Layout, record: &Record, series: &Series) -> Promise {
    let (name, limit, outages) = match series.source {
        Source::Writes => {
            let whole = Period {
                from: Duration::ZERO,
                to: record.end,
            };
            let stalls = quorum::stalls(layout, &record.incidents, &series.gaps(record.end), whole);
            let name = format!("{} go on while a majority is connected", series.name);
            (name, rules.max_stall, stalls)
        }
        Source::Application | Source::Invariant | Source::Workloads => {
            let name = format!("{} stays available", series.name);
            (name, rules.max_outage, series.outages(record.end))
        }
    };
    let violation = |outage: &Period| {
        let error = series.error_in(*outage).map(|error| format!(" ({error})"));
        let length = shown(outage.length());
        let from = clock(outage.from);
        let what = format!("no success for {length} from {from}{}", error.unwrap_or_default());
        Violation {
            evidence: application::evidence(record, series, *outage),
            ..Violation::at(&what, series.onset(*outage), &record.incidents)
        }
    };
    let too_long = outages.iter().filter(|outage| outage.length() > limit);
    let violations: Vec<Violation> = too_long.map(violation).collect();
    if series.samples.is_empty() && violations.is_empty() {
        return Promise::unchecked(&name, "no attempt has ended");
    }
    let longest = outages.iter().map(|outage| outage.length()).max();
    let detail = format!(
        "longest outage {}, limit {}",
        shown(longest.unwrap_or_default()),
        shown(limit)
    );
    Promise::checked(&name, detail, violations)
}

fn recovers(rules: &Rules, record: &Record) -> Promise {
    const NAME: &str = "the cluster recovers from every fault";
    let open: Vec<&Incident> = record
        .incidents
        .iter()
        .filter(|incident| incident.recovered.is_none())
        .collect();
    let limit = shown(rules.max_recovery);
    if let Some(trouble) = &record.unrecovered {
        let violation = Violation::new(trouble, "after", &open);
        return Promise::checked(NAME, format!("not within {limit}"), vec![violation]);
    }
    if let Some(incident) = open.first() {
        return Promise::unchecked(NAME, &format!("the run ended during fault {}", incident.number));
    }
    // Overlapping faults share one recovery time, which starts when the last of them ends.
    let took = |incident: &Incident| {
        let together = record
            .incidents
            .iter()
            .filter(|other| other.recovered == incident.recovered);
        Some(
            incident
                .recovered?
                .saturating_sub(together.filter_map(|other| other.until).max()?),
        )
    };
    let longest = record.incidents.iter().filter_map(took).max().unwrap_or_default();
    Promise::checked(
        NAME,
        format!("longest recovery {}, limit {limit}", shown(longest)),
        Vec::new(),
    )
}

/// A fault that had no effect isn't counted. A seed may draw such a fault, but each fault of a
/// scenario must count.
fn is_complete(record: &Record, cut_short: Option<&str>) -> Promise {
    const NAME: &str = "every planned fault is injected";
    if let Some(reason) = cut_short {
        return Promise::unchecked(NAME, reason);
    }
    let skipped = record.skipped.iter();
    let mut idle: Vec<_> = skipped
        .map(|(number, reason)| format!("fault {number} was left out: {reason}"))
        .collect();
    let mut counted = 0;
    for incident in &record.incidents {
        match &incident.without_effect {
            Some(reason) => idle.push(format!("fault {} had no effect: {reason}", incident.number)),
            None => counted += 1,
        }
    }
    match idle.first() {
        None => Promise::checked(NAME, format!("{counted} in all"), Vec::new()),
        // Most of a seed's faults must count too, or a wrong target would pass.
        Some(first) if !record.is_drawn || counted < idle.len() => Promise::unchecked(NAME, first),
        Some(_) => Promise::checked(
            NAME,
            format!(
                "{counted} had an effect, which is enough for a seed; {}",
                idle.join("; ")
            ),
            Vec::new(),
        ),
    }
}
