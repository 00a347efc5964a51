//! Converts between RFC 3339 and Unix time, for the two time types of the Kubernetes API.
//!
//! This module uses jiff's `civil` types, because `jiff::Timestamp` ends 26 hours before the end of the
//! year 9999. It checks the syntax itself, because jiff also accepts leap seconds and many forms of ISO 8601.

use jiff::SignedDuration;
use jiff::civil::DateTime;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Parses an RFC 3339 time with any offset into seconds and nanoseconds since 1970.
/// Returns `None` if it is invalid.
pub fn parse_rfc3339(text: &str) -> Option<(i64, u32)> {
    let (civil, mut rest) = text.split_at_checked(19)?;
    if !has_shape(civil, "0000-00-00T00:00:00") {
        return None;
    }
    let part = |at: usize| civil[at..at + 2].parse().ok();
    let year = civil[..4].parse().ok()?;
    let civil = DateTime::new(year, part(5)?, part(8)?, part(11)?, part(14)?, part(17)?, 0).ok()?;
    let mut nanos = 0;
    if let Some(fraction) = rest.strip_prefix('.') {
        rest = fraction.trim_start_matches(|c: char| c.is_ascii_digit());
        let places = (fraction.len() - rest.len()).min(9);
        nanos = fraction[..places].parse::<u32>().ok()? * 10_u32.pow(9 - places as u32);
    }
    Some((
        civil.duration_since(EPOCH).as_secs() - offset_seconds(rest)?,
        nanos,
    ))
}

/// Formats a time like `metav1.Time`: `2006-01-02T15:04:05Z`. Returns `None` for years outside 0–9999.
pub fn format_seconds(seconds: i64) -> Option<String> {
    Some(format!("{}Z", civil(seconds)?))
}

/// Formats a time like `metav1.MicroTime`: `2006-01-02T15:04:05.000000Z`.
pub fn format_micros(seconds: i64, nanos: u32) -> Option<String> {
    Some(format!("{}.{:06}Z", civil(seconds)?, (nanos / 1000).min(999_999)))
}

fn civil(seconds: i64) -> Option<DateTime> {
    let time = EPOCH.checked_add(SignedDuration::from_secs(seconds)).ok()?;
    (time.year() >= 0).then_some(time)
}

/// Parses `Z`, or an offset such as `-08:00`.
fn offset_seconds(text: &str) -> Option<i64> {
    let (sign, offset) = match text.split_at_checked(1)? {
        ("Z" | "z", "") => return Some(0),
        ("+", offset) if has_shape(offset, "00:00") => (1, offset),
        ("-", offset) if has_shape(offset, "00:00") => (-1, offset),
        _ => return None,
    };
    let hours: i64 = offset[..2].parse().ok()?;
    let minutes: i64 = offset[3..].parse().ok()?;
    (hours < 24 && minutes < 60).then_some(sign * (hours * 3600 + minutes * 60))
}

/// Whether `text` matches `shape`, in which `0` stands for any digit. Letters match in either case.
fn has_shape(text: &str, shape: &str) -> bool {
    text.len() == shape.len()
        && text
            .bytes()
            .zip(shape.bytes())
            .all(|(byte, expected)| match expected {
                b'0' => byte.is_ascii_digit(),
                _ => byte.eq_ignore_ascii_case(&expected),
            })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_round_trip_and_offsets_are_applied() {
        for text in [
            "1970-01-01T00:00:00Z",
            "2024-02-29T23:59:59Z",
            "1969-12-31T23:59:59Z",
            "0001-01-01T00:00:00Z",
            "0000-01-01T00:00:00Z",
            "9999-12-31T23:59:59Z",
        ] {
            let (seconds, _) = parse_rfc3339(text).expect(text);
            assert_eq!(format_seconds(seconds).as_deref(), Some(text));
        }
        assert_eq!(
            parse_rfc3339("1970-01-01T01:00:00.5+01:00"),
            Some((0, 500_000_000))
        );
        assert_eq!(
            format_micros(0, 1_234_567).as_deref(),
            Some("1970-01-01T00:00:00.001234Z")
        );
        for bad in [
            "",
            "2024-02-30T00:00:00Z",
            "2024-01-01 00:00:00Z",
            "2024-01-01T00:00:00",
            "2024-01-01T00:00:00.Z",
            "2023-02-29T00:00:00Z",
            "2016-12-31T23:59:60Z",
            "2024-01-01T24:00:00Z",
            "2024-01-01T00:00:00,5Z",
            "2024-01-01T00:00:00+24:00",
            "2024-01-01T00:00:00+01:60",
            "2024-01-01T00:00:00+0100",
            "2024-01-01T00:00:00Z[UTC]",
            "2024-01-01T00:00:0éZ",
            "2024-01-01T00:00:00é",
            "+024-01-01T00:00:00Z",
        ] {
            assert_eq!(parse_rfc3339(bad), None, "{bad}");
        }
    }

    #[test]
    fn times_at_the_limits_are_parsed_but_only_four_digit_years_are_formatted() {
        let first = -62_167_219_200;
        let last = 253_402_300_799;
        for (text, parsed) in [
            ("0000-01-01t00:00:00z", (first, 0)),
            ("0000-01-01T00:00:00+23:59", (first - 86_340, 0)),
            (
                "9999-12-31T23:59:59.9999999999-23:59",
                (last + 86_340, 999_999_999),
            ),
        ] {
            assert_eq!(parse_rfc3339(text), Some(parsed), "{text}");
        }
        for seconds in [i64::MIN, first - 1, last + 1, i64::MAX] {
            assert_eq!(format_seconds(seconds), None, "{seconds}");
        }
    }
}
