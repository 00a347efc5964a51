//! Arithmetic, comparison and index operators. The interpreter itself evaluates `&&`, `||` and `?:`.

use super::Function;
use crate::error::EvalError;
use crate::types::Type;
use crate::value::{Outcome, Value};
use std::cmp::Ordering;

const ORDERED: &[&str] = &[
    "(bool, bool) -> bool",
    "(int, int) -> bool",
    "(int, double) -> bool",
    "(int, uint) -> bool",
    "(uint, uint) -> bool",
    "(uint, double) -> bool",
    "(uint, int) -> bool",
    "(double, double) -> bool",
    "(double, int) -> bool",
    "(double, uint) -> bool",
    "(string, string) -> bool",
    "(bytes, bytes) -> bool",
    "(timestamp, timestamp) -> bool",
    "(duration, duration) -> bool",
];

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "_==_",
        signatures: &["(A, A) -> bool"],
        call: |args| Ok(Value::Bool(args[0].equals(&args[1]))),
    },
    Function {
        name: "_!=_",
        signatures: &["(A, A) -> bool"],
        call: |args| Ok(Value::Bool(!args[0].equals(&args[1]))),
    },
    Function {
        name: "_<_",
        signatures: ORDERED,
        call: |args| compare_with(args, Ordering::is_lt),
    },
    Function {
        name: "_<=_",
        signatures: ORDERED,
        call: |args| compare_with(args, Ordering::is_le),
    },
    Function {
        name: "_>_",
        signatures: ORDERED,
        call: |args| compare_with(args, Ordering::is_gt),
    },
    Function {
        name: "_>=_",
        signatures: ORDERED,
        call: |args| compare_with(args, Ordering::is_ge),
    },
    Function {
        name: "!_",
        signatures: &["(bool) -> bool"],
        call: |args| match args {
            [Value::Bool(value)] => Ok(Value::Bool(!value)),
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "-_",
        signatures: &["(int) -> int", "(double) -> double"],
        call: negate,
    },
    Function {
        name: "_+_",
        signatures: &[
            "(bytes, bytes) -> bytes",
            "(double, double) -> double",
            "(duration, duration) -> duration",
            "(duration, timestamp) -> timestamp",
            "(timestamp, duration) -> timestamp",
            "(int, int) -> int",
            "(list<A>, list<A>) -> list<A>",
            "(string, string) -> string",
            "(uint, uint) -> uint",
        ],
        call: add,
    },
    Function {
        name: "_-_",
        signatures: &[
            "(double, double) -> double",
            "(duration, duration) -> duration",
            "(int, int) -> int",
            "(timestamp, duration) -> timestamp",
            "(timestamp, timestamp) -> duration",
            "(uint, uint) -> uint",
        ],
        call: subtract,
    },
    Function {
        name: "_*_",
        signatures: &[
            "(double, double) -> double",
            "(int, int) -> int",
            "(uint, uint) -> uint",
        ],
        call: |args| match args {
            [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a * b)),
            [Value::Int(a), Value::Int(b)] => integer(a.checked_mul(*b)),
            [Value::Uint(a), Value::Uint(b)] => unsigned(a.checked_mul(*b)),
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "_/_",
        signatures: &[
            "(double, double) -> double",
            "(int, int) -> int",
            "(uint, uint) -> uint",
        ],
        call: |args| match args {
            [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a / b)),
            [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
                Err(EvalError::new("division by zero"))
            }
            [Value::Int(a), Value::Int(b)] => integer(a.checked_div(*b)),
            [Value::Uint(a), Value::Uint(b)] => unsigned(a.checked_div(*b)),
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "_%_",
        signatures: &["(int, int) -> int", "(uint, uint) -> uint"],
        call: |args| match args {
            [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
                Err(EvalError::new("modulus by zero"))
            }
            [Value::Int(a), Value::Int(b)] => integer(a.checked_rem(*b)),
            [Value::Uint(a), Value::Uint(b)] => unsigned(a.checked_rem(*b)),
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "@in",
        signatures: &["(A, list<A>) -> bool", "(A, map<A, B>) -> bool"],
        call: contains,
    },
    Function {
        name: "_[_]",
        signatures: &[
            "(list<A>, int) -> A",
            "(map<A, B>, A) -> B",
            "(optional<list<A>>, int) -> optional<A>",
            "(optional<map<A, B>>, A) -> optional<B>",
        ],
        call: |args| match &args[0] {
            Value::Optional(None) => Ok(Value::none()),
            Value::Optional(Some(value)) => optional_index(value, &args[1]),
            value => index(value, &args[1])?.ok_or_else(|| missing(value, &args[1]))?,
        },
    },
    Function {
        name: "_[?_]",
        signatures: &[
            "(list<A>, int) -> optional<A>",
            "(optional<list<A>>, int) -> optional<A>",
            "(map<A, B>, A) -> optional<B>",
            "(optional<map<A, B>>, A) -> optional<B>",
        ],
        call: |args| match &args[0] {
            Value::Optional(None) => Ok(Value::none()),
            Value::Optional(Some(value)) => optional_index(value, &args[1]),
            value => optional_index(value, &args[1]),
        },
    },
];

fn compare_with<'a>(args: &[Value<'a>], wanted: fn(Ordering) -> bool) -> Outcome<'a> {
    let is_nan = |value: &Value<'_>| matches!(value, Value::Double(value) if value.is_nan());
    match args[0].compare(&args[1]) {
        Some(order) => Ok(Value::Bool(wanted(order))),
        None if args.iter().any(is_nan) => Err(EvalError::new("NaN values cannot be ordered")),
        None => Err(EvalError::no_such_overload()),
    }
}

