//! Splits and joins JSON texts one level at a time. Unlike `serde_json::Value`, this works at any depth.

use serde::de::IgnoredAny;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The keys of an object, with the JSON texts of their values.
pub(crate) type Members<'a> = BTreeMap<String, Cow<'a, str>>;

pub(crate) fn members(json: &str) -> Option<Members<'_>> {
    let mut members = Members::new();
    for_each_member(json, |key, value| drop(members.insert(key, value.into())))?;
    Some(members)
}

/// Returns the part of `json` that is the value of `key`.
pub(super) fn member<'a>(json: &'a str, key: &str) -> Option<&'a str> {
    let mut found = None;
    for_each_member(json, |name, value| {
        found = (name == key).then_some(value).or(found)
    })?;
    found
}

pub(super) fn items(json: &str) -> Option<impl Iterator<Item = &str>> {
    let mut items = Vec::new();
    for_each(json, '[', ']', |rest| {
        let (item, rest) = split_value(rest)?;
        items.push(item);
        Some(rest)
    })?;
    Some(items.into_iter())
}

fn for_each_member<'a>(json: &'a str, mut visit: impl FnMut(String, &'a str)) -> Option<()> {
    for_each(json, '{', '}', |rest| {
        let (key, rest) = split_value(rest)?;
        let (value, rest) = split_value(after(rest, ':')?)?;
        visit(string(key)?, value);
        Some(rest)
    })
}

/// Calls `read` at each entry of a list or an object. It returns the text after that entry.
fn for_each<'a>(
    json: &'a str,
    open: char,
    close: char,
    mut read: impl FnMut(&'a str) -> Option<&'a str>,
) -> Option<()> {
    let mut rest = after(json, open)?;
    if after(rest, close).is_none() {
        rest = read(rest)?;
        while let Some(entry) = after(rest, ',') {
            rest = read(entry)?;
        }
    }
    after(rest, close)?.trim_ascii().is_empty().then_some(())
}

fn after(json: &str, token: char) -> Option<&str> {
    json.trim_ascii_start().strip_prefix(token)
}

/// Splits a text after its first value. `serde_json`'s `RawValue` would scan that value twice, and reject
/// one of [`RESERVED_KEYS`](super::stand_ins::RESERVED_KEYS) in it.
fn split_value(json: &str) -> Option<(&str, &str)> {
    let json = json.trim_ascii_start();
    let mut values = serde_json::Deserializer::from_str(json).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    json.split_at_checked(values.byte_offset())
}

pub(super) fn string(json: &str) -> Option<String> {
    serde_json::from_str(json).ok()
}

pub(super) fn string_at(json: &str, path: &[&str]) -> Option<String> {
    match path {
        [] => string(json),
        [key, rest @ ..] => string_at(member(json, key)?, rest),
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

#[cfg(test)]
mod tests {
    use super::{items, member, members};

    #[test]
    fn a_text_is_split_into_its_values_as_they_are_written() {
        let reserved = r#"{"$serde_json::private::RawValue":1}"#;
        let values = ["-1.50", "null", r#""é\"],""#, "[ 1, {} ]", reserved, "true"];
        let list = format!(" [{} ]\n", values.join(" , "));
        assert_eq!(items(&list).unwrap().collect::<Vec<_>>(), values);
        for value in values {
            let object = format!(r#"{{"a":0,"\u0061" : {value},"b":{value}}}"#);
            assert_eq!([member(&object, "a"), member(&object, "b")], [Some(value); 2]);
            assert_eq!(
                members(&object).unwrap().into_values().collect::<Vec<_>>(),
                [value; 2]
            );
        }
        assert_eq!(items("[ ]").unwrap().count(), 0);
        assert_eq!(member("{}", "a"), None);
    }

    #[test]
    fn invalid_json_is_not_split() {
        for text in [
            "", "1", "[", "[1", "[1,]", "[,1]", "[1 2]", "[1]]", "[1}", "[nul]", "[[1]",
        ] {
            assert!(items(text).is_none(), "{text}");
        }
        for text in [
            "[]",
            "{",
            "{1:2}",
            r#"{"a"}"#,
            r#"{"a":}"#,
            r#"{"a":1,}"#,
            r#"{"a":1}{}"#,
        ] {
            assert!(members(text).is_none(), "{text}");
        }
    }
}
