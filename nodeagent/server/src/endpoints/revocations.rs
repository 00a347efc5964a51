//! Refuses revoked client certificates.
//!
//! Servers copy their list to a ConfigMap. An agent reads it only when a client other than an API server
//! presents a certificate. While no API server responds, the last known list applies, so an administrator can
//! still reach the node.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kuberules::certificates::{REVOCATIONS, RevokedCertificates};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use trireme_tls::PeerIdentity;

const TTL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(2);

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
        list.revokes(&identity.common_name, &identity.serial, identity.issued_at)
    }
}

/// Servers never delete the ConfigMap, so a missing one takes no revocation back.
async fn read(client: &kube::Client) -> Option<RevokedCertificates> {
    let maps = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
    let map = timeout(TIMEOUT, maps.get(REVOCATIONS)).await.ok()?.ok()?;
    RevokedCertificates::from_config_map(&map)
}
