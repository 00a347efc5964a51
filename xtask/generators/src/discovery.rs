//! Generates the table of groups and resources. `lib/kubeschema/src/discovery.rs` describes its format.

use crate::server::{Server, text};
use serde_json::Value;
use std::fmt::Write as _;

pub fn table(server: &Server) -> anyhow::Result<String> {
    let mut out = String::from("# Written by `cargo xtask gen-kubeschema`; do not edit.\n");
    for group in server.groups()? {
        writeln!(out, "{}", format!("G {}", group.name).trim_end())?;
        for version in &group.versions {
            writeln!(out, "V {version}")?;
            // kube-apiserver sorts by name, so subresources follow their resource.
            for resource in server.list(&group.path(version), "resources")? {
                writeln!(out, "{}", line(&resource)?)?;
            }
        }
    }
    Ok(out)
}

fn line(resource: &Value) -> anyhow::Result<String> {
    let name = text(resource, "name")?;
    let kind = text(resource, "kind")?;
    let verbs = words(&resource["verbs"]);
    if let Some((_, subresource)) = name.split_once('/') {
        let group = resource["group"].as_str().unwrap_or_default();
        let version = resource["version"].as_str();
        let own = version.map_or("-".to_owned(), |version| format!("{group}/{version}"));
        return Ok(format!("S {subresource} {kind} {own} {verbs}"));
    }
    let singular = text(resource, "singularName")?;
    let scope = if resource["namespaced"] == true { "N" } else { "C" };
    let short_names = words(&resource["shortNames"]);
    let categories = words(&resource["categories"]);
    Ok(format!(
        "R {name} {singular} {kind} {scope} {verbs} {short_names} {categories}"
    ))
}

fn words(list: &Value) -> String {
    let words: Vec<&str> = list
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    if words.is_empty() {
        "-".to_owned()
    } else {
        words.join(",")
    }
}
