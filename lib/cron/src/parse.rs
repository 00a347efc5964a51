//! Parses schedules.

use crate::{Fields, ParseError, Schedule, When, zone};
use jiff::SignedDuration;
use jiff::tz::TimeZone;
use std::num::IntErrorKind;

struct Bounds {
    min: u64,
    max: u64,
    names: &'static [&'static str],
}

const MINUTES: Bounds = Bounds {
    min: 0,
    max: 59,
    names: &[],
};
const HOURS: Bounds = Bounds {
    min: 0,
    max: 23,
    names: &[],
};
const DAYS: Bounds = Bounds {
    min: 1,
    max: 31,
    names: &[],
};
const MONTHS: Bounds = Bounds {
    min: 1,
    max: 12,
    names: &[
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
    ],
};
const WEEKDAYS: Bounds = Bounds {
    min: 0,
    max: 6,
    names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"],
};

impl Schedule {
    /// Parses a schedule in the time zone `zone`, unless the text names another one (`TZ=...`).
    pub fn parse(text: &str, zone: TimeZone) -> Result<Self, ParseError> {
        if text.is_empty() {
            return Err(ParseError::Empty);
        }
        let mut rest = text;
        let mut zone = zone;
        if let Some(named) = text.strip_prefix("TZ=").or(text.strip_prefix("CRON_TZ=")) {
            let (name, tail) = named.split_once(' ').unwrap_or((named, ""));
            zone = zone::zone(name).ok_or_else(|| ParseError::UnknownZone(name.to_owned()))?;
            rest = tail.trim();
        }
        let when = if rest.starts_with('@') {
            descriptor(rest)?
        } else {
            fields(rest)?
        };
        Ok(Self { when, zone })
    }
}

fn fields(text: &str) -> Result<When, ParseError> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    let [minute, hour, day, month, weekday] = fields.as_slice() else {
        let count = fields.len();
        let fields = fields.join(" ");
        return Err(ParseError::FieldCount { count, fields });
    };
    let minute = field(minute, &MINUTES)?;
    let hour = field(hour, &HOURS)?;
    let day = field(day, &DAYS)?;
    let month = field(month, &MONTHS)?;
    let weekday = field(weekday, &WEEKDAYS)?;
    Ok(When::Fields(Box::new(Fields {
        minute: minute.0,
        hour: hour.0,
        day_of_month: day.0,
        month: month.0,
        day_of_week: weekday.0,
        any_day: day.1 || weekday.1,
    })))
}

fn descriptor(text: &str) -> Result<When, ParseError> {
    let same = match text {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ => {
            let Some(every) = text.strip_prefix("@every ") else {
                return Err(ParseError::UnknownDescriptor(text.to_owned()));
            };
            let nanos =
                duration::parse(every).map_err(|error| ParseError::Duration(text.to_owned(), error))?;
            return Ok(When::Every(SignedDuration::from_nanos(nanos)));
        }
    };
    fields(same)
}

/// Parses a field. Returns the bit set of its values, and whether it is `*`.
fn field(text: &str, bounds: &Bounds) -> Result<(u64, bool), ParseError> {
    let mut bits = 0;
    let mut star = false;
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (values, is_star) = range(part, bounds)?;
        bits |= values;
        star |= is_star;
    }
    Ok((bits, star))
}

/// Parses `N` or `N-M` with an optional `/STEP`. `*` and `?` stand for the whole range.
fn range(text: &str, bounds: &Bounds) -> Result<(u64, bool), ParseError> {
    let parts: Vec<&str> = text.split('/').collect();
    let span: Vec<&str> = parts[0].split('-').collect();
    let star = matches!(span[0], "*" | "?");
    let (start, mut end) = match span.as_slice() {
        _ if star => (bounds.min, bounds.max),
        [one] => (value(one, bounds)?, value(one, bounds)?),
        [start, end] => (value(start, bounds)?, value(end, bounds)?),
        _ => return Err(ParseError::TooManyHyphens(text.to_owned())),
    };
    let step = match parts.as_slice() {
        [_] => 1,
        [_, step] => {
            // `N/STEP` has no explicit end, so the range extends to the field's maximum.
            if span.len() == 1 {
                end = bounds.max;
            }
            number(step)?
        }
        _ => return Err(ParseError::TooManySlashes(text.to_owned())),
    };
    let min = bounds.min;
    let max = bounds.max;
    let range = text.to_owned();
    if start < min {
        return Err(ParseError::BelowMinimum { start, min, range });
    }
    if end > max {
        return Err(ParseError::AboveMaximum { end, max, range });
    }
    if start > end {
        return Err(ParseError::ReversedRange { start, end, range });
    }
    if step == 0 {
        return Err(ParseError::ZeroStep(range));
    }
    let values = (start..=end).filter(|value| (value - start) % step == 0);
    Ok((values.fold(0, |bits, value| bits | 1 << value), star && step == 1))
}

fn value(text: &str, bounds: &Bounds) -> Result<u64, ParseError> {
    let lower = text.to_lowercase();
    // The names of months and weekdays are numbered from the minimum value of their field.
    match (bounds.min..).zip(bounds.names).find(|(_, name)| **name == lower) {
        Some((value, _)) => Ok(value),
        None => number(text),
    }
}

fn number(text: &str) -> Result<u64, ParseError> {
    let number = text.parse::<i64>().map_err(|error| match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => ParseError::Overflow(text.to_owned()),
        _ => ParseError::NotANumber(text.to_owned()),
    })?;
    u64::try_from(number).map_err(|_| ParseError::Negative(number, text.to_owned()))
}

#[cfg(test)]
mod tests {
    use crate::Schedule;
    use jiff::tz::TimeZone;

    #[test]
    fn schedules_are_parsed_as_upstream() {
        let parse = |text: &str| Schedule::parse(text, TimeZone::UTC).map(drop);
        for good in [
            "* * * * *",
            "*/5 0 1,15 * 1-5",
            "0 0 ? jan-Mar SUN",
            "5/10 * * * *",
            "@daily",
            "@every 1h30m",
            "TZ=UTC 0 0 * * *",
            "CRON_TZ=Asia/Tokyo 0 0 * * *",
            "0-30/2 * * * *",
            "*-5 * * * *",
        ] {
            assert_eq!(parse(good), Ok(()), "{good}");
        }
        let bad = [
            ("", "empty spec string"),
            ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
            ("60 * * * *", "end of range (60) above maximum (59): 60"),
            ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
            ("* * * * 7", "end of range (7) above maximum (6): 7"),
            (
                "9-5 * * * *",
                "beginning of range (9) beyond end of range (5): 9-5",
            ),
            ("*/0 * * * *", "step of range should be a positive number: */0"),
            (
                "x * * * *",
                "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax",
            ),
            (" ", "expected exactly 5 fields, found 0: []"),
            ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
            ("*/2/3 * * * *", "too many slashes: */2/3"),
            ("*/-1 * * * *", "negative number (-1) not allowed: -1"),
            (
                "5000000000 * * * *",
                "end of range (5000000000) above maximum (59): 5000000000",
            ),
            (
                "@every 1d",
                "failed to parse duration @every 1d: time: unknown unit \"d\" in duration \"1d\"",
            ),
            ("@never", "unrecognized descriptor: @never"),
            (
                "@every soon",
                "failed to parse duration @every soon: time: invalid duration \"soon\"",
            ),
            (
                "TZ=Nowhere 0 0 * * *",
                "provided bad location Nowhere: unknown time zone Nowhere",
            ),
        ];
        for (text, why) in bad {
            assert_eq!(parse(text).expect_err(text).to_string(), why, "{text}");
        }
    }
}
