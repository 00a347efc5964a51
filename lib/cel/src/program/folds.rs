//! Evaluates comprehensions, the macros that iterate over lists and maps.
//!
//! Upstream expands each comprehension to a loop with an accumulator.
//! This module charges the cost of that loop.

use super::Run;
use crate::ast::{Fold, FoldKind};
use crate::cost;
use crate::error::EvalError;
use crate::library::{insert, insert_all};
use crate::value::{Key, Outcome, Value};
use std::collections::BTreeMap;

/// The intermediate result of a comprehension.
enum Accumulator<'a> {
    /// The result so far of `all` (initially true) or `exists` (initially false), and the first error.
    Open(bool, Option<EvalError>),
    Count(u64),
    Items(Vec<Value<'a>>),
    Entries(BTreeMap<Key<'a>, Value<'a>>),
}

impl<'a> Run<'a> {
    pub(super) fn fold(&mut self, fold: &'a Fold) -> Outcome<'a> {
        let range = self.eval(&fold.range)?;
        let (length, keys) = match &range {
            Value::Map(map) => (map.len(), Some(map.keys())),
            Value::List(list) => (list.len(), None),
            _ => return Err(EvalError::no_such_overload()),
        };
        let mut accumulator = match fold.kind {
            FoldKind::All => Accumulator::Open(true, None),
            FoldKind::Exists => Accumulator::Open(false, None),
            FoldKind::ExistsOne => Accumulator::Count(0),
            FoldKind::Filter | FoldKind::List => {
                self.charge(cost::LIST)?;
                Accumulator::Items(Vec::new())
            }
            FoldKind::Map | FoldKind::MapEntry => {
                self.charge(cost::MAP)?;
                Accumulator::Entries(BTreeMap::new())
            }
        };
        let outside = self.locals.len();
        for at in 0..length {
            let (key, value) = match (&range, &keys) {
                (Value::Map(map), Some(keys)) => {
                    let value = fold.second.as_ref().and_then(|_| map.get(&keys[at]));
                    (Value::from(keys[at].clone()), value)
                }
                (Value::List(list), _) => (Value::length(at), list.get(at)),
                _ => return Err(EvalError::no_such_overload()),
            };
            // A single loop variable is bound to the key of a map or the item of a list.
            if fold.second.is_some() || keys.is_some() {
                self.locals.push(key);
            }
            if fold.second.is_some() || keys.is_none() {
                self.locals.push(value.unwrap_or(Ok(Value::Null))?);
            }
            let more = self.step(fold, &mut accumulator, outside);
            self.locals.truncate(outside);
            if !more? {
                break;
            }
        }
        self.charge(1)?;
        match accumulator {
            Accumulator::Open(_, Some(error)) => Err(error),
            Accumulator::Open(value, None) => Ok(Value::Bool(value)),
            Accumulator::Count(count) => {
                self.charge(1)?;
                Ok(Value::Bool(count == 1))
            }
            Accumulator::Items(items) => Ok(Value::list(items)),
            Accumulator::Entries(entries) => Ok(Value::map(entries)),
        }
    }

    /// Processes one element. Returns false if the result is determined and the loop can stop.
    fn step(
        &mut self,
        fold: &'a Fold,
        accumulator: &mut Accumulator<'a>,
        variable: usize,
    ) -> Result<bool, EvalError> {
        if let Some(filter) = &fold.filter {
            match self.eval(filter)? {
                Value::Bool(true) => {}
                Value::Bool(false) => return self.charge(1).map(|()| true),
                _ => return Err(EvalError::no_such_overload()),
            }
        }
        if let Accumulator::Open(open, failed) = accumulator {
            self.charge(if *open { 3 } else { 4 })?;
            match self.eval(&fold.body) {
                Ok(Value::Bool(value)) if value != *open => {
                    *accumulator = Accumulator::Open(value, None);
                    return Ok(false);
                }
                Ok(Value::Bool(_)) => {}
                Ok(_) => {
                    failed.get_or_insert_with(EvalError::no_such_overload);
                }
                Err(error) if error.is_cost() => return Err(error),
                Err(error) => {
                    failed.get_or_insert(error);
                }
            }
            return Ok(true);
        }
        let body = self.eval(&fold.body)?;
        match (accumulator, fold.kind) {
            (Accumulator::Count(count), _) => match body {
                Value::Bool(true) => {
                    *count += 1;
                    self.charge(2)?;
                }
                Value::Bool(false) => self.charge(1)?,
                _ => return Err(EvalError::no_such_overload()),
            },
            (Accumulator::Items(items), FoldKind::Filter) => match body {
                Value::Bool(true) => {
                    items.push(self.locals[variable].clone());
                    self.charge(cost::LIST + 3)?;
                }
                Value::Bool(false) => self.charge(1)?,
                _ => return Err(EvalError::no_such_overload()),
            },
            (Accumulator::Items(items), _) => {
                items.push(body);
                self.charge(cost::LIST + 2)?;
            }
            (Accumulator::Entries(entries), FoldKind::Map) => {
                insert(entries, self.locals[variable].key()?, body)?;
                self.charge(3)?;
            }
            (Accumulator::Entries(entries), _) => {
                let Value::Map(added) = body else {
                    return Err(EvalError::no_such_overload());
                };
                insert_all(entries, &added)?;
                self.charge(2)?;
            }
            (Accumulator::Open(..), _) => {}
        }
        Ok(true)
    }
}
