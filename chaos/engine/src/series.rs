//! The time series of one observer (a writer, probe or check), and the outages in it.

use crate::time::Period;
use serde::Serialize;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// Writes through the API. They must succeed while the store has a quorum.
    Writes,
    /// Probes and checks of the user's application. They must always succeed.
    Application,
    /// Runs of a user's command that may never fail.
    Invariant,
    /// Comparisons of the workloads' readiness with that before the run. They must succeed after each fault.
    Workloads,
}

/// The result of one write, probe or check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    pub period: Period,
    pub error: Option<String>,
    /// The machine to which a probe has sent this request, if it takes the nodes in turn.
    pub entrance: Option<usize>,
}

#[derive(Debug, Clone)]
pub struct Series {
    pub name: String,
    pub source: Source,
    /// The attempts, ordered by their end time.
    pub samples: Vec<Sample>,
    /// The attempts that couldn't tell, each with the reason as its error. They are not among `samples`.
    pub inconclusive: Vec<Sample>,
}

/// Writes are attempted several times a second, so a gap of this length is an outage even if no
/// attempt failed.
const OUTAGE_THRESHOLD: Duration = Duration::from_secs(1);

/// The minimum length of the window, from the start of an outage, in which an active fault counts
/// as its cause.
pub(crate) const MIN_CAUSE_WINDOW: Duration = Duration::from_secs(1);

impl Series {
    /// The periods in which the service was down, in a run that ended at `end`.
    pub(crate) fn outages(&self, end: Duration) -> Vec<Period> {
        match self.source {
            Source::Writes => {
                let mut gaps = self.gaps(end);
                gaps.retain(|gap| gap.length() >= OUTAGE_THRESHOLD);
                gaps
            }
            Source::Application | Source::Invariant | Source::Workloads => self.failures(end),
        }
    }

    /// Returns the periods between consecutive successful attempts.
    pub(crate) fn gaps(&self, end: Duration) -> Vec<Period> {
        let successes = self.successes().map(|sample| sample.period.to);
        gaps(
            successes,
            Period {
                from: Duration::ZERO,
                to: end,
            },
        )
    }

    /// Returns the periods from the first of consecutive failed attempts until the next success.
    fn failures(&self, end: Duration) -> Vec<Period> {
        let mut samples: Vec<&Sample> = self.samples.iter().collect();
        samples.sort_by_key(|sample| sample.period.from);
        let mut outages = Vec::<Period>::new();
        let mut next_answer = end;
        let mut goes_on = false;
        for sample in samples.into_iter().rev() {
            match (&sample.error, outages.last_mut()) {
                (None, _) => next_answer = next_answer.min(sample.period.to),
                (Some(_), Some(outage)) if goes_on => outage.from = sample.period.from,
                (Some(_), _) => outages.push(Period {
                    from: sample.period.from,
                    to: next_answer,
                }),
            }
            goes_on = sample.error.is_some();
        }
        outages.reverse();
        outages
    }

    /// Returns the period in which to look for the fault that caused `outage`. The period covers the whole
    /// first failed attempt, because a slow attempt may have started before the fault did.
    pub(crate) fn onset(&self, outage: Period) -> Period {
        let is_first = |sample: &&Sample| sample.error.is_some() && sample.period.from == outage.from;
        let failed_at = self.samples.iter().find(is_first).map(|sample| sample.period.to);
        Period {
            from: outage.from,
            to: failed_at.unwrap_or_default().max(outage.from + MIN_CAUSE_WINDOW),
        }
    }

    pub(crate) fn successes(&self) -> impl Iterator<Item = &Sample> {
        self.samples.iter().filter(|sample| sample.error.is_none())
    }

    pub(crate) fn failed(&self) -> impl DoubleEndedIterator<Item = &Sample> {
        self.samples.iter().filter(|sample| sample.error.is_some())
    }

    /// Whether a conclusive attempt has begun at this time or later.
    pub(crate) fn has_told_since(&self, since: Duration) -> bool {
        self.samples.last().is_some_and(|last| last.period.from >= since)
    }

    /// Whether any attempt has begun at this time or later, and has ended.
    pub(crate) fn has_run_since(&self, since: Duration) -> bool {
        self.has_told_since(since)
            || self
                .inconclusive
                .last()
                .is_some_and(|last| last.period.from >= since)
    }

    /// The first error of an attempt that overlaps the period.
    pub(crate) fn error_in(&self, period: Period) -> Option<&str> {
        let mut inside = self
            .samples
            .iter()
            .filter(|sample| sample.period.to >= period.from && sample.period.from <= period.to);
        inside.find_map(|sample| sample.error.as_deref())
    }
}

/// Splits `whole` into periods at the given moments.
pub(crate) fn gaps(moments: impl Iterator<Item = Duration>, whole: Period) -> Vec<Period> {
    let inside = moments.filter(|moment| (whole.from..=whole.to).contains(moment));
    let mut moments: Vec<Duration> = inside.chain([whole.from, whole.to]).collect();
    moments.sort_unstable();
    moments.dedup();
    let gap = |pair: &[Duration]| Period {
        from: pair[0],
        to: pair[1],
    };
    moments.windows(2).map(gap).collect()
}

#[cfg(test)]
impl Series {
    /// Builds a series with one 10 ms attempt per second: `.` succeeds, `x` fails.
    pub(crate) fn sketch(source: Source, attempts: &str) -> Self {
        let sample = |(second, outcome)| Sample {
            period: Period {
                from: Duration::from_secs(second),
                to: Duration::from_millis(second * 1000 + 10),
            },
            error: (outcome == 'x').then(|| "connection refused".to_owned()),
            entrance: None,
        };
        Self {
            name: "web".to_owned(),
            source,
            samples: (0..).zip(attempts.chars()).map(sample).collect(),
            inconclusive: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Series, Source};
    use std::time::Duration;

    fn outages(series: &Series) -> Vec<(u128, u128)> {
        let outages = series.outages(Duration::from_secs(10)).into_iter();
        outages
            .map(|outage| (outage.from.as_millis(), outage.to.as_millis()))
            .collect()
    }

    #[test]
    fn an_outage_lasts_from_the_first_failure_to_the_next_answer_or_the_end() {
        let mut series = Series::sketch(Source::Application, ".xx.x...xx");
        assert_eq!(outages(&series), [(1000, 3010), (4000, 5010), (8000, 10_000)]);
        // Attempts that time out end after later ones.
        series.samples.reverse();
        assert_eq!(outages(&series).len(), 3);
    }

    #[test]
    fn a_write_that_hangs_is_an_outage_although_nothing_fails() {
        let mut series = Series::sketch(Source::Writes, ".");
        series.samples[0].period.to = Duration::from_millis(9500);
        assert_eq!(outages(&series), [(0, 9500)]);
    }
}
