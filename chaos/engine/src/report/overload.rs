//! An overloaded host makes attempts time out, whatever the cluster and the application do. So a promise that is
//! broken only by what happened during an overload is unchecked. Invariants and lost writes don't depend on time.

use super::promises::{Outcome, Promise};
use crate::journal::Record;
use crate::series::{Sample, Source};
use crate::time::{Period, shown};
use std::time::Duration;

const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);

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

/// Returns the record as it would be if every attempt during an overload had succeeded at once.
fn at_best(record: &Record) -> Record {
    let mut best = record.clone();
    let series = best.series.iter_mut();
    for series in series.filter(|series| matches!(series.source, Source::Writes | Source::Application)) {
        for overload in &record.overloads {
            series
                .samples
                .retain(|sample| sample.error.is_none() || sample.period.within(*overload).is_none());
            let moments = (0..).map(|count| overload.from + ATTEMPT_INTERVAL * count);
            let success = |at| Sample {
                period: Period { from: at, to: at },
                error: None,
                entrance: None,
            };
            series
                .samples
                .extend(moments.take_while(|at| *at <= overload.to).map(success));
        }
        series.samples.sort_by_key(|sample| sample.period.to);
    }
    best
}
