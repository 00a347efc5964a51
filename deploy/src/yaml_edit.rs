//! Loads a user's YAML file so that it can be changed and written again with the same meaning.

use crate::files;
use anyhow::Context as _;
use serde_json::{Map, Value};
use std::path::Path;
use yaml::{Content, Document, Node};

/// The map in a file, with aliases and merges resolved. A missing file is empty.
///
/// A plain `no` or `0123` stays a string, except below the keys for which `is_typed` holds.
///
/// # Errors
/// When the file can't be read, isn't a map, or has a second document, which would be lost.
pub fn load(path: &Path, is_typed: &dyn Fn(&str) -> bool) -> anyhow::Result<Map<String, Value>> {
    if matches!(path.try_exists(), Ok(false)) {
        return Ok(Map::new());
    }
    let loaded = Document::parse(files::read(path)?.as_bytes()).and_then(|mut document| {
        // The earlier value of a repeated key has no meaning that could be lost.
        document.repeated_keys.clear();
        map(&document.into_strict()?, is_typed)
    });
    loaded.with_context(|| format!("in {}", path.display()))
}

fn map(node: &Node, is_typed: &dyn Fn(&str) -> bool) -> Result<Map<String, Value>, yaml::Error> {
    let entries = node.entries("")?.into_iter().map(|(key, node)| {
        let value = if is_typed(key) {
            node.to_json()
        } else {
            value(node, is_typed)
        };
        Ok((key.to_owned(), value?))
    });
    entries.collect()
}

fn value(node: &Node, is_typed: &dyn Fn(&str) -> bool) -> Result<Value, yaml::Error> {
    match &node.content {
        Content::Scalar(scalar) => scalar
            .as_str()
            .map_or_else(|| node.to_json(), |text| Ok(text.into())),
        Content::List(items) => items.iter().map(|item| value(item, is_typed)).collect(),
        Content::Map(_) => map(node, is_typed).map(Value::Object),
    }
}
