//! Set operations on lists. Follows `ext/sets.go`.

use super::Function;
use super::lists::items;
use crate::error::EvalError;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "sets.contains",
        signatures: &["(list<A>, list<A>) -> bool"],
        call: |args| Ok(Value::Bool(within(&items(&args[1..])?, &items(args)?))),
    },
    Function {
        name: "sets.equivalent",
        signatures: &["(list<A>, list<A>) -> bool"],
        call: |args| {
            let a = items(args)?;
            let b = items(&args[1..])?;
            Ok(Value::Bool(within(&a, &b) && within(&b, &a)))
        },
    },
    Function {
        name: "sets.intersects",
        signatures: &["(list<A>, list<A>) -> bool"],
        call: |args| -> Result<_, EvalError> {
            let a = items(args)?;
            let b = items(&args[1..])?;
            Ok(Value::Bool(
                a.iter().any(|item| b.iter().any(|other| item.equals(other))),
            ))
        },
    },
];

/// Whether every item of `a` is in `b`.
fn within(a: &[Value<'_>], b: &[Value<'_>]) -> bool {
    a.iter().all(|item| b.iter().any(|other| item.equals(other)))
}
