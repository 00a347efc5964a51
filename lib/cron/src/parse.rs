//! Parses schedules.

use crate::{Fields, Schedule, When, zone};
use jiff::SignedDuration;
use jiff::tz::TimeZone;

struct Bounds {
    min: u32,
    max: u32,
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

pub(crate) fn schedule(text: &str, zone: TimeZone) -> Result<Schedule, String> {
    let (mut rest, mut zone) = (text, zone);
    if let Some(named) = text.strip_prefix("TZ=").or(text.strip_prefix("CRON_TZ=")) {
        let (name, tail) = named.split_once(' ').unwrap_or((named, ""));
        zone = zone::zone(name)
            .ok_or_else(|| format!("provided bad location {name}: unknown time zone {name}"))?;
        rest = tail.trim();
    }
    if rest.trim().is_empty() {
        return Err("empty spec string".to_owned());
    }
    let when = if rest.starts_with('@') {
        descriptor(rest)?
    } else {
        fields(rest)?
    };
    Ok(Schedule { when, zone })
}

fn fields(text: &str) -> Result<When, String> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    let [minute, hour, day, month, weekday] = fields.as_slice() else {
        let (count, all) = (fields.len(), fields.join(" "));
        return Err(format!("expected exactly 5 fields, found {count}: [{all}]"));
    };
    let (minute, hour) = (field(minute, &MINUTES)?, field(hour, &HOURS)?);
    let (day, month) = (field(day, &DAYS)?, field(month, &MONTHS)?);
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

fn descriptor(text: &str) -> Result<When, String> {
    let same = match text {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ => {
            let Some(every) = text.strip_prefix("@every ") else {
                return Err(format!("unrecognized descriptor: {text}"));
            };
            let nanos = duration::parse(every)
                .map_err(|error| format!("failed to parse duration {text}: {error}"))?;
            return Ok(When::Every(SignedDuration::from_nanos(nanos)));
        }
    };
    fields(same)
}

/// Parses a field. Returns the bit set of its values, and whether it is `*`.
fn field(text: &str, bounds: &Bounds) -> Result<(u64, bool), String> {
    let (mut bits, mut star) = (0, false);
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (values, is_star) = range(part, bounds)?;
        bits |= values;
        star |= is_star;
    }
    Ok((bits, star))
}

/// Parses `N` or `N-M` with an optional `/STEP`. `*` and `?` stand for the whole range.
fn range(text: &str, bounds: &Bounds) -> Result<(u64, bool), String> {
    let parts: Vec<&str> = text.split('/').collect();
    let span: Vec<&str> = parts[0].split('-').collect();
    let star = matches!(span[0], "*" | "?");
    let (start, mut end) = match span.as_slice() {
        _ if star => (bounds.min, bounds.max),
        [one] => (value(one, bounds)?, value(one, bounds)?),
        [start, end] => (value(start, bounds)?, value(end, bounds)?),
        _ => return Err(format!("too many hyphens: {text}")),
    };
    let step = match parts.as_slice() {
        [_] => 1,
        [_, step] => {
            // A step without an end applies up to the last value.
            if span.len() == 1 {
                end = bounds.max;
            }
            number(step)?
        }
        _ => return Err(format!("too many slashes: {text}")),
    };
    let (min, max) = (bounds.min, bounds.max);
    if start < min {
        return Err(format!(
            "beginning of range ({start}) below minimum ({min}): {text}"
        ));
    }
    if end > max {
        return Err(format!("end of range ({end}) above maximum ({max}): {text}"));
    }
    if start > end {
        return Err(format!(
            "beginning of range ({start}) beyond end of range ({end}): {text}"
        ));
    }
    let Some(stride) = usize::try_from(step).ok().filter(|&step| step > 0) else {
        return Err(format!("step of range should be a positive number: {text}"));
    };
    let bits = (start..=end)
        .step_by(stride)
        .fold(0, |bits, value| bits | 1 << value);
    Ok((bits, star && step == 1))
}

fn value(text: &str, bounds: &Bounds) -> Result<u32, String> {
    let lower = text.to_lowercase();
    match bounds.names.iter().position(|name| *name == lower) {
        // Names are numbered from the lowest value of their field. There are at most twelve.
        Some(position) => Ok(bounds.min + u32::try_from(position).unwrap_or(0)),
        None => number(text),
    }
}

fn number(text: &str) -> Result<u32, String> {
    match text.parse::<i64>() {
        Ok(number) if number < 0 => Err(format!("negative number ({number}) not allowed: {text}")),
        Ok(number) => Ok(u32::try_from(number).unwrap_or(u32::MAX)),
        Err(_) => Err(format!(
            "failed to parse int from {text}: strconv.Atoi: parsing {text:?}: invalid syntax"
        )),
    }
}

#[cfg(test)]
mod tests {
    use crate::Schedule;
    use jiff::tz::TimeZone;

    #[test]
    fn schedules_are_judged_as_upstream() {
        let judge = |text: &str| Schedule::parse(text, TimeZone::UTC).map(drop);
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
        ] {
            assert_eq!(judge(good), Ok(()), "{good}");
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
            assert_eq!(judge(text), Err(why.to_owned()), "{text}");
        }
    }
}
