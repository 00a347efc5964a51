//! Map insertion, which the macros `transformMap` and `transformMapEntry` use.

use crate::error::EvalError;
use crate::value::{Key, MapValue, Outcome, Value};
use std::collections::BTreeMap;

/// Inserts an entry, and fails if the key already exists.
pub(crate) fn insert<'a>(
    entries: &mut BTreeMap<Key<'a>, Value<'a>>,
    key: Key<'a>,
    value: Value<'a>,
) -> Result<(), EvalError> {
    if entries.contains_key(&key) {
        let key = super::conversion::plain(&key.into());
        return Err(EvalError::new(format!("insert failed: key {key} already exists")));
    }
    entries.insert(key, value);
    Ok(())
}

/// Inserts all entries of one map into another.
pub(crate) fn insert_all<'a>(
    entries: &mut BTreeMap<Key<'a>, Value<'a>>,
    added: &MapValue<'a>,
) -> Result<(), EvalError> {
    for key in added.keys() {
        let value: Outcome<'a> = added.get(&key).unwrap_or(Ok(Value::Null));
        insert(entries, key, value?)?;
    }
    Ok(())
}
