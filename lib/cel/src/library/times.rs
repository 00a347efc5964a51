//! Accessors for the components of timestamps and durations.

use super::Function;
use crate::error::EvalError;
use crate::time::{Local, zone};
use crate::value::{Outcome, Value};

/// The signatures of a timestamp accessor, which uses UTC unless it is given a time zone.
const PART: &[&str] = &["timestamp.() -> int", "timestamp.(string) -> int"];
const PART_OR_WHOLE: &[&str] = &[
    "timestamp.() -> int",
    "timestamp.(string) -> int",
    "duration.() -> int",
];

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "getFullYear",
        signatures: PART,
        call: |args| part(args, Local::year, 1),
    },
    Function {
        name: "getMonth",
        signatures: PART,
        call: |args| part(args, |time| i64::from(time.clock.month()) - 1, 1),
    },
    Function {
        name: "getDayOfYear",
        signatures: PART,
        call: |args| part(args, |time| i64::from(time.clock.day_of_year()) - 1, 1),
    },
    Function {
        name: "getDayOfMonth",
        signatures: PART,
        call: |args| part(args, |time| i64::from(time.clock.day()) - 1, 1),
    },
    Function {
        name: "getDate",
        signatures: PART,
        call: |args| part(args, |time| time.clock.day().into(), 1),
    },
    Function {
        name: "getDayOfWeek",
        signatures: PART,
        call: |args| {
            part(
                args,
                |time| time.clock.weekday().to_sunday_zero_offset().into(),
                1,
            )
        },
    },
    Function {
        name: "getHours",
        signatures: PART_OR_WHOLE,
        call: |args| part(args, |time| time.clock.hour().into(), 3_600_000_000_000),
    },
    Function {
        name: "getMinutes",
        signatures: PART_OR_WHOLE,
        call: |args| part(args, |time| time.clock.minute().into(), 60_000_000_000),
    },
    Function {
        name: "getSeconds",
        signatures: PART_OR_WHOLE,
        call: |args| part(args, |time| time.clock.second().into(), 1_000_000_000),
    },
    Function {
        name: "getMilliseconds",
        signatures: PART_OR_WHOLE,
        call: |args| part(args, |time| time.clock.millisecond().into(), 1_000_000),
    },
];

fn part<'a>(args: &[Value<'a>], of: fn(&Local) -> i64, unit: i64) -> Outcome<'a> {
    let (time, name) = match args {
        [Value::Duration(nanos)] => return Ok(Value::Int(nanos / unit)),
        [Value::Timestamp(time)] => (time, "UTC"),
        [Value::Timestamp(time), Value::String(name)] => (time, &**name),
        _ => return Err(EvalError::no_such_overload()),
    };
    let zone = zone(name).ok_or_else(|| EvalError::new(format!("unknown time zone {name}")))?;
    Ok(Value::Int(of(&time.in_zone(&zone))))
}
