//! List functions. Follows Kubernetes' `library/lists.go` and `ext/lists.go` (version 3).

use super::Function;
use crate::decl::ListKind;
use crate::error::EvalError;
use crate::value::{List, MapValue, Outcome, Value};
use std::cmp::Ordering;

/// The longest list that `lists.range` creates. Even the largest API request can't hold more items than this.
const MAX_ITEMS: i64 = 3 << 20;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "isSorted",
        signatures: &[
            "list<int>.() -> bool",
            "list<uint>.() -> bool",
            "list<double>.() -> bool",
            "list<bool>.() -> bool",
            "list<duration>.() -> bool",
            "list<timestamp>.() -> bool",
            "list<string>.() -> bool",
            "list<bytes>.() -> bool",
        ],
        call: |args| {
            let items = items(args)?;
            for pair in items.windows(2) {
                if order(&pair[0], &pair[1])?.is_gt() {
                    return Ok(Value::Bool(false));
                }
            }
            Ok(Value::Bool(true))
        },
    },
    Function {
        name: "sum",
        signatures: &["list<int>.() -> int"],
        call: |args| sum(args, Value::Int(0)),
    },
    Function {
        name: "sum",
        signatures: &["list<uint>.() -> uint"],
        call: |args| sum(args, Value::Uint(0)),
    },
    Function {
        name: "sum",
        signatures: &["list<double>.() -> double"],
        call: |args| sum(args, Value::Double(0.0)),
    },
    Function {
        name: "sum",
        signatures: &["list<duration>.() -> duration"],
        call: |args| sum(args, Value::Duration(0)),
    },
    Function {
        name: "min",
        signatures: COMPARED,
        call: |args| extreme(args, "min", Ordering::Less),
    },
    Function {
        name: "max",
        signatures: COMPARED,
        call: |args| extreme(args, "max", Ordering::Greater),
    },
    Function {
        name: "indexOf",
        signatures: &["list<A>.(A) -> int"],
        call: |args| {
            let at = items(args)?.iter().position(|item| item.equals(&args[1]));
            Ok(at.map_or(Value::Int(-1), Value::length))
        },
    },
    Function {
        name: "lastIndexOf",
        signatures: &["list<A>.(A) -> int"],
        call: |args| {
            let at = items(args)?.iter().rposition(|item| item.equals(&args[1]));
            Ok(at.map_or(Value::Int(-1), Value::length))
        },
    },
    Function {
        name: "slice",
        signatures: &["list<A>.(int, int) -> list<A>"],
        call: slice,
    },
    Function {
        name: "flatten",
        signatures: &["list<list<A>>.() -> list<A>"],
        call: |args| flattened(args, 1),
    },
    Function {
        name: "flatten",
        signatures: &["list<dyn>.(int) -> list<dyn>"],
        call: |args| match args[1] {
            Value::Int(depth) if depth >= 0 => flattened(args, depth),
            _ => Err(EvalError::new("level must be non-negative")),
        },
    },
    Function {
        name: "sort",
        signatures: SORTED,
        call: |args| sorted(&items(args)?, &items(args)?),
    },
    Function {
        name: "@sortByAssociatedKeys",
        signatures: &[
            "list<A>.(list<int>) -> list<A>",
            "list<A>.(list<uint>) -> list<A>",
            "list<A>.(list<double>) -> list<A>",
            "list<A>.(list<bool>) -> list<A>",
            "list<A>.(list<duration>) -> list<A>",
            "list<A>.(list<timestamp>) -> list<A>",
            "list<A>.(list<string>) -> list<A>",
            "list<A>.(list<bytes>) -> list<A>",
        ],
        call: |args| sorted(&items(args)?, &items(&args[1..])?),
    },
    Function {
        name: "lists.range",
        signatures: &["(int) -> list<int>"],
        call: |args| match args[0] {
            Value::Int(end) if end <= MAX_ITEMS => Ok(Value::list((0..end).map(Value::Int).collect())),
            _ => Err(EvalError::new(format!(
                "lists.range: the size must be at most {MAX_ITEMS}"
            ))),
        },
    },
    Function {
        name: "reverse",
        signatures: &["list<A>.() -> list<A>"],
        call: |args| {
            let mut items = items(args)?;
            items.reverse();
            Ok(Value::list(items))
        },
    },
    Function {
        name: "distinct",
        signatures: &["list<A>.() -> list<A>"],
        call: |args| {
            let mut found: Vec<Value<'_>> = Vec::new();
            for item in items(args)? {
                if !found.iter().any(|known| known.equals(&item)) {
                    found.push(item);
                }
            }
            Ok(Value::list(found))
        },
    },
];

const COMPARED: &[&str] = &[
    "list<int>.() -> int",
    "list<uint>.() -> uint",
    "list<double>.() -> double",
    "list<bool>.() -> bool",
    "list<duration>.() -> duration",
    "list<timestamp>.() -> timestamp",
    "list<string>.() -> string",
    "list<bytes>.() -> bytes",
];

