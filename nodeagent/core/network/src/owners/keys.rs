//! The WireGuard keys that machines publish.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Node;
use std::fmt;

/// The annotation in which a node publishes its key.
pub const KEY_ANNOTATION: &str = "trireme.io/wireguard-public-key";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicKey(pub(crate) [u8; 32]);

impl PublicKey {
    pub fn parse(text: &str) -> Option<Self> {
        STANDARD.decode(text).ok()?.try_into().ok().map(Self)
    }

    pub fn for_node(node: &Node) -> Option<Self> {
        Self::parse(node.metadata.annotations.as_ref()?.get(KEY_ANNOTATION)?)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&STANDARD.encode(self.0))
    }
}
