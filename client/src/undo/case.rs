//! What is known about one object.

use super::managers::MANAGER;
use crate::history::catalog::Resource;
use crate::history::words;
use apiserver_core::history::{ChangeType, Entry};
use serde_json::Value;

pub struct Case {
    pub resource: Resource,
    pub namespace: String,
    pub name: String,
    /// What the user is told to call it.
    pub label: String,
    pub earlier: Option<Value>,
    pub present: Option<Value>,
    pub extent: Extent,
    pub role: Role,
    /// Its changes since the point of return, oldest first.
    pub story: Vec<Entry>,
    /// Whether it is the record of a Helm release that has changed since.
    pub is_superseded: bool,
}

/// How much of an existing object returns.
pub enum Extent {
    Nothing,
    /// The fields in which the earlier state differs from this one.
    Fields(Value),
    Whole,
}

/// Why an undo concerns an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Named,
    OfNamedKind,
    InNamespace,
    /// Its owner was deleted.
    Dependent,
    /// It is the claim of a StatefulSet's pod that returns.
    Needed,
}

impl Case {
    /// Returns the earlier state if that very object is gone, even if another has its name.
    pub fn deleted(&self) -> Option<&Value> {
        let uid = self.present.as_ref().map(|present| &present["metadata"]["uid"]);
        self.earlier
            .as_ref()
            .filter(|earlier| Some(&earlier["metadata"]["uid"]) != uid)
    }

    pub fn deletions(&self) -> impl Iterator<Item = &Entry> {
        self.story
            .iter()
            .filter(|entry| entry.change.r#type == ChangeType::Deleted)
    }

    pub fn last_creation(&self) -> Option<&Entry> {
        self.story
            .iter()
            .rfind(|entry| entry.change.r#type == ChangeType::Created)
    }

    /// Whether an earlier undo has written it since it was last created.
    pub fn was_brought_back(&self) -> bool {
        self.last_creation().is_some_and(|creation| {
            let mut since = self
                .story
                .iter()
                .filter(|entry| entry.change.at.revision >= creation.change.at.revision);
            since.any(|entry| entry.change.managers.contains(MANAGER))
        })
    }

    /// Says which changes a write takes back, and who made them.
    pub fn taken_back(&self) -> Vec<String> {
        let first_deletion = self.deletions().next().map(|entry| entry.change.at.revision);
        let is_told = |entry: &&Entry| !entry.derived || Some(entry.change.at.revision) == first_deletion;
        if self.present.is_some() && !matches!(self.extent, Extent::Whole) {
            return Vec::new();
        }
        self.story.iter().filter(is_told).map(words::sentence).collect()
    }
}
