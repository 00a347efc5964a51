//! One write of a plan.

use super::manifest::{built_in_kind, owners};
use crate::history::catalog::Resource;
use crate::subject::text;
use serde_json::Value;

pub struct Step {
    pub resource: Resource,
    pub label: String,
    pub action: Action,
    /// What is to be written.
    pub object: Value,
    pub earlier: Value,
    /// The deleted PersistentVolume that is created again for this claim.
    pub deleted_volume: Option<Value>,
    pub takes_back: Vec<String>,
    /// Whether its values must not be printed.
    pub is_confidential: bool,
}

#[derive(Debug, PartialEq)]
pub enum Action {
    Create,
    /// Replaces this state.
    Update(Value),
    /// Gives this state its earlier owners, under their new UIDs.
    Adopt(Value),
    /// The claim exists, and gets its volume.
    Bind,
}

impl Step {
    pub fn name(&self) -> &str {
        text(&self.object["metadata"]["name"])
    }

    pub fn namespace(&self) -> &str {
        text(&self.object["metadata"]["namespace"])
    }

    /// Whether the steps after it must not be written without it. Controllers would fill the gap with an empty
    /// volume or a new password.
    pub fn is_prerequisite(&self) -> bool {
        let is_update = matches!(self.action, Action::Update(_));
        match built_in_kind(&self.object) {
            "Namespace" => true,
            "PersistentVolumeClaim" => !is_update,
            "Secret" => !is_update && owners(&self.object).next().is_some(),
            _ => false,
        }
    }

    pub fn path(&self) -> String {
        self.resource.path(self.namespace(), self.name())
    }
}
