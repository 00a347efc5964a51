//! The size of a local cluster's nodes.

use serde::{Deserialize, Serialize};

/// What each node has. `None` stands for no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_mib: Option<u32>,
}

impl Size {
    pub fn is_unlimited(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the flags of an agent.
    pub fn flags(self) -> Vec<String> {
        let cpus = self.cpus.map(|cpus| format!("--node-cpus={cpus}"));
        let memory = self
            .memory_mib
            .map(|memory| format!("--node-memory-mib={memory}"));
        cpus.into_iter().chain(memory).collect()
    }
}
