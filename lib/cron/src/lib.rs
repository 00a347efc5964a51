//! Schedules as in CronJobs: five fields, a descriptor such as `@daily`, or `@every` and a duration.
//!
//! Follows `ParseStandard` and `SpecSchedule.Next` of `github.com/robfig/cron/v3`, which upstream uses,
//! including its error messages. When clocks change, a time that is skipped isn't due on that day, and a time
//! that occurs twice is due twice.
//!
//! This crate reads no clock and does no I/O. Time zones are built in, so that every machine has
//! the same ones.

mod due;
mod error;
mod parse;
mod zone;

pub use error::ParseError;
pub use zone::zone;

use jiff::SignedDuration;
use jiff::tz::TimeZone;

/// A repeating schedule.
#[derive(Clone, Debug)]
pub struct Schedule {
    when: When,
    zone: TimeZone,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum When {
    Fields(Box<Fields>),
    Every(SignedDuration),
}

/// The five fields of a schedule, each as a bit set of its matching values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fields {
    minute: u64,
    hour: u64,
    day_of_month: u64,
    month: u64,
    day_of_week: u64,
    /// Whether the day of the month or the day of the week is `*`. If so, a date must match both fields.
    /// Otherwise, it must match at least one.
    any_day: bool,
}
