//! Reads a `KubeletConfiguration` as flags. Each field works, or is refused with a reason.
//!
//! An empty field is always accepted, and a duration of `0s` has Trireme's default. The fields of flags that
//! only `trireme run agent` has, such as `cluster-dns`, belong in `agent.yaml`.

mod catalogue;
#[cfg(test)]
mod tests;

use super::{has_flag, value};
use anyhow::ensure;
use catalogue::{Verdict, verdict};
use clap::Command;
use serde_json::Value;

pub(super) const KIND: &str = "KubeletConfiguration";
const API_VERSION: &str = "kubelet.config.k8s.io/v1beta1";

/// Why a field can't become a flag of the command.
#[derive(Debug, thiserror::Error)]
enum FieldError {
    #[error("set `{flag}` in agent.yaml afterwards")]
    NoFlag { flag: String },
    #[error(transparent)]
    Value(#[from] value::ValueError),
}

pub(super) fn sets_up_a_node(command: &Command) -> bool {
    has_flag(command, "max-pods")
}

/// Converts the fields to flags of `command`, skipping those that are already `given`.
/// The error lists all refusals.
pub(super) fn flags(
    command: &Command,
    document: &Value,
    given: &dyn Fn(&str) -> bool,
) -> anyhow::Result<Vec<String>> {
    ensure!(
        document["apiVersion"] == API_VERSION,
        "apiVersion: expected {API_VERSION}"
    );
    let mut flags = Vec::new();
    let mut refusals = Vec::new();
    for (field, value) in document.as_object().into_iter().flatten() {
        match verdict(field) {
            None if field == "apiVersion" || field == "kind" => {}
            None => refusals.push(format!("{field}: unknown field")),
            Some(Verdict::Flag(flag)) if given(flag) => {}
            Some(Verdict::Flag(flag)) => match word(command, field, flag, value) {
                Ok(word) => flags.extend(word),
                Err(why) => refusals.push(format!("{field}: {why}")),
            },
            Some(fixed) => check_fixed(field, value, fixed, &mut refusals),
        }
    }
    ensure!(
        refusals.is_empty(),
        "the agent can't follow these fields:\n  {}",
        refusals.join("\n  ")
    );
    Ok(flags)
}

/// Returns the flag that stands for a field of the kubelet.
pub(super) fn flag(field: &str) -> Option<&'static str> {
    match verdict(field)? {
        Verdict::Flag(flag) => Some(flag),
        Verdict::Fixed { .. } => None,
    }
}

/// Explains a key that names a setting of the kubelet, as a field or as a flag.
pub(super) fn advice(key: &str) -> Option<String> {
    let letters = key.replace('-', "");
    match catalogue::all()
        .find(|(field, _)| field.eq_ignore_ascii_case(&letters))?
        .1
    {
        Verdict::Flag(flag) => Some(format!("in agent.yaml, this setting is `{flag}`")),
        Verdict::Fixed { reason, .. } => Some(reason.to_owned()),
    }
}

/// Returns the word of the command line for a field, unless the field is unset.
fn word(command: &Command, field: &str, flag: &str, value: &Value) -> Result<Option<String>, FieldError> {
    let mut text = text(value);
    match (field, text.as_str()) {
        _ if value.is_null() => return Ok(None),
        ("evictionHard" | "evictionSoft", _) => text = text.replace('=', "<"),
        ("resolvConf", "") => text = "/dev/null".to_owned(),
        // Go can tell a zero in these fields from an absent value.
        ("imageGCHighThresholdPercent" | "imageGCLowThresholdPercent" | "containerLogMaxFiles", _) => {}
        (_, "" | "0" | "0s" | "false") => return Ok(None),
        _ => {}
    }
    let argument = command
        .get_arguments()
        .find(|argument| argument.get_long() == Some(flag));
    let argument = argument.ok_or_else(|| FieldError::NoFlag {
        flag: flag.to_owned(),
    })?;
    let text = value::checked(argument, text)?;
    Ok(Some(if argument.get_action().takes_values() {
        format!("--{flag}={text}")
    } else {
        format!("--{flag}")
    }))
}

fn check_fixed(path: &str, given: &Value, fixed: Verdict, refusals: &mut Vec<String>) {
    if let Some(fields) = given.as_object() {
        for (name, given) in fields {
            let path = format!("{path}.{name}");
            check_fixed(&path, given, verdict(&path).unwrap_or(fixed), refusals);
        }
    } else if let Verdict::Fixed { value, reason } = fixed {
        match (text(given).as_str(), value) {
            ("" | "0s", _) | ("0" | "false", None) => {}
            (given, Some(value)) if given == value => {}
            _ => refusals.push(format!("{path}: {reason}")),
        }
    }
}

/// Returns a value in the syntax of the kubelet's flags.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        Value::Object(taint) if taint.contains_key("effect") => {
            format!(
                "{}={}:{}",
                text(&value["key"]),
                text(&value["value"]),
                text(&value["effect"])
            )
        }
        Value::Object(entries) => entries
            .iter()
            .map(|(key, value)| format!("{key}={}", text(value)))
            .collect::<Vec<_>>()
            .join(","),
        other => other.to_string(),
    }
}
