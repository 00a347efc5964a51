//! Formats ages and durations as kubectl does. Follows apimachinery `pkg/util/duration/duration.go`.

use super::cell::UNKNOWN;
use jiff::Timestamp;
use jsontree::Value;
use kubeview::{Object, View};

/// Formats a duration with at most two units, such as `5s`, `3m20s` or `2d3h`.
/// Longer durations are less precise.
pub fn human_duration(seconds: i64) -> String {
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let two = |big: i64, unit: char, small: i64, rest: char| {
        if small == 0 {
            format!("{big}{unit}")
        } else {
            format!("{big}{unit}{small}{rest}")
        }
    };
    match seconds {
        i64::MIN..=-2 => "<invalid>".to_owned(),
        -1 => "0s".to_owned(),
        0..120 => format!("{seconds}s"),
        _ if minutes < 10 => two(minutes, 'm', seconds % 60, 's'),
        _ if minutes < 180 => format!("{minutes}m"),
        _ if hours < 8 => two(hours, 'h', minutes % 60, 'm'),
        _ if hours < 48 => format!("{hours}h"),
        _ if hours < 24 * 8 => two(hours / 24, 'd', hours % 24, 'h'),
        _ if hours < 24 * 365 * 2 => format!("{}d", hours / 24),
        _ if hours < 24 * 365 * 8 => two(hours / 24 / 365, 'y', hours / 24 % 365, 'd'),
        _ => format!("{}y", hours / 24 / 365),
    }
}

/// Formats how long ago an RFC 3339 time was, or returns `<unknown>` if it is absent.
pub fn since(time: Option<&str>, now: Timestamp) -> String {
    match time.map(str::parse::<Timestamp>) {
        Some(Ok(then)) => human_duration(now.as_second() - then.as_second()),
        _ => UNKNOWN.to_owned(),
    }
}

/// Returns the text of an object's `Age` column.
pub fn age(object: &Value, now: Timestamp) -> String {
    since(Object::new(object).metadata().creation_timestamp(), now)
}

#[cfg(test)]
mod tests {
    use super::human_duration;

    #[test]
    fn durations_lose_exactness_as_they_grow() {
        let day = 86_400;
        let cases = [
            (-5, "<invalid>"),
            (-1, "0s"),
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (200, "3m20s"),
            (11 * 60 + 5, "11m"),
            (3 * 3600 + 5 * 60, "3h5m"),
            (8 * 3600 + 60, "8h"),
            (2 * day + 3 * 3600, "2d3h"),
            (9 * day + 3600, "9d"),
            (3 * 365 * day + 10 * day, "3y10d"),
            (9 * 365 * day, "9y"),
        ];
        for (seconds, expected) in cases {
            assert_eq!(human_duration(seconds), expected, "{seconds} s");
        }
    }
}
