//! Generates the table of required fields, defaults and enums that the API server adds to its
//! OpenAPI documents.
//!
//! The input is the OpenAPI v3 documents of a running kube-apiserver, because the copies in Kubernetes'
//! source have no enums. `apiserver/core/src/openapi/constraints.rs` describes the format of the table.

use crate::server::Server;
use anyhow::Context as _;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

pub fn served_documents(server: &Server) -> anyhow::Result<Vec<Value>> {
    let mut documents = Vec::new();
    for group in server.groups()? {
        for version in &group.versions {
            documents.push(server.get(&format!("/openapi/v3{}", group.path(version)))?);
        }
    }
    Ok(documents)
}

pub fn saved_documents(directory: &Path) -> anyhow::Result<Vec<Value>> {
    let mut documents = Vec::new();
    for entry in
        std::fs::read_dir(directory).with_context(|| format!("failed to read {}", directory.display()))?
    {
        let path = entry?.path();
        let failed = || format!("failed to read {}", path.display());
        documents
            .push(serde_json::from_slice(&std::fs::read(&path).with_context(failed)?).with_context(failed)?);
    }
    Ok(documents)
}

pub fn table(documents: &[Value]) -> anyhow::Result<String> {
    anyhow::ensure!(!documents.is_empty(), "there are no OpenAPI documents");
    let mut definitions = BTreeMap::new();
    for document in documents {
        for (name, definition) in document["components"]["schemas"]
            .as_object()
            .context("an OpenAPI document has no schemas")?
        {
            let parts: Vec<&str> = name.split('.').collect();
            definitions.insert(
                parts[parts.len().saturating_sub(3)..].join("."),
                definition.clone(),
            );
        }
    }
    let mut out = String::from("# Written by `cargo xtask gen-openapi`; do not edit.\n");
    for (name, definition) in &definitions {
        let required = definition["required"].as_array().into_iter().flatten();
        let required: Vec<&str> = required.filter_map(Value::as_str).collect();
        let mut lines = String::new();
        for (field, property) in definition["properties"].as_object().into_iter().flatten() {
            let keywords = keywords(property, required.contains(&field.as_str()));
            if !keywords.is_empty() {
                writeln!(lines, "{field} {}", Value::Object(keywords))?;
            }
        }
        if !required.is_empty() || !lines.is_empty() {
            write!(
                out,
                "@{}\n{lines}",
                [&[name.as_str()], &required[..]].concat().join(" ")
            )?;
        }
    }
    Ok(out)
}

/// Returns the keywords of a property that don't follow from `kubeschema`'s table.
fn keywords(property: &Value, is_required: bool) -> Map<String, Value> {
    let mut found = Map::new();
    if let Some(default) = property.get("default") {
        let is_zero = [json!(""), json!(0), json!(false)].contains(default);
        if !(default.is_object() || (is_required && is_zero)) {
            found.insert("default".to_owned(), default.clone());
        }
    }
    if let Some(values) = property.get("enum") {
        found.insert("enum".to_owned(), values.clone());
    }
    for below in ["items", "additionalProperties"] {
        if let Some(values) = property[below].get("enum") {
            found.insert(below.to_owned(), json!({"enum": values}));
        }
    }
    if property["x-kubernetes-map-type"] == "granular" {
        found.insert("x-kubernetes-map-type".to_owned(), "granular".into());
    }
    if property["type"] == "array" && property.get("x-kubernetes-list-type").is_none() {
        found.insert("x-kubernetes-list-type".to_owned(), Value::Null);
    }
    found
}
