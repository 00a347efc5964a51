//! Computes when a schedule is due.

use crate::{Fields, Schedule, When};
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp, Zoned};

const MINUTE: i64 = 60;
/// How many years ahead the search looks. A schedule with no match in that time, such as 31
/// February, is never due.
const YEARS: i16 = 5;

impl Schedule {
    /// The first time after `after` at which the schedule is due; `None` if there is none within five years.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match &self.when {
            When::Every(every) => {
                // The period is truncated to whole seconds, and is at least one second.
                let seconds = every.as_secs().max(1);
                after
                    .checked_add(SignedDuration::from_secs(seconds))
                    .ok()
                    .map(whole_second)
            }
            When::Fields(fields) => fields.next(after, &self.zone),
        }
    }

    /// Returns the last scheduled time up to `until`. `due` must be a known scheduled time.
    /// This doesn't step through all the scheduled times in between.
    pub fn latest(&self, due: Timestamp, until: Timestamp) -> Timestamp {
        if let When::Every(every) = &self.when {
            let elapsed = until.duration_since(due).as_secs().max(0);
            let whole_periods = elapsed - elapsed % every.as_secs().max(1);
            return due
                .checked_add(SignedDuration::from_secs(whole_periods))
                .unwrap_or(due);
        }
        // This is a binary search. The schedule is never due between `end` and `until`.
        let mut latest = due;
        let mut end = until.as_second();
        while latest.as_second() < end {
            let middle = latest.as_second() + (end - latest.as_second()) / 2;
            match Timestamp::from_second(middle)
                .ok()
                .and_then(|middle| self.next(middle))
            {
                Some(next) if next <= until => latest = next,
                _ => end = middle,
            }
        }
        latest
    }
}

fn whole_second(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}

const fn has(bits: u64, value: i8) -> bool {
    bits & (1 << value) != 0
}

impl Fields {
    /// Finds the next matching time by advancing one field at a time.
    /// After each step, all fields are checked again.
    fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        // A field such as `,` matches no value. Returning early avoids trying every minute of five years.
        if self.minute == 0 || self.hour == 0 {
            return None;
        }
        let next_minute = (after.as_second().div_euclid(MINUTE) + 1) * MINUTE;
        let mut time = Timestamp::from_second(next_minute).ok()?.to_zoned(zone.clone());
        let last_year = time.year() + YEARS;
        while time.year() <= last_year {
            if !has(self.month, time.month()) {
                let next_month = time.date().first_of_month().checked_add(Span::new().months(1));
                time = skip_to(next_month.ok()?, &time)?;
            } else if !self.is_day(&time) {
                time = skip_to(time.date().tomorrow().ok()?, &time)?;
            } else if !has(self.hour, time.hour()) {
                let into_hour = i64::from(time.minute()) * MINUTE;
                time = later(&time, 3600 - into_hour)?;
            } else if !has(self.minute, time.minute()) {
                time = later(&time, MINUTE)?;
            } else {
                return Some(time.timestamp());
            }
        }
        None
    }

    fn is_day(&self, time: &Zoned) -> bool {
        let in_month = has(self.day_of_month, time.day());
        let in_week = has(self.day_of_week, time.weekday().to_sunday_zero_offset());
        if self.any_day {
            in_month && in_week
        } else {
            in_month || in_week
        }
    }
}

/// Returns the start of `date`, even if a clock change skips midnight. If clocks were set back across
/// midnight, that start may be before `from`. The result is then one minute after `from`, so that the search
/// always advances.
fn skip_to(date: Date, from: &Zoned) -> Option<Zoned> {
    let start = date
        .to_datetime(Time::midnight())
        .to_zoned(from.time_zone().clone())
        .ok()?;
    if start > *from {
        Some(start)
    } else {
        later(from, MINUTE)
    }
}

/// Adds elapsed time, not wall-clock time. So an hour that a clock change skips never occurs, and a repeated
/// one occurs twice.
fn later(time: &Zoned, seconds: i64) -> Option<Zoned> {
    time.checked_add(SignedDuration::from_secs(seconds)).ok()
}

#[cfg(test)]
mod tests {
    use crate::{Schedule, zone};

