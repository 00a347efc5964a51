//! What the API publishes about client certificates: which are revoked, and which one a node has.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The name of the ConfigMap in `kube-system` with the [`RevokedCertificates`], and of its key.
pub const REVOCATIONS: &str = "trireme-revocations";
/// The annotation of a Node with its [`NodeCertificate`].
pub const NODE_CERTIFICATE: &str = "trireme.io/certificate";

/// The servers' copy of the list of revocations.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RevokedCertificates {
    pub serials: BTreeSet<String>,
    /// A user's certificates are revoked if they were issued until this time.
    pub users: BTreeMap<String, Timestamp>,
}

impl RevokedCertificates {
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    pub fn from_config_map(map: &ConfigMap) -> Option<Self> {
        Self::parse(map.data.as_ref()?.get(REVOCATIONS)?)
    }

    pub fn revokes(&self, user: &str, serial: &str, issued_at: Timestamp) -> bool {
        self.serials.contains(serial) || self.users.get(user).is_some_and(|until| issued_at <= *until)
    }
}

/// The client certificate that a node's agent has on its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeCertificate {
    pub serial: String,
    pub issued_at: Timestamp,
    pub expires_at: Timestamp,
    /// The `status.nodeInfo.machineID` of that agent. A kubelet that takes the Node over leaves the annotation
    /// alone, but reports its own id.
    #[serde(rename = "machineID")]
    pub machine_id: String,
}

impl NodeCertificate {
    pub fn parse(annotation: &str) -> Option<Self> {
        serde_json::from_str(annotation).ok()
    }

    pub fn to_annotation(&self) -> String {
        serde_json::to_string(self).expect("strings and times are valid JSON")
    }
}
