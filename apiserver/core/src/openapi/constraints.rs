//! The required fields, defaults and enums of the built-in definitions, as kube-apiserver 1.36
//! publishes them.
//!
//! `cargo xtask gen-openapi` writes the table, with one entry per line:
//!
//! ```text
//! @core.v1.ContainerPort containerPort                     a definition and its required fields
//! protocol {"default":"TCP","enum":["SCTP","TCP","UDP"]}   a JSON merge patch for one of its properties
//! ```

use apiserver_objects_core::tree;
use jsontree::Value;

use crate::patch::merge_patch;

static TABLE: &str = include_str!("constraints.txt");

/// Adds the constraints of the definition `name`, such as `core.v1.Pod`.
pub(super) fn add(name: &str, definition: &mut Value) {
    tree::remove(definition, &["required"]);
    let is_header =
        |line: &&str| line.strip_prefix('@').and_then(|line| line.split(' ').next()) == Some(name);
    let mut lines = TABLE.lines().skip_while(|line| !is_header(line));
    let required: Vec<&str> = lines.next().unwrap_or_default().split(' ').skip(1).collect();
    if !required.is_empty() {
        definition["required"] = required.into();
    }
    let properties = lines.take_while(|line| !line.starts_with('@'));
    for (field, keywords) in properties.filter_map(|line| line.split_once(' ')) {
        if let Some(property) = definition["properties"].get_mut(field) {
            let keywords = serde_json::from_str(keywords).expect("the table is generated");
            merge_patch::apply(property, keywords).expect("the patch is an object");
        }
    }
}
