//! Times and durations of a run. A moment is the time elapsed since the run began.

use serde::{Serialize, Serializer};
use std::time::Duration;

/// The maximum length of a run. It is limited because a run keeps every attempt in memory.
pub(crate) const MAX_RUN_DURATION: Duration = Duration::from_hours(24);

/// The time between two moments.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Period {
    #[serde(serialize_with = "as_seconds")]
    pub from: Duration,
    #[serde(serialize_with = "as_seconds")]
    pub to: Duration,
}

impl Period {
    pub fn length(self) -> Duration {
        self.to.saturating_sub(self.from)
    }

    /// Returns the intersection of two periods, or `None` if it is empty.
    pub(crate) fn within(self, other: Self) -> Option<Self> {
        let from = self.from.max(other.from);
        let to = self.to.min(other.to);
        (from < to).then_some(Self { from, to })
    }
}

/// The error for text that isn't a duration, or is outside the range that a run allows.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("`{0}` isn't a duration such as 500ms, 20s or 1m30s")]
    Syntax(String),
    #[error("`{0}` isn't between 0s and 24h")]
    Range(String),
}

/// Parses `500ms`, `20s` or `1m30s`.
///
/// # Errors
/// When the text isn't a duration, or the duration is negative or longer than a day.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let parsed = duration::parse_setting(text).map_err(|_| DurationError::Syntax(text.to_owned()))?;
    let duration = Duration::try_from(parsed).ok();
    duration
        .filter(|duration| *duration <= MAX_RUN_DURATION)
        .ok_or_else(|| DurationError::Range(text.to_owned()))
}

/// Formats a moment as minutes and seconds: `01:07.3`.
pub fn clock(at: Duration) -> String {
    let tenths = at.as_millis() / 100;
    format!("{:02}:{:02}.{}", tenths / 600, tenths / 10 % 60, tenths % 10)
}

/// Formats a duration for display: `80 ms`, `12.5 s`.
pub(crate) fn shown(duration: Duration) -> String {
    match duration.as_millis() {
        short @ 0..1000 => format!("{short} ms"),
        _ => format!("{:.1} s", duration.as_secs_f64()),
    }
}

/// Formats a duration so that [`parse_duration`] reads it: `20s`, `1500ms`.
pub(crate) fn written(duration: Duration) -> String {
    match duration.subsec_millis() {
        0 => format!("{}s", duration.as_secs()),
        _ => format!("{}ms", duration.as_millis()),
    }
}

pub(crate) fn as_seconds<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64((duration.as_secs_f64() * 1e3).round() / 1e3)
}

pub(crate) fn as_optional_seconds<S: Serializer>(
    duration: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match duration {
        Some(duration) => as_seconds(duration, serializer),
        None => serializer.serialize_none(),
    }
}
