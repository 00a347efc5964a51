//! The promises about the user's application, and the evidence for why it broke one.

use super::Rules;
use super::promises::{Promise, Violation};
use crate::journal::{Incident, Record};
use crate::series::{Sample, Series};
use crate::time::{Period, clock, shown};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Without `--min-success`, this share must succeed.
/// An application with two replicas has half while one is dead.
const DEFAULT_PERCENT: f64 = 40.0;
/// The default isn't applied to fewer attempts, whose share is a matter of luck.
const MIN_ATTEMPTS: usize = 12;
/// What the cluster noticed this long before a failure or after it may explain it.
const CAUSE_WINDOW: Duration = Duration::from_secs(3);
const MAX_ERRORS: usize = 3;
const MAX_OBSERVATIONS: usize = 8;
const MAX_PROBLEMS: usize = 4;

/// The attempts of a probe or check during one fault.
pub(super) struct Share {
    period: Period,
    successes: usize,
    attempts: usize,
    /// The time from the first failed attempt to the last one.
    trouble: Duration,
}

impl Share {
    /// Counts from the start of the fault to its end, or to the last failure before the recovery.
    pub(super) fn new(series: &Series, incident: &Incident, record: &Record, spares_outage: bool) -> Self {
        let settled = incident.settled.unwrap_or(record.end);
        let failures = series.failed().map(|sample| sample.period.from);
        let last_failure = failures.filter(|from| *from < settled).max();
        let period = Period {
            from: incident.at,
            to: incident
                .until
                .unwrap_or(record.end)
                .max(last_failure.unwrap_or_default()),
        };
        let outages = series.outages(record.end).into_iter();
        let outages = outages.filter(|outage| spares_outage && outage.within(period).is_some());
        let spared = outages.max_by_key(|outage| outage.length()).unwrap_or_default();
        // A load balancer would skip a node that is down or cut off.
        let faults = record
            .incidents
            .iter()
            .filter(|other| other.settled == incident.settled && !other.fault.is_mild());
        let skipped: Vec<_> = faults.flat_map(|fault| fault.machines.iter().copied()).collect();
        let counts = |sample: &&Sample| {
            let is_spared = sample.error.is_some() && (spared.from..spared.to).contains(&sample.period.from);
            let is_skipped = sample.entrance.is_some_and(|node| skipped.contains(&node));
            (period.from..=period.to).contains(&sample.period.from) && !is_spared && !is_skipped
        };
        let failures = series.failed().map(|sample| sample.period.from);
        let first_failure = failures.filter(|from| *from >= period.from).min();
        Self {
            trouble: last_failure
                .zip(first_failure)
                .map(|(last, first)| last.saturating_sub(first))
                .unwrap_or_default(),
            period,
            successes: series.successes().filter(counts).count(),
            attempts: series.samples.iter().filter(counts).count(),
        }
    }

    /// The share of successes, rounded down to a tenth of a percent.
    pub(super) fn percent(&self) -> Option<f64> {
        Some((self.successes * 1000).checked_div(self.attempts)? as f64 / 10.0)
    }
}

pub(super) fn mostly_succeeds(rules: &Rules, record: &Record, series: &Series) -> Promise {
    let limit = rules.min_success.unwrap_or(DEFAULT_PERCENT);
    let is_default = rules.min_success.is_none();
    let mut lowest = 100.0_f64;
    let mut violations = Vec::new();
    for incident in &record.incidents {
        let share = Share::new(series, incident, record, is_default);
        let Some(percent) = share
            .percent()
            .filter(|_| !is_default || share.attempts >= MIN_ATTEMPTS)
        else {
            continue;
        };
        // Some successes within an allowed outage don't make it worse.
        if is_default && rules.expects_outage && share.trouble <= rules.max_outage {
            continue;
        }
        lowest = lowest.min(percent);
        if (share.successes as f64) * 100.0 < limit * share.attempts as f64 {
            let what = format!(
                "only {} of {} attempts succeeded ({percent}%)",
                share.successes, share.attempts
            );
            violations.push(Violation {
                evidence: evidence(record, series, share.period),
                ..Violation::new(&what, "during", &[incident])
            });
        }
    }
    let failed = series.failed().count();
    let all = series.samples.len();
    let spared = if is_default {
        " outside of the longest outage"
    } else {
        ""
    };
    Promise::checked(
        &format!("{} succeeds often enough", series.name),
        format!("lowest share {lowest}%{spared}, limit {limit}%; {failed} of {all} attempts failed in all"),
        violations,
    )
}

