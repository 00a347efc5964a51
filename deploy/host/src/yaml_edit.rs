//! Changes a user's YAML file. Everything else in it keeps its meaning, and in block style also its text and comments.

mod splice;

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
    parse(&read(path)?, is_typed).with_context(|| format!("in {}", path.display()))
}

/// Changes the map in a file. The file isn't written if nothing changes.
///
/// # Errors
/// As [`load`], those of `change`, or when the file can't be written.
pub fn change(
    path: &Path,
    is_typed: &dyn Fn(&str) -> bool,
    change: impl FnOnce(&mut Map<String, Value>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let text = read(path)?;
    let edited = edit(&text, is_typed, change);
    let edited = edited.with_context(|| format!("failed to change {}; it stays as it is", path.display()))?;
    if edited == text {
        return Ok(());
    }
    files::write_theirs(path, edited.as_bytes())
}

/// The same for a text.
///
/// # Errors
/// When it isn't a single map, or those of `change`.
pub fn edit(
    text: &str,
    is_typed: &dyn Fn(&str) -> bool,
    change: impl FnOnce(&mut Map<String, Value>) -> anyhow::Result<()>,
) -> anyhow::Result<String> {
    let before = parse(text, is_typed)?;
    let mut after = before.clone();
    change(&mut after)?;
    if after == before {
        return Ok(text.to_owned());
    }
    let is_right = |spliced: &String| parse(spliced, is_typed).is_ok_and(|meaning| meaning == after);
    match splice::splice(text, &before, &after).filter(is_right) {
        Some(spliced) => Ok(spliced),
        None => Ok(yaml::to_string(&after)?),
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    match path.try_exists() {
        Ok(false) => Ok(String::new()),
        _ => files::read(path),
    }
}

fn parse(text: &str, is_typed: &dyn Fn(&str) -> bool) -> Result<Map<String, Value>, yaml::Error> {
    let mut document = Document::parse(text.as_bytes())?;
    // The earlier value of a repeated key has no meaning that could be lost.
    document.repeated_keys.clear();
    map(&document.into_strict()?, is_typed)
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
