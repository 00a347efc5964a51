//! Who made a write. The API server that serves a write puts this note into the same transaction, so that the
//! histories of all servers learn it.

use serde::{Deserialize, Serialize};

/// The maximum length of a name, in characters.
const MAX_NAME: usize = 256;
const COMPONENTS: [&str; 3] = [
    "system:kube-controller-manager",
    "system:kube-scheduler",
    "system:apiserver",
];

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, prost::Message)]
pub struct Author {
    #[prost(string, tag = "1")]
    pub user: String,
    /// The field manager.
    #[prost(string, tag = "2")]
    pub manager: String,
    /// The user who has sent the request, if that one impersonated `user`.
    #[prost(string, tag = "3")]
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub impersonator: String,
}

impl Author {
    pub fn new(user: &str, manager: &str) -> Self {
        Self {
            user: shortened(user),
            manager: shortened(manager),
            impersonator: String::new(),
        }
    }

    #[must_use]
    pub fn impersonated_by(self, user: &str) -> Self {
        Self {
            impersonator: shortened(user),
            ..self
        }
    }

    /// Whether the user is a part of the control plane or a node.
    pub fn is_component(user: &str) -> bool {
        COMPONENTS.contains(&user) || user.starts_with("system:node:")
    }
}

fn shortened(name: &str) -> String {
    name.chars().take(MAX_NAME).collect()
}
