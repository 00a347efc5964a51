//! An overloaded host makes attempts time out, whatever the cluster and the application do. So a promise that is
//! broken only by outages that lie mostly in overloads is unchecked. Invariants and lost writes don't depend on time.

use super::promises::{Outcome, Promise};
use crate::journal::Record;
use crate::series::{Sample, Source};
use crate::time::{Period, shown};
use std::time::Duration;

const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);
/// The shortest timeout of an attempt.
const SLOW: Duration = Duration::from_secs(1);

/// Returns the promises that `judge` gives, without the violations that an overload can explain.
pub(super) fn excuse(record: &Record, judge: impl Fn(&Record) -> Vec<Promise>) -> Vec<Promise> {
    let mut promises = judge(record);
    if record.overloads.is_empty() {
        return promises;
    }
    let at_best = judge(&at_best(record));
    for (promise, at_best) in promises.iter_mut().zip(at_best) {
        if promise.outcome == Outcome::Broken && at_best.outcome != Outcome::Broken {
            promise.outcome = Outcome::Unchecked;
            promise.detail = format!("the host was overloaded when it failed; {}", promise.detail);
            promise.violations.clear();
        }
    }
    promises
}

pub(super) fn remark(record: &Record) -> Option<String> {
    let total: Duration = record.overloads.iter().map(|period| period.length()).sum();
    (!total.is_zero()).then(|| {
        format!(
            "The host was overloaded for {}. Run fewer clusters or programs on it.",
            shown(total)
        )
    })
}

/// Returns the record as it would be without the outages from timeouts that lie mostly in overloads.
fn at_best(record: &Record) -> Record {
    let is_explained = |outage: &Period| {
        let parts = record
            .overloads
            .iter()
            .filter_map(|overload| overload.within(*outage));
        parts.map(Period::length).sum::<Duration>() * 2 > outage.length()
    };
    let mut best = record.clone();
    let series = best.series.iter_mut();
    for series in series.filter(|series| matches!(series.source, Source::Writes | Source::Application)) {
        for outage in series.outages(record.end).into_iter().filter(is_explained) {
            let is_inside = |sample: &Sample| (outage.from..=outage.to).contains(&sample.period.from);
            // An overload doesn't make attempts fail quickly.
            let is_slow = |sample: &Sample| is_inside(sample) && sample.period.length() >= SLOW;
            if series.source == Source::Application && !series.failed().any(is_slow) {
                continue;
            }
            series
                .samples
                .retain(|sample| sample.error.is_none() || !is_inside(sample));
            let moments = (0..).map(|count| outage.from + ATTEMPT_INTERVAL * count);
            let success = |at| Sample {
                period: Period { from: at, to: at },
                error: None,
                entrance: None,
            };
            series
                .samples
                .extend(moments.take_while(|at| *at <= outage.to).map(success));
        }
        series.samples.sort_by_key(|sample| sample.period.to);
    }
    best
}