pub(super) fn recovers(rules: &Rules, record: &Record, series: &Series) -> Promise {
    let mut violations = Vec::new();
    for (index, incident) in record.incidents.iter().enumerate() {
        let next = record.incidents.get(index + 1);
        if next.is_some_and(|next| next.settled == incident.settled) {
            continue;
        }
        let overdue = incident.until.filter(|_| record.stays_broken);
        let (from, situation) = match (incident.settled, overdue) {
            (Some(settled), _) => (settled, "after the recovery".to_owned()),
            (None, Some(until)) => (
                until,
                format!("without recovering within {}", shown(rules.max_recovery)),
            ),
            (None, None) => continue,
        };
        let period = Period {
            from,
            to: next.map_or(record.end, |next| next.at),
        };
        let is_inside = |sample: &&Sample| sample.period.from >= period.from && sample.period.to <= period.to;
        let failed: Vec<_> = series.failed().filter(is_inside).collect();
        let (Some(first), Some(last)) = (failed.first(), failed.last()) else {
            continue;
        };
        // Another probe may be the one that hasn't recovered.
        if incident.settled.is_none() && last.period.to <= from + rules.max_recovery {
            continue;
        }
        // A health check with a tight deadline fails once in a while without any fault.
        if incident.settled.is_some() && failed.len() == 1 {
            continue;
        }
        let attempts = series.samples.iter().filter(is_inside).count();
        let what = format!(
            "{} of {attempts} attempts failed {situation}, from {}",
            failed.len(),
            clock(first.period.from)
        );
        let together: Vec<_> = record
            .incidents
            .iter()
            .filter(|other| other.settled == incident.settled)
            .collect();
        violations.push(Violation {
            evidence: evidence(
                record,
                series,
                Period {
                    from: first.period.from,
                    to: last.period.to,
                },
            ),
            ..Violation::new(&what, "after", &together)
        });
    }
    let name = format!("{} recovers from every fault", series.name);
    let is_open = !record.stays_broken && record.incidents.last().is_some_and(|last| last.settled.is_none());
    let detail = match violations.is_empty() {
        true if is_open => return Promise::unchecked(&name, "the run ended before the recovery"),
        true => "at most one attempt fails afterwards",
        false => "attempts fail afterwards",
    };
    Promise::checked(&name, detail.to_owned(), violations)
}

pub(super) fn never_fails(record: &Record, series: &Series) -> Promise {
    let name = format!("{} never fails", series.name);
    if let Some(reason) = why_inconclusive(record, series).filter(|_| series.failed().next().is_none()) {
        return Promise::unchecked(&name, &reason);
    }
    let violation = series.failed().next().map(|first| {
        let what = format!(
            "it failed at {} ({})",
            clock(first.period.to),
            first.error.as_deref().unwrap_or_default()
        );
        let begun = record.incidents.iter().map(|incident| incident.at);
        let from = begun
            .filter(|at| *at <= first.period.to)
            .max()
            .unwrap_or(first.period.from);
        Violation {
            evidence: circumstances(record, Period { from, ..first.period }),
            ..Violation::at(&what, first.period, &record.incidents)
        }
    });
    let detail = format!(
        "{} of {} runs failed, and {} more couldn't tell",
        series.failed().count(),
        series.samples.len(),
        series.inconclusive.len()
    );
    Promise::checked(&name, detail, violation.into_iter().collect())
}

pub(super) fn is_as_ready(record: &Record, series: &Series) -> Promise {
    let name = format!("{} are as ready as before", series.name);
    let Some(last) = series.failed().next_back().filter(|_| record.stays_unready) else {
        return match why_inconclusive(record, series) {
            Some(reason) => Promise::unchecked(&name, &reason),
            None => Promise::checked(&name, "after each fault, and at the end".to_owned(), Vec::new()),
        };
    };
    let settled = record.incidents.last().and_then(|incident| incident.settled);
    let faults: Vec<_> = record
        .incidents
        .iter()
        .filter(|incident| incident.settled == settled)
        .collect();
    let from = faults.first().map_or(Duration::ZERO, |first| first.at);
    let violation = Violation {
        evidence: circumstances(record, Period { from, ..last.period }),
        ..Violation::new(last.error.as_deref().unwrap_or_default(), "after", &faults)
    };
    let healed = faults
        .iter()
        .filter_map(|fault| fault.until)
        .max()
        .unwrap_or(from);
    let waited = shown(last.period.to.saturating_sub(healed));
    Promise::checked(
        &name,
        format!("not within {waited}; see --max-recovery"),
        vec![violation],
    )
}

