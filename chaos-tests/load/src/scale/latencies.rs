//! Percentiles of the whole churn, and of its worst minute.

use crate::statistics::percentile;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, PartialEq, Eq)]
pub struct Timing {
    /// Since the start of the churn.
    pub began: Duration,
    pub took: Duration,
}

/// Returns the figures of a churn of `duration` by their names, or `None` without timings.
pub fn summary(timings: &[Timing], duration: Duration) -> Option<[(&'static str, Duration); 4]> {
    // What follows the last whole minute belongs to it. The p99 of a few values would only be their maximum.
    let last = (duration.as_secs() / 60).saturating_sub(1);
    let mut minutes = BTreeMap::<u64, Vec<Duration>>::new();
    for timing in timings {
        let minute = (timing.began.as_secs() / 60).min(last);
        minutes.entry(minute).or_default().push(timing.took);
    }
    let worst = minutes
        .values_mut()
        .filter_map(|times| percentile(times, 99))
        .max()?;
    let mut all: Vec<_> = minutes.into_values().flatten().collect();
    Some([
        ("p50", percentile(&mut all, 50)?),
        ("p99", percentile(&mut all, 99)?),
        ("longest", percentile(&mut all, 100)?),
        ("worst_minute_p99", worst),
    ])
}

/// Returns the value of a printed row.
pub fn text(timings: &[Timing]) -> String {
    let mut times: Vec<_> = timings.iter().map(|timing| timing.took).collect();
    let [median, tail, longest] =
        [50, 99, 100].map(|percent| percentile(&mut times, percent).unwrap_or_default().as_millis());
    let count = times.len();
    format!("p50 {median} ms, p99 {tail} ms, longest {longest} ms of {count}")
}

#[cfg(test)]
mod tests {
    use super::{Duration, Timing, summary, text};

    /// Summarises a churn of two minutes, from the second at which each operation began and its milliseconds.
    fn figures(timings: impl IntoIterator<Item = (u64, u64)>) -> Option<[u128; 4]> {
        let timing = |(began, took)| Timing {
            began: Duration::from_secs(began),
            took: Duration::from_millis(took),
        };
        let timings: Vec<_> = timings.into_iter().map(timing).collect();
        Some(summary(&timings, Duration::from_secs(120))?.map(|(_, time)| time.as_millis()))
    }

    #[test]
    fn a_percentile_is_the_nearest_rank() {
        assert_eq!(
            figures((1..=200).rev().map(|took| (0, took))),
            Some([100, 198, 200, 198])
        );
        assert_eq!(figures([]), None);
    }

    #[test]
    fn a_row_has_the_released_format() {
        let timings = [7, 3]
            .map(Duration::from_millis)
            .map(|took| Timing { began: took, took });
        assert_eq!(text(&timings), "p50 3 ms, p99 7 ms, longest 7 ms of 2");
    }

    #[test]
    fn a_bad_minute_shows_although_the_whole_hides_it() {
        let timings = [vec![(0, 1); 100], vec![(60, 1); 98], vec![(61, 50), (121, 70)]];
        assert_eq!(figures(timings.concat()), Some([1, 1, 70, 50]));
    }
}
