//! The JSON schema of the cluster file, for editors and linters. It is derived from the flags.

use super::{API_VERSION, KIND, Section};
use crate::config_file::value::separator;
use clap::{Arg, ArgAction};
use serde_json::{Map, Value, json};
use std::any::TypeId;

/// Returns the schema.
pub fn schema() -> Value {
    let mut machine = section_schema(
        Section::Machines,
        "A machine. Its settings take precedence over those of `nodes`",
    );
    machine["required"] = json!(["name"]);
    machine["properties"]["name"] =
        json!({"type": "string", "description": "The machine's host name, or its --name"});
    machine["properties"]["role"] = json!({"enum": ["server", "node", "store", "worker", "control-plane"], "default": "node", "description": "The machine's role"});
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "A Trireme cluster",
        "type": "object",
        "required": ["apiVersion", "kind"],
        "additionalProperties": false,
        "properties": {
            "apiVersion": {"const": API_VERSION},
            "kind": {"const": KIND},
            "metadata": super::metadata::schema(),
            "servers": section_schema(Section::Servers, "The settings of all servers"),
            "nodes": section_schema(Section::Nodes, "The settings of all nodes, including those on servers"),
            "addons": {"type": ["array", "null"], "items": {"type": "string"}, "description": "The add-ons; others are disabled"},
            "release": release_schema(),
            "machines": {"type": ["array", "null"], "items": machine},
            "backups": super::backups::schema(),
        },
    })
}

fn release_schema() -> Value {
    let binary = |description: &str| {
        json!({
            "type": ["object", "null"],
            "description": description,
            "additionalProperties": false,
            "properties": {
                "from": {"type": "string", "pattern": "^(/|https://)", "description": "A URL, or a path on each machine"},
                "sha256": {"type": "string", "pattern": "^[0-9a-fA-F]{64}$", "description": "SHA-256 digest of the binary"},
            },
            "dependencies": {"from": ["sha256"], "sha256": ["from"]},
        })
    };
    let mut release = binary("The program that all machines run");
    for name in trireme_host::architecture::ALL {
        release["properties"][name] = binary(&format!(
            "The binary for {name} machines, in place of a single one"
        ));
    }
    release
}

fn section_schema(section: Section, description: &str) -> Value {
    let keys = section.keys();
    let properties = keys
        .iter()
        .filter_map(|flag| Some((flag.get_long()?.to_owned(), flag_schema(flag))));
    json!({
        "type": ["object", "null"],
        "description": description,
        "additionalProperties": false,
        "properties": properties.collect::<Map<_, _>>(),
    })
}

fn flag_schema(flag: &Arg) -> Value {
    let parsed = flag.get_value_parser().type_id();
    let integers = [
        TypeId::of::<u32>(),
        TypeId::of::<u64>(),
        TypeId::of::<i64>(),
        TypeId::of::<usize>(),
    ];
    let possible = flag.get_possible_values();
    let one = if matches!(flag.get_action(), ArgAction::SetTrue) || parsed == TypeId::of::<bool>() {
        json!({"type": "boolean"})
    } else if !possible.is_empty() {
        json!({"enum": possible.iter().map(|value| value.get_name()).collect::<Vec<_>>()})
    } else if integers.iter().any(|integer| parsed == *integer) {
        json!({"type": "integer"})
    } else {
        json!({"type": ["string", "number"]})
    };
    let mut schema = match flag.get_action() {
        ArgAction::Append if separator(flag).is_some() => {
            json!({"anyOf": [one, {"type": "array", "items": one}, {"type": "object"}]})
        }
        ArgAction::Append => json!({"anyOf": [one, {"type": "array", "items": one}]}),
        _ => one,
    };
    schema["description"] = flag
        .get_help()
        .map(ToString::to_string)
        .unwrap_or_default()
        .into();
    schema
}