const SORTED: &[&str] = &[
    "list<int>.() -> list<int>",
    "list<uint>.() -> list<uint>",
    "list<double>.() -> list<double>",
    "list<bool>.() -> list<bool>",
    "list<duration>.() -> list<duration>",
    "list<timestamp>.() -> list<timestamp>",
    "list<string>.() -> list<string>",
    "list<bytes>.() -> list<bytes>",
];

pub(super) fn items<'a>(args: &[Value<'a>]) -> Result<Vec<Value<'a>>, EvalError> {
    match args.first() {
        Some(Value::List(list)) => Ok(list.items()?.into_owned()),
        _ => Err(EvalError::no_such_overload()),
    }
}

fn order(a: &Value<'_>, b: &Value<'_>) -> Result<Ordering, EvalError> {
    a.compare(b).ok_or_else(EvalError::no_such_overload)
}

fn sum<'a>(args: &[Value<'a>], zero: Value<'a>) -> Outcome<'a> {
    let add = super::overloads("_+_").expect("the `+` operator is always declared")[0].call;
    items(args)?
        .into_iter()
        .try_fold(zero, |sum, item| add(&[sum, item]))
}

fn extreme<'a>(args: &[Value<'a>], name: &str, wanted: Ordering) -> Outcome<'a> {
    let mut items = items(args)?.into_iter();
    let mut best = items
        .next()
        .ok_or_else(|| EvalError::new(format!("{name} called on empty list")))?;
    for item in items {
        if order(&item, &best)? == wanted {
            best = item;
        }
    }
    Ok(best)
}

fn slice<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    let (items, [Value::Int(start), Value::Int(end)]) = (items(args)?, &args[1..]) else {
        return Err(EvalError::no_such_overload());
    };
    let error = |why: String| Err(EvalError::new(format!("cannot slice({start}, {end}), {why}")));
    let (Ok(from), Ok(to)) = (usize::try_from(*start), usize::try_from(*end)) else {
        return error("negative indexes not supported".to_owned());
    };
    if from > to {
        return error("start index must be less than or equal to end index".to_owned());
    }
    if to > items.len() {
        return error(format!("list is length {}", items.len()));
    }
    Ok(Value::list(items[from..to].to_vec()))
}

fn flattened<'a>(args: &[Value<'a>], depth: i64) -> Outcome<'a> {
    fn add<'a>(list: &List<'a>, depth: i64, found: &mut Vec<Value<'a>>) -> Result<(), EvalError> {
        for item in list.iter() {
            match item? {
                Value::List(inner) if depth > 0 => add(&inner, depth - 1, found)?,
                item => found.push(item),
            }
        }
        Ok(())
    }
    let Value::List(list) = &args[0] else {
        return Err(EvalError::no_such_overload());
    };
    let mut found = Vec::new();
    add(list, depth, &mut found)?;
    Ok(Value::list(found))
}

fn sorted<'a>(items: &[Value<'a>], keys: &[Value<'a>]) -> Outcome<'a> {
    let mut indexes: Vec<usize> = (0..items.len().min(keys.len())).collect();
    if keys.windows(2).any(|pair| pair[0].ty() != pair[1].ty()) {
        return Err(EvalError::new("list elements must have the same type"));
    }
    // Sorting needs a total order, so NaN comes last.
    let is_nan = |at: &usize| matches!(keys[*at], Value::Double(number) if number.is_nan());
    indexes.sort_by(|a, b| {
        keys[*a]
            .compare(&keys[*b])
            .unwrap_or_else(|| is_nan(a).cmp(&is_nan(b)))
    });
    Ok(Value::list(
        indexes.into_iter().map(|index| items[index].clone()).collect(),
    ))
}

/// Concatenates two lists. Lists of type `set` or `map` are merged as in server-side apply.
pub(super) fn joined<'a>(a: &List<'a>, b: &List<'a>) -> Outcome<'a> {
    let mut items = a.items()?.into_owned();
    let added = b.items()?;
    match a.kind() {
        None | Some(ListKind::Atomic) => items.extend(added.iter().cloned()),
        Some(ListKind::Set) => {
            for item in added.iter() {
                if !items.iter().any(|known| known.equals(item)) {
                    items.push(item.clone());
                }
            }
        }
        Some(ListKind::Map(keys)) => {
            for item in added.iter() {
                match items.iter_mut().find(|known| same_keys(known, item, keys)) {
                    Some(known) => *known = item.clone(),
                    None => items.push(item.clone()),
                }
            }
        }
    }
    Ok(Value::list(items))
}

fn same_keys(a: &Value<'_>, b: &Value<'_>, keys: &[String]) -> bool {
    let (Value::Map(MapValue::Json(a, _)), Value::Map(MapValue::Json(b, _))) = (a, b) else {
        return false;
    };
    keys.iter().all(|key| a.get(key) == b.get(key))
}
