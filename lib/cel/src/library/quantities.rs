//! Functions on resource quantities, and comparisons of versions. Follows Kubernetes' `library/quantity.go`.

use super::Function;
use super::strings::one;
use crate::error::EvalError;
use crate::value::{Outcome, Value};
use quantity::Quantity;
use std::cmp::Ordering;
use std::sync::Arc;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "quantity",
        signatures: &["(string) -> quantity"],
        call: |args| {
            one(args, |text| {
                text.parse()
                    .map(made)
                    .map_err(|error: quantity::ParseQuantityError| EvalError::new(error.to_string()))
            })
        },
    },
    Function {
        name: "isQuantity",
        signatures: &["(string) -> bool"],
        call: |args| one(args, |text| Ok(Value::Bool(text.parse::<Quantity>().is_ok()))),
    },
    Function {
        name: "sign",
        signatures: &["quantity.() -> int"],
        call: |args| with(args, |quantity| Ok(Value::Int(quantity.value().signum()))),
    },
    Function {
        name: "isInteger",
        signatures: &["quantity.() -> bool"],
        call: |args| with(args, |quantity| Ok(Value::Bool(whole(quantity).is_some()))),
    },
    Function {
        name: "asInteger",
        signatures: &["quantity.() -> int"],
        call: |args| {
            with(args, |quantity| {
                whole(quantity)
                    .map(Value::Int)
                    .ok_or_else(|| EvalError::new("cannot convert value to integer"))
            })
        },
    },
    Function {
        name: "asApproximateFloat",
        signatures: &["quantity.() -> double"],
        call: |args| {
            with(args, |quantity| {
                Ok(Value::Double(match whole(quantity) {
                    Some(whole) => whole as f64,
                    None => quantity.milli_value() as f64 / 1000.0,
                }))
            })
        },
    },
    Function {
        name: "isGreaterThan",
        signatures: &["quantity.(quantity) -> bool", "semver.(semver) -> bool"],
        call: |args| compared(args, |order| Value::Bool(order.is_gt())),
    },
    Function {
        name: "isLessThan",
        signatures: &["quantity.(quantity) -> bool", "semver.(semver) -> bool"],
        call: |args| compared(args, |order| Value::Bool(order.is_lt())),
    },
    Function {
        name: "compareTo",
        signatures: &["quantity.(quantity) -> int", "semver.(semver) -> int"],
        call: |args| compared(args, |order| Value::Int(order as i64)),
    },
    Function {
        name: "add",
        signatures: &["quantity.(quantity) -> quantity", "quantity.(int) -> quantity"],
        call: |args| joined(args, |a, b| a + b),
    },
    Function {
        name: "sub",
        signatures: &["quantity.(quantity) -> quantity", "quantity.(int) -> quantity"],
        call: |args| joined(args, |a, b| a - b),
    },
];

fn made<'a>(quantity: Quantity) -> Value<'a> {
    Value::Quantity(Arc::new(quantity))
}

/// Returns the quantity as an integer, if it is a whole number that fits in an `i64`.
fn whole(quantity: &Quantity) -> Option<i64> {
    let value = quantity.value();
    (quantity.is_integer() && Quantity::from_int(value) == *quantity).then_some(value)
}

fn with<'a>(args: &[Value<'a>], work: impl FnOnce(&Quantity) -> Outcome<'a>) -> Outcome<'a> {
    match args {
        [Value::Quantity(quantity)] => work(quantity),
        _ => Err(EvalError::no_such_overload()),
    }
}

fn compared<'a>(args: &[Value<'a>], result: fn(Ordering) -> Value<'a>) -> Outcome<'a> {
    match args {
        [Value::Quantity(a), Value::Quantity(b)] => Ok(result(a.cmp(b))),
        [Value::Semver(a), Value::Semver(b)] => Ok(result(a.cmp_precedence(b))),
        _ => Err(EvalError::no_such_overload()),
    }
}

fn joined<'a>(args: &[Value<'a>], join: fn(Quantity, Quantity) -> Quantity) -> Outcome<'a> {
    match args {
        [Value::Quantity(a), Value::Quantity(b)] => Ok(made(join(**a, **b))),
        [Value::Quantity(a), Value::Int(b)] => Ok(made(join(**a, Quantity::from_int(*b)))),
        _ => Err(EvalError::no_such_overload()),
    }
}
