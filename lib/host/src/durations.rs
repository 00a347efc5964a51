//! Durations in flags and settings. Besides Go's forms, they may have days and weeks.

use anyhow::{Context as _, ensure};
use jiff::{Span, SpanRelativeTo};
use std::time::Duration;

/// Parses a positive duration, such as `12s` or `1m30s`.
pub fn duration(text: &str) -> anyhow::Result<Duration> {
    let duration = period(text)?;
    ensure!(!duration.is_zero(), "the duration must be longer than zero");
    Ok(duration)
}

/// Parses a duration that may be zero.
pub fn period(text: &str) -> anyhow::Result<Duration> {
    let with_days = || {
        text.parse::<Span>()
            .ok()?
            .to_duration(SpanRelativeTo::days_are_24_hours())
            .ok()
    };
    let period = duration::parse_setting(text).ok().or_else(with_days);
    let period = period.context("expected a duration with its unit, such as 90s, 6h or 7d")?;
    ensure!(!period.is_negative(), "the duration must not be negative");
    Ok(period.unsigned_abs())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_day_has_24_hours_and_a_month_has_no_length() {
        let hours = |text| super::period(text).ok().map(|period| period.as_secs() / 3600);
        assert_eq!(["0", "6h", "1d", "1w12h"].map(hours), [0, 6, 24, 180].map(Some));
        assert_eq!(["6", "1mo", "-1d"].map(hours), [None; 3]);
    }
}
