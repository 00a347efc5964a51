//! Accessors for the components of timestamps and durations.

use super::Function;
use crate::error::EvalError;
use crate::time::zone;
use crate::value::{Outcome, Value};
use jiff::Zoned;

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
        call: |args| part(args, |time| time.year().into(), 1),
    },
    Function {
        name: "getMonth",
        signatures: PART,
        call: |args| part(args, |time| i64::from(time.month()) - 1, 1),
    },
    Function {
        name: "getDayOfYear",
        signatures: PART,
        call: |args| part(args, |time| i64::from(time.day_of_year()) - 1, 1),
    },
    Function {
        name: "getDayOfMonth",
        signatures: PART,
        call: |args| part(args, |time| i64::from(time.day()) - 1, 1),
    },
    Function {
        name: "getDate",
        signatures: PART,
        call: |args| part(args, |time| time.day().into(), 1),
    },
    Function {
        name: "getDayOfWeek",
        signatures: PART,
        call: |args| part(args, |time| time.weekday().to_sunday_zero_offset().into(), 1),
    },
    Function {
        name: "getHours",
        signatures: PART_OR_WHOLE,
        call: |args| part(args, |time| time.hour().into(), 3_600_000_000_000),
    },
    Function {
        name: "getMinutes",
        signatures: PART_OR_WHOLE,
        call: |args| part(args, |time| time.minute().into(), 60_000_000_000),
    },
    Function {
        name: "getSeconds",
        signatures: PART_OR_WHOLE,
        call: |args| part(args, |time| time.second().into(), 1_000_000_000),
    },
    Function {
        name: "getMilliseconds",
        signatures: PART_OR_WHOLE,
        call: |args| part(args, |time| time.millisecond().into(), 1_000_000),
    },
];

fn part<'a>(args: &[Value<'a>], of: fn(&Zoned) -> i64, unit: i64) -> Outcome<'a> {
    let (time, name) = match args {
        [Value::Duration(nanos)] => return Ok(Value::Int(nanos / unit)),
        [Value::Timestamp(time)] => (time, "UTC"),
        [Value::Timestamp(time), Value::String(name)] => (time, &**name),
        _ => return Err(EvalError::no_such_overload()),
    };
    let zone = zone(name).ok_or_else(|| EvalError::new(format!("unknown time zone {name}")))?;
    Ok(Value::Int(of(&time.to_zoned(zone))))
}