    /// The times at which a schedule is due, in UTC without seconds.
    fn due(text: &str, zone_name: &str, after: &str, count: usize) -> Vec<String> {
        let schedule = Schedule::parse(text, zone(zone_name).expect("a zone")).expect("a schedule");
        let mut time = after.parse().expect("a time");
        let mut all = Vec::new();
        while let Some(next) = schedule.next(time).filter(|_| all.len() < count) {
            all.push(next.to_string().replace(":00Z", ""));
            time = next;
        }
        all
    }

    #[test]
    fn schedules_are_due_as_cron_says() {
        for (text, after, expected) in [
            (
                "* * * * *",
                "2026-01-01T00:00:00Z",
                vec!["2026-01-01T00:01", "2026-01-01T00:02"],
            ),
            (
                "*/15 3 * * *",
                "2026-01-01T03:20:07Z",
                vec!["2026-01-01T03:30", "2026-01-01T03:45", "2026-01-02T03:00"],
            ),
            (
                "0 0 31 * *",
                "2026-01-31T00:00:00Z",
                vec!["2026-03-31T00:00", "2026-05-31T00:00"],
            ),
            // If both days are given, either is enough.
            (
                "0 12 1 * mon",
                "2026-01-30T00:00:00Z",
                vec!["2026-02-01T12:00", "2026-02-02T12:00"],
            ),
            (
                "0 12 * * mon",
                "2026-01-30T00:00:00Z",
                vec!["2026-02-02T12:00", "2026-02-09T12:00"],
            ),
            ("0 0 29 2 *", "2026-01-01T00:00:00Z", vec!["2028-02-29T00:00"]),
            ("0 0 31 2 *", "2026-01-01T00:00:00Z", vec![]),
            ("@yearly", "2026-06-01T00:00:00Z", vec!["2027-01-01T00:00"]),
            (
                "@every 90m",
                "2026-01-01T00:00:00.5Z",
                vec!["2026-01-01T01:30", "2026-01-01T03:00"],
            ),
        ] {
            assert_eq!(due(text, "UTC", after, expected.len().max(1)), expected, "{text}");
        }
    }

    #[test]
    fn clocks_that_change_skip_a_time_or_show_it_twice() {
        // Spring: 02:30 doesn't exist on 29 March.
        let spring = due("30 2 * * *", "Europe/Berlin", "2026-03-28T00:00:00Z", 2);
        assert_eq!(spring, ["2026-03-28T01:30", "2026-03-30T00:30"]);
        // Autumn: 02:30 comes twice on 25 October.
        let autumn = due("30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", 3);
        assert_eq!(
            autumn,
            ["2026-10-25T00:30", "2026-10-25T01:30", "2026-10-26T01:30"]
        );
        // Midnight itself is skipped: the day begins at one.
        let day = due("0 0 * * *", "America/Havana", "2026-03-07T12:00:00Z", 2);
        assert_eq!(day, ["2026-03-09T04:00", "2026-03-10T04:00"]);
        assert!(zone("europe/berlin").is_none() && zone("Nowhere").is_none());
    }

    fn parsed(text: &str) -> Schedule {
        Schedule::parse(text, jiff::tz::TimeZone::UTC).unwrap()
    }

    #[test]
    fn clocks_that_go_back_across_midnight_do_not_stop_the_search() {
        let schedule = parsed("TZ=America/St_Johns 30 0 * * 0");
        let next = schedule.next("2006-10-28T12:00:00Z".parse().unwrap());
        assert_eq!(next.unwrap().to_string(), "2006-10-29T04:00:00Z");
    }

    #[test]
    fn the_latest_time_is_found_after_thousands_of_years() {
        for (text, latest) in [
            ("* * * * *", "2026-08-10T12:34:00Z"),
            ("* * * 1-6 *", "2026-06-30T23:59:00Z"),
            ("0,1 0 * * *", "2026-08-10T00:01:00Z"),
            ("@every 10s", "2026-08-10T12:34:50Z"),
        ] {
            let due = "0000-01-01T00:00:00Z";
            let until = "2026-08-10T12:34:56Z";
            let found = parsed(text).latest(due.parse().unwrap(), until.parse().unwrap());
            assert_eq!(found.to_string(), latest, "{text}");
            assert_eq!(parsed(text).next(jiff::Timestamp::MAX), None, "{text}");
        }
    }
}
