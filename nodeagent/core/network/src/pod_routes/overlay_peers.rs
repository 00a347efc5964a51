//! The nodes that a node reaches through the overlay although they share its subnet.
//!
//! It publishes them, because both ends must agree, and so must an API server on the same machine.

use k8s_openapi::api::core::v1::Node;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

pub const OVERLAY_ANNOTATION: &str = "trireme.io/vxlan-peers";
/// Further addresses of a list are ignored.
const MAX_LISTED: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OverlayPeers {
    Listed(BTreeSet<Ipv4Addr>),
    All,
    /// All, by an administrator's choice. The agent doesn't change it.
    Always,
}

impl Default for OverlayPeers {
    fn default() -> Self {
        Self::Listed(BTreeSet::new())
    }
}

impl OverlayPeers {
    pub(super) fn from_node(node: &Node) -> Option<Self> {
        Some(
            match node
                .metadata
                .annotations
                .as_ref()?
                .get(OVERLAY_ANNOTATION)?
                .as_str()
            {
                "all" => Self::All,
                "always" => Self::Always,
                list => Self::Listed(
                    list.split(',')
                        .take(MAX_LISTED)
                        .filter_map(|one| one.parse().ok())
                        .collect(),
                ),
            },
        )
    }

    pub(crate) fn has(&self, machine: Ipv4Addr) -> bool {
        match self {
            Self::Listed(machines) => machines.contains(&machine),
            Self::All | Self::Always => true,
        }
    }

    /// Returns the value of the annotation.
    pub fn value(&self) -> Option<String> {
        match self {
            Self::Listed(machines) if machines.is_empty() => None,
            Self::Listed(machines) => Some(
                machines
                    .iter()
                    .map(Ipv4Addr::to_string)
                    .collect::<Vec<_>>()
                    .join(","),
            ),
            Self::All => Some("all".to_owned()),
            Self::Always => Some("always".to_owned()),
        }
    }
}
