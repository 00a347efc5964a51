//! Validates the schedule of a CronJob with the parser that its controller uses.

use jiff::tz::TimeZone;

/// Returns upstream's message if the schedule is invalid.
pub(super) fn parse(text: &str) -> Result<(), String> {
    let schedule = cron::Schedule::parse(text, TimeZone::UTC);
    schedule.map(drop).map_err(|error| error.to_string())
}
