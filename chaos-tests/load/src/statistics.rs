//! Percentiles, and the precision of figures.

use results::Figures;
use std::time::Duration;

/// Rounds to three decimals.
pub fn round(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

pub fn figures<const N: usize>(values: [(&str, f64); N]) -> Figures {
    values.map(|(name, value)| (name.to_owned(), round(value))).into()
}

/// Returns the percentile by nearest rank.
pub fn percentile(times: &mut [Duration], percent: usize) -> Option<Duration> {
    let index = (times.len() * percent).div_ceil(100).checked_sub(1)?;
    Some(*times.select_nth_unstable(index).1)
}

/// Returns NaN if there are no times.
pub fn percentile_ms(times: &mut [Duration], percent: usize) -> f64 {
    percentile(times, percent).map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_by_nearest_rank() {
        let mut latencies: Vec<_> = (1..=101).rev().map(Duration::from_secs).collect();
        let found = [50, 99, 100].map(|percent| percentile_ms(&mut latencies, percent));
        assert_eq!(found, [51_000.0, 100_000.0, 101_000.0]);
        assert!(percentile_ms(&mut [], 50).is_nan());
    }
}
