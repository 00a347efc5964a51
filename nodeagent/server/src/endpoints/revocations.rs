//! Refuses revoked client certificates.
//!
//! Servers copy their list to a ConfigMap. An agent reads it only when a client other than an API server
//! presents a certificate. While no API server responds, the last known list applies, so an administrator can
//! still reach the node.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use trireme_tls::PeerIdentity;

/// The name of the ConfigMap in `kube-system`, and of its key.
pub const REVOCATIONS: &str = "trireme-revocations";
const TTL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(2);

/// The content of the ConfigMap, as JSON.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RevokedCertificates {
    pub serials: BTreeSet<String>,
    /// A user's certificates are revoked if they were issued until this time.
    pub users: BTreeMap<String, Timestamp>,
}

#[derive(Default)]
pub(super) struct Revocations(Mutex<(RevokedCertificates, Option<Instant>)>);

impl Revocations {
    pub async fn revokes(&self, client: &kube::Client, identity: &PeerIdentity) -> bool {
        let (list, read_at) = &mut *self.0.lock().await;
        if read_at.is_none_or(|at| at.elapsed() >= TTL) {
            if let Some(read) = read(client).await {
                *list = read;
            }
            *read_at = Some(Instant::now());
        }
        let until = list.users.get(&identity.common_name);
        list.serials.contains(&identity.serial) || until.is_some_and(|until| identity.issued_at <= *until)
    }
}

/// Servers never delete the ConfigMap, so a missing one takes no revocation back.
async fn read(client: &kube::Client) -> Option<RevokedCertificates> {
    let maps = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
    let map = timeout(TIMEOUT, maps.get(REVOCATIONS)).await.ok()?.ok()?;
    serde_json::from_str(map.data?.get(REVOCATIONS)?).ok()
}
