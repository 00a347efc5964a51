//! Functions on optional values. Follows version 2 of the optional types in `cel/library.go`.
//!
//! The interpreter short-circuits `or` and `orValue`, so the implementations here are only called
//! on an empty optional.

use super::Function;
use super::lists::items;
use crate::error::EvalError;
use crate::value::{Outcome, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "optional.of",
        signatures: &["(A) -> optional<A>"],
        call: |args| Ok(Value::some(args[0].clone())),
    },
    Function {
        name: "optional.ofNonZeroValue",
        signatures: &["(A) -> optional<A>"],
        call: |args| {
            let value = Some(&args[0]).filter(|value| !is_zero(value));
            Ok(value.cloned().map_or(Value::none(), Value::some))
        },
    },
    Function {
        name: "optional.none",
        signatures: &["() -> optional<A>"],
        call: |_| Ok(Value::none()),
    },
    Function {
        name: "value",
        signatures: &["optional<A>.() -> A"],
        call: |args| match &args[0] {
            Value::Optional(Some(value)) => Ok((**value).clone()),
            Value::Optional(None) => Err(EvalError::new("optional.none() dereference")),
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "hasValue",
        signatures: &["optional<A>.() -> bool"],
        call: |args| Ok(Value::Bool(matches!(args[0], Value::Optional(Some(_))))),
    },
    Function {
        name: "or",
        signatures: &["optional<A>.(optional<A>) -> optional<A>"],
        call: |args| Ok(args[1].clone()),
    },
    Function {
        name: "orValue",
        signatures: &["optional<A>.(A) -> A"],
        call: |args| Ok(args[1].clone()),
    },
    Function {
        name: "first",
        signatures: &["list<A>.() -> optional<A>"],
        call: |args| Ok(Value::Optional(items(args)?.into_iter().next().map(Into::into))),
    },
    Function {
        name: "last",
        signatures: &["list<A>.() -> optional<A>"],
        call: |args| Ok(Value::Optional(items(args)?.pop().map(Into::into))),
    },
    Function {
        name: "optional.unwrap",
        signatures: &["(list<optional<A>>) -> list<A>"],
        call: unwrapped,
    },
    Function {
        name: "unwrapOpt",
        signatures: &["list<optional<A>>.() -> list<A>"],
        call: unwrapped,
    },
];

fn unwrapped<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    let found = items(args)?.into_iter().filter_map(|item| match item {
        Value::Optional(value) => value.map(|value| Ok((*value).clone())),
        other => Some(Err(EvalError::new(format!(
            "value of type {} is not optional",
            other.ty()
        )))),
    });
    Ok(Value::list(found.collect::<Result<_, _>>()?))
}

fn is_zero(value: &Value<'_>) -> bool {
    match value {
        Value::Null | Value::Bool(false) | Value::Int(0) | Value::Uint(0) | Value::Duration(0) => true,
        Value::Double(value) => *value == 0.0,
        Value::String(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::List(list) => list.is_empty(),
        Value::Map(map) => map.is_empty(),
        Value::Object(object) => object.fields.is_empty(),
        Value::Optional(value) => value.is_none(),
        _ => false,
    }
}
