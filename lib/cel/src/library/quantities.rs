//! Functions on resource quantities, and comparisons of versions. Follows Kubernetes' `library/quantity.go`.

use super::Function;
use super::strings::one;
use crate::error::EvalError;
use crate::value::{Amount, Outcome, Value};
use quantity::Quantity;
use std::cmp::Ordering;
use std::sync::Arc;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "quantity",
        signatures: &["(string) -> quantity"],
        call: |args| {
            one(args, |text| {
                Amount::parse(text)
                    .map(made)
                    .map_err(|error| EvalError::new(error.to_string()))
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
        // Only stored expressions may use the member function.
        signatures: &["(quantity) -> int", "quantity.() -> int"],
        call: |args| with(args, |amount| Ok(Value::Int(amount.quantity.value().signum()))),
    },
    Function {
        name: "isInteger",
        signatures: &["quantity.() -> bool"],
        call: |args| with(args, |amount| Ok(Value::Bool(amount.integer().is_some()))),
    },
    Function {
        name: "asInteger",
        signatures: &["quantity.() -> int"],
        call: |args| {
            with(args, |amount| {
                amount
                    .integer()
                    .map(Value::Int)
                    .ok_or_else(|| EvalError::new("cannot convert value to integer"))
            })
        },
    },
    Function {
        name: "asApproximateFloat",
        signatures: &["quantity.() -> double"],
        call: |args| with(args, |amount| Ok(Value::Double(amount.approximate()))),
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

fn made<'a>(amount: Amount) -> Value<'a> {
    Value::Quantity(Arc::new(amount))
}

fn with<'a>(args: &[Value<'a>], work: impl FnOnce(&Amount) -> Outcome<'a>) -> Outcome<'a> {
    match args {
        [Value::Quantity(quantity)] => work(quantity),
        _ => Err(EvalError::no_such_overload()),
    }
}

fn compared<'a>(args: &[Value<'a>], result: fn(Ordering) -> Value<'a>) -> Outcome<'a> {
    match args {
        [Value::Quantity(a), Value::Quantity(b)] => Ok(result(a.quantity.cmp(&b.quantity))),
        [Value::Semver(a), Value::Semver(b)] => Ok(result(a.cmp_precedence(b))),
        _ => Err(EvalError::no_such_overload()),
    }
}

fn joined<'a>(args: &[Value<'a>], join: fn(Quantity, Quantity) -> Quantity) -> Outcome<'a> {
    match args {
        [Value::Quantity(a), Value::Quantity(b)] => Ok(made(a.joined(**b, join))),
        [Value::Quantity(a), Value::Int(b)] => Ok(made(a.joined(Amount::from_int(*b), join))),
        _ => Err(EvalError::no_such_overload()),
    }
}
