//! The record that each machine with an API server or a store member writes about itself.
//! The record doesn't expire, so a dead machine is still counted.

use serde::{Deserialize, Serialize};

/// Prefix of the records in the store. The rest of a key is the machine's address.
pub const MACHINES: &str = "/registry/trireme/machines/";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    pub name: String,
    pub address: String,
    /// The `host:port` of the machine's API server, if it has one.
    pub api: Option<String>,
    /// Whether the machine has a store member. Such a machine has left the cluster once its
    /// member is removed.
    pub member: bool,
    pub region: Option<String>,
    pub zone: Option<String>,
    /// The version of Trireme.
    pub release: String,
    /// Such as `amd64`. A stored record may lack it.
    pub architecture: String,
}