fn integer<'a>(value: Option<i64>) -> Outcome<'a> {
    value
        .map(Value::Int)
        .ok_or_else(|| EvalError::new("integer overflow"))
}

fn unsigned<'a>(value: Option<u64>) -> Outcome<'a> {
    value
        .map(Value::Uint)
        .ok_or_else(|| EvalError::new("unsigned integer overflow"))
}

fn duration<'a>(value: Option<i64>) -> Outcome<'a> {
    value
        .map(Value::Duration)
        .ok_or_else(|| EvalError::new("duration overflow"))
}

fn moved<'a>(time: crate::time::Time, nanos: Option<i64>) -> Outcome<'a> {
    nanos
        .and_then(|nanos| time.moved(nanos))
        .map(Value::Timestamp)
        .ok_or_else(|| EvalError::new("timestamp overflow"))
}

fn negate<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Int(value)] => integer(value.checked_neg()),
        [Value::Double(value)] => Ok(Value::Double(-value)),
        _ => Err(EvalError::no_such_overload()),
    }
}

fn add<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Int(a), Value::Int(b)] => integer(a.checked_add(*b)),
        [Value::Uint(a), Value::Uint(b)] => unsigned(a.checked_add(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a + b)),
        [Value::String(a), Value::String(b)] => {
            let mut joined = String::with_capacity(a.len() + b.len());
            joined.push_str(a);
            joined.push_str(b);
            Ok(Value::text(joined))
        }
        [Value::Bytes(a), Value::Bytes(b)] => Ok(Value::Bytes([&**a, &**b].concat().into())),
        [Value::List(a), Value::List(b)] => super::lists::joined(a, b),
        [Value::Duration(a), Value::Duration(b)] => duration(a.checked_add(*b)),
        [Value::Timestamp(time), Value::Duration(by)] | [Value::Duration(by), Value::Timestamp(time)] => {
            moved(*time, Some(*by))
        }
        _ => Err(EvalError::no_such_overload()),
    }
}

fn subtract<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Int(a), Value::Int(b)] => integer(a.checked_sub(*b)),
        [Value::Uint(a), Value::Uint(b)] => unsigned(a.checked_sub(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a - b)),
        [Value::Duration(a), Value::Duration(b)] => duration(a.checked_sub(*b)),
        [Value::Timestamp(time), Value::Duration(by)] => moved(*time, by.checked_neg()),
        [Value::Timestamp(a), Value::Timestamp(b)] => {
            duration(i64::try_from(a.since_epoch() - b.since_epoch()).ok())
        }
        _ => Err(EvalError::no_such_overload()),
    }
}

fn contains<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    match &args[1] {
        Value::List(list) => {
            for item in list.iter() {
                if item?.equals(&args[0]) {
                    return Ok(Value::Bool(true));
                }
            }
            Ok(Value::Bool(false))
        }
        Value::Map(map) => Ok(Value::Bool(args[0].key().is_ok_and(|key| map.contains(&key)))),
        _ => Err(EvalError::no_such_overload()),
    }
}

/// Returns the element of the list or map `value` at the index or key `by`, if there is one.
fn index<'a>(value: &Value<'a>, by: &Value<'a>) -> Result<Option<Outcome<'a>>, EvalError> {
    match value {
        Value::List(list) => {
            let at = match by {
                Value::Int(at) => *at,
                Value::Uint(at) => i64::try_from(*at).unwrap_or(i64::MAX),
                Value::Double(at) if at.fract() == 0.0 => *at as i64,
                _ => {
                    return Err(EvalError::new(format!(
                        "unsupported index type '{}' in list",
                        by.ty()
                    )));
                }
            };
            Ok(usize::try_from(at).ok().and_then(|at| list.get(at)))
        }
        Value::Map(map) => Ok(map.get(&by.key()?)),
        Value::Object(object) => match by {
            Value::String(name) => Ok(object.fields.get(&**name).cloned().map(Ok)),
            _ => Err(EvalError::no_such_overload()),
        },
        _ => Ok(None),
    }
}

fn missing(value: &Value<'_>, by: &Value<'_>) -> EvalError {
    match by {
        Value::Int(at) if matches!(value.ty(), Type::List(_)) => {
            EvalError::new(format!("index out of bounds: {at}"))
        }
        _ => EvalError::no_such_key(super::conversion::plain(by)),
    }
}

fn optional_index<'a>(value: &Value<'a>, by: &Value<'a>) -> Outcome<'a> {
    Ok(match index(value, by)? {
        Some(found) => Value::some(found?),
        None => Value::none(),
    })
}
