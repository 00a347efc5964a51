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
}

impl Author {
    pub fn new(user: &str, manager: &str) -> Self {
        let [user, manager] = [user, manager].map(|name| name.chars().take(MAX_NAME).collect());
        Self { user, manager }
    }

    /// Whether the user is a part of the control plane or a node.
    pub fn is_component(user: &str) -> bool {
        COMPONENTS.contains(&user) || user.starts_with("system:node:")
    }
}