/// Names the pods whose containers were restarted although the fault before had hit neither them nor their nodes.
/// That breaks no promise, because a program may exit on purpose when it loses a connection.
pub(super) fn bystanders(record: &Record) -> Option<String> {
    let mut restarts = BTreeMap::<_, BTreeSet<String>>::new();
    for life in record.roster.lives().filter(|life| !life.pod.is_of_system()) {
        for pair in life
            .states
            .windows(2)
            .filter(|pair| pair[0].1.restarts < pair[1].1.restarts)
        {
            let (at, state) = &pair[1];
            let Some(last) = record.incidents.iter().rfind(|fault| fault.at <= *at) else {
                continue;
            };
            let together = record
                .incidents
                .iter()
                .filter(|fault| fault.settled == last.settled);
            let mut victims = together.flat_map(|fault| fault.victims.concat());
            if !victims.any(|victim| victim == state.node || victim == life.pod.full_name()) {
                restarts
                    .entry(last.number)
                    .or_default()
                    .insert(life.pod.full_name());
            }
        }
    }
    let describe = |(number, pods): (usize, BTreeSet<String>)| {
        let named: Vec<_> = pods.into_iter().take(MAX_OBSERVATIONS).collect();
        format!("{} after fault {number}", named.join(", "))
    };
    let described: Vec<_> = restarts.into_iter().take(MAX_PROBLEMS).map(describe).collect();
    (!described.is_empty()).then(|| {
        format!(
            "Containers were restarted that the fault hadn't hit: {}. Look for a liveness probe that checks a dependency.",
            described.join("; ")
        )
    })
}

/// Says why no conclusive attempt has begun after the tail, if that is so.
fn why_inconclusive(record: &Record, series: &Series) -> Option<String> {
    let Some(end) = record.watched_until else {
        return Some("the run ended before its last check".to_owned());
    };
    let has_succeeded = series.successes().any(|sample| sample.period.from >= end);
    let last = series.inconclusive.last().and_then(|last| last.error.as_deref());
    (!has_succeeded).then(|| {
        format!(
            "it couldn't tell at the end ({})",
            last.unwrap_or("no attempt has ended")
        )
    })
}

/// Returns the most frequent errors of a period, and what happened in the cluster meanwhile.
pub(super) fn evidence(record: &Record, series: &Series, period: Period) -> Vec<String> {
    let mut errors = BTreeMap::<&str, usize>::new();
    for sample in series
        .failed()
        .filter(|sample| (period.from..=period.to).contains(&sample.period.from))
    {
        *errors
            .entry(sample.error.as_deref().unwrap_or_default())
            .or_default() += 1;
    }
    let mut errors: Vec<_> = errors.into_iter().collect();
    errors.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let errors = errors
        .iter()
        .take(MAX_ERRORS)
        .map(|(error, count)| format!("{count} times: {error}"));
    // The cause may lie well before the first error.
    let is_open =
        |fault: &&Incident| fault.at <= period.from && fault.settled.is_none_or(|at| period.from < at);
    let from = record
        .incidents
        .iter()
        .rfind(is_open)
        .map_or(period.from, |fault| fault.at);
    errors
        .chain(circumstances(record, Period { from, ..period }))
        .collect()
}

fn circumstances(record: &Record, period: Period) -> Vec<String> {
    let from = period.from.saturating_sub(CAUSE_WINDOW);
    let to = period.to + CAUSE_WINDOW;
    let observed = record
        .observations
        .iter()
        .filter(|(at, _)| (from..=to).contains(at));
    let observed = observed.map(|(at, what)| format!("{} {what}", clock(*at)));
    // The problems of machines follow from the fault itself, and older ones from earlier faults.
    let problems = record
        .problems
        .iter()
        .filter(|problem| (from..=to).contains(&problem.period.from) && problem.about.contains('/'));
    let problems = problems.map(|problem| format!("{}: {}", problem.about, problem.cause));
    observed
        .take(MAX_OBSERVATIONS)
        .chain(problems.take(MAX_PROBLEMS))
        .collect()
}
