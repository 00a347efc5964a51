//! The resources that an API server has, each in its preferred version.

use crate::subject::{escaped, items, text};
use serde_json::Value;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resource {
    pub group: String,
    pub version: String,
    pub plural: String,
    pub kind: String,
    pub namespaced: bool,
}

impl Resource {
    /// Returns the path of an object, or of the list if `name` is empty.
    pub fn path(&self, namespace: &str, name: &str) -> String {
        let mut path = match self.group.as_str() {
            "" => format!("/api/{}", self.version),
            group => format!("/apis/{group}/{}", self.version),
        };
        if self.namespaced {
            path += &format!("/namespaces/{}", escaped(namespace));
        }
        path += &format!("/{}", self.plural);
        if !name.is_empty() {
            path += &format!("/{}", escaped(name));
        }
        path
    }

    pub fn api_version(&self) -> String {
        match self.group.as_str() {
            "" => self.version.clone(),
            group => format!("{group}/{}", self.version),
        }
    }
}

pub struct Catalog(Vec<Resource>);

impl Catalog {
    /// Reads aggregated discovery, in which the preferred version of a group comes first.
    pub fn new(groups: &[Value]) -> Self {
        let mut resources = Vec::new();
        for group in groups {
            for version in items(&group["versions"]) {
                resources.extend(items(&version["resources"]).map(|resource| Resource {
                    group: text(&group["metadata"]["name"]).to_owned(),
                    version: text(&version["version"]).to_owned(),
                    plural: text(&resource["resource"]).to_owned(),
                    kind: text(&resource["responseKind"]["kind"]).to_owned(),
                    namespaced: resource["scope"] == "Namespaced",
                }));
            }
        }
        Self(resources)
    }

    pub fn find(&self, group: &str, plural: &str) -> Option<&Resource> {
        self.0
            .iter()
            .find(|found| found.group == group && found.plural == plural)
    }

    pub fn find_kind(&self, api_version: &str, kind: &str) -> Option<&Resource> {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        self.0
            .iter()
            .find(|found| found.group == group && found.kind == kind)
    }
}
