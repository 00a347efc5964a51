//! Generates `docs/configuration.md` from the flags and from the JSON schema of the cluster file.

use super::flags::{self, Description};
use super::markdown::{code, link, row, table};
use clap::{Arg, ArgAction, Command};
use serde_json::Value;
use std::collections::BTreeMap;
use trireme_config::config_file::{cluster, has_flag};

const COLUMNS: [&str; 4] = ["key", "value", "default", "description"];
/// The commands whose configuration files `init` and `join` write.
const ROLES: [&str; 2] = ["server", "agent"];

const INTRODUCTION: &str = "\
# Configuration reference

This page lists the keys of [`server.yaml`](#serveryaml), [`agent.yaml`](#agentyaml) and the
[cluster file](#cluster-file). `trireme init` and `trireme join` write the first two to `/etc/trireme`.

A configuration file is a YAML map that a command reads with `--config FILE`. Its keys are the command's flags
without the leading hyphens. A flag without a value is a boolean, and a repeatable flag takes a list or a
single value. The command line takes precedence, and an unknown key is an error. Commands that set up a node
also accept a [`KubeletConfiguration`](settings.md).";

const CLUSTER_FILE: &str = "\
## Cluster file

A [cluster file](cluster-file.md) describes a whole cluster, for `trireme init`, `trireme join`,
`trireme apply` and `trireme up`. `trireme apply --schema` prints its JSON schema.";

/// Returns the Markdown blocks of the page.
pub fn page(program: &Command) -> Vec<String> {
    let readers = crate::cli::tests::all(program, "")
        .into_iter()
        .filter(|(_, command)| has_flag(command, "config"));
    let mut links: Vec<_> = readers.map(|(path, _)| link("commands.md", &path)).collect();
    links.sort();
    let mut blocks = vec![
        INTRODUCTION.to_owned(),
        format!("These commands take `--config`: {}.", links.join(", ")),
    ];
    for role in ROLES {
        blocks.push(format!("## {role}.yaml"));
        for group in flags::groups(find(program, role).expect("a role")) {
            let keys = group
                .flags
                .into_iter()
                .filter(|flag| flag.get_long() != Some("config"));
            blocks.extend(group.heading.map(|heading| format!("### {heading} ({role})")));
            blocks.push(table(&COLUMNS, &keys.map(flag_row).collect::<Vec<_>>()));
        }
    }
    blocks.push(CLUSTER_FILE.to_owned());
    blocks.extend(section(program, &cluster::schema(), ""));
    blocks
}

/// Describes a map of the cluster file, and then the maps in it.
fn section(program: &Command, schema: &Value, prefix: &str) -> Vec<String> {
    // The order of a JSON map depends on the features of serde_json.
    let properties: BTreeMap<_, _> = schema["properties"]
        .as_object()
        .expect("a map")
        .into_iter()
        .collect();
    let mut rows = Vec::new();
    let mut shared: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut nested = Vec::new();
    let roles = if prefix == "servers." {
        ROLES
    } else {
        ["agent", "server"]
    };
    for (key, property) in properties {
        if let Some(role) = roles
            .into_iter()
            .find(|role| source(program, role, key, property).is_some())
        {
            shared.entry(role).or_default().push(code(key));
        } else if let Some(flag) = source(program, "init", key, property) {
            rows.push(flag_row(flag));
        } else {
            rows.push(property_row(schema, key));
        }
        let inner = property.get("items").unwrap_or(property);
        if inner["properties"].is_object() {
            nested.push(format!("### {prefix}{key}"));
            nested.extend(section(program, inner, &format!("{prefix}{key}.")));
        }
    }
    let mut blocks: Vec<_> = (!rows.is_empty())
        .then(|| table(&COLUMNS, &rows))
        .into_iter()
        .collect();
    for (role, keys) in shared {
        blocks.push(format!(
            "Keys shared with [`{role}.yaml`](#{role}yaml): {}.",
            keys.join(", ")
        ));
    }
    blocks.extend(nested);
    blocks
}

/// Returns the flag of `command` from which a property of the schema is derived.
fn source<'a>(program: &'a Command, command: &str, key: &str, property: &Value) -> Option<&'a Arg> {
    let mut all = find(program, command)?.get_arguments();
    all.find(|flag| flag.get_long() == Some(key) && property["description"] == flags::help(flag))
}

/// Finds a role, or else a top-level command.
fn find<'a>(program: &'a Command, name: &str) -> Option<&'a Command> {
    let role = program.find_subcommand("run")?.find_subcommand(name);
    role.or(program.find_subcommand(name))
}

fn flag_row(flag: &Arg) -> String {
    let name = flag.get_value_names().and_then(|names| names.first());
    let name = code(name.map_or("VALUE", |name| name.as_str()));
    let value = match flag.get_action() {
        ArgAction::SetTrue => "boolean".to_owned(),
        ArgAction::Append => format!("list of {name}"),
        _ => name,
    };
    let mut description = Description::from_flag(flag);
    if flag.is_required_set() {
        description.default = "required".to_owned();
    }
    row(&[
        &code(flag.get_long().expect("a long name")),
        &value,
        &description.default,
        &description.text,
    ])
}

fn property_row(parent: &Value, key: &str) -> String {
    let property = &parent["properties"][key];
    let help = property["description"]
        .as_str()
        .or(property["items"]["description"].as_str());
    let mut description = Description::from_help(help.unwrap_or_default());
    if let Some(default) = property.get("default") {
        description.default = literal(default);
    } else if parent["required"]
        .as_array()
        .is_some_and(|keys| keys.contains(&Value::from(key)))
    {
        description.default = "required".to_owned();
    }
    row(&[
        &code(key),
        &value_type(property),
        &description.default,
        &description.text,
    ])
}

fn value_type(property: &Value) -> String {
    if let Some(value) = property.get("const") {
        return literal(value);
    }
    if let Some(values) = property["enum"].as_array() {
        return values.iter().map(literal).collect::<Vec<_>>().join(", ");
    }
    match property["type"].as_str().or(property["type"][0].as_str()) {
        Some("object") => "map".to_owned(),
        Some("array") => format!("list of {}s", value_type(&property["items"])),
        Some(name) => name.to_owned(),
        None => panic!("the schema has no type: {property}"),
    }
}

fn literal(value: &Value) -> String {
    code(value.to_string().trim_matches('"'))
}
