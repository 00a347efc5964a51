//! The section `metadata` of the cluster file, which says for which cluster the file is.

use crate::identity::ClusterId;
use anyhow::{Context as _, bail};
use serde::Serialize;
use serde_json::{Value, json};
use yaml::Node;

/// What a file says about its cluster. A file without either field fits any cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Metadata {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<ClusterId>,
}

impl Metadata {
    pub(super) fn parse(section: &Node) -> anyhow::Result<Self> {
        let mut metadata = Self::default();
        for (key, node) in section.entries("metadata")? {
            let line = node.line;
            // An id may look like a number. An empty value may be a template's unset variable.
            let text = node.as_scalar().filter(|scalar| !scalar.is_null());
            let text = text.map(yaml::Scalar::text).filter(|text| !text.is_empty());
            let text = text.with_context(|| format!("line {line}: {key}: expected a text"));
            match key {
                "name" => metadata.name = Some(text?.to_owned()),
                "uid" => metadata.uid = Some(text?.parse().with_context(|| format!("line {line}: uid"))?),
                // Tools such as Kustomize add them.
                "labels" | "annotations" => {}
                _ => bail!("line {line}: unknown key `{key}`; expected name or uid"),
            }
        }
        Ok(metadata)
    }
}

/// Returns the JSON schema of the section.
pub(super) fn schema() -> Value {
    let ignored = json!({"type": "object", "description": "For other tools; ignored"});
    json!({
        "type": ["object", "null"],
        "description": "The cluster that this file is for; other clusters refuse it",
        "additionalProperties": false,
        "properties": {
            "name": {"type": "string", "description": "A name of your choice; the cluster keeps the first one that it gets"},
            "uid": {"type": "string", "pattern": "^[0-9a-f]{16}$", "description": "The cluster's id"},
            "labels": ignored,
            "annotations": ignored,
        },
    })
}
