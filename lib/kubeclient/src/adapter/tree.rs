//! Splits and joins JSON texts one level at a time. Unlike `serde_json::Value`, this works at any depth.

use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The keys of an object, with the JSON texts of their values.
pub(super) type Members<'a> = BTreeMap<String, Cow<'a, str>>;

pub(super) fn members(json: &str) -> Option<Members<'_>> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
    Some(
        members
            .into_iter()
            .map(|(key, value)| (key, value.get().into()))
            .collect(),
    )
}

pub(super) fn items(json: &str) -> Option<impl Iterator<Item = &str>> {
    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    Some(items.into_iter().map(RawValue::get))
}

pub(super) fn string(json: &str) -> Option<String> {
    serde_json::from_str(json).ok()
}

pub(super) fn string_at(json: &str, path: &[&str]) -> Option<String> {
    match path {
        [] => string(json),
        [key, rest @ ..] => string_at(members(json)?.get(*key)?, rest),
    }
}

/// Returns `json` with a string set at `path`. Missing parent objects are created.
pub(super) fn with_string_at(json: &str, path: &[&str], text: &str) -> String {
    let [key, rest @ ..] = path else {
        return quoted(text);
    };
    let mut members = members(json).unwrap_or_default();
    let member = members.entry((*key).to_owned()).or_default();
    *member = with_string_at(member, rest, text).into();
    object(&members)
}

pub(super) fn object(members: &Members<'_>) -> String {
    let members = members
        .iter()
        .map(|(key, value)| format!("{}:{value}", quoted(key)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

pub(super) fn array<'a>(items: impl Iterator<Item = Cow<'a, str>>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(","))
}

pub(super) fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// Returns an object's `namespace/name`, or its name if it is cluster-scoped.
pub(super) fn name_of(object: &str) -> String {
    let parts = ["namespace", "name"].map(|key| string_at(object, &["metadata", key]));
    parts.into_iter().flatten().collect::<Vec<_>>().join("/")
}
