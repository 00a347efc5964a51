//! Chooses the time of a user's revocation, which covers the certificates that were issued until then.
//!
//! The clock may be behind now, or may have been ahead when a certificate was signed. So the time is at least
//! that of the newest certificate that the cluster knows. A time in the future locks nobody out, because
//! later certificates are dated after it.

use super::{NODE_PREFIX, own};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use kuberules::certificates::{NODE_CERTIFICATE, NodeCertificate};
use trireme_config::api::bounded;
use trireme_config::pki::{Holder, Pki};
use trireme_tls::PeerIdentity;

/// Certificates that follow a revocation from the future are dated less than this after it.
const STEP: SignedDuration = SignedDuration::from_millis(1);
/// Later times are ignored, because a node reports its own, and a certificate can't state one after 2262.
const MAX_LEAD: SignedDuration = SignedDuration::from_hours(24 * 365 * 100);

/// Returns the time of a revocation. `former` is that of the user's last one.
pub(super) fn time(now: Timestamp, former: Option<Timestamp>, issued: &[Timestamp]) -> Timestamp {
    let after_former = former.and_then(|former| former.checked_add(STEP).ok());
    let plausible = issued
        .iter()
        .copied()
        .filter(|time| time.duration_since(now) < MAX_LEAD);
    plausible.chain(after_former).fold(now, Timestamp::max)
}

/// Returns when the user's certificates were issued, as far as the API shows. A revocation must also work
/// without the API, so failures are ignored.
pub(super) async fn issued_in_cluster(client: &kube::Client, user: &str) -> Vec<Timestamp> {
    let requests = Api::<CertificateSigningRequest>::all(client.clone());
    let requests = bounded(requests.list(&ListParams::default())).await;
    let mut issued: Vec<Timestamp> = requests
        .into_iter()
        .flatten()
        .filter(|request| request.spec.signer_name.starts_with("kubernetes.io/"))
        .filter_map(|request| PeerIdentity::from_pem(str::from_utf8(&request.status?.certificate?.0).ok()?))
        .filter(|certificate| certificate.common_name == user)
        .map(|certificate| certificate.issued_at)
        .collect();
    if let Some(name) = user.strip_prefix(NODE_PREFIX)
        && let Ok(node) = bounded(Api::<Node>::all(client.clone()).get_metadata(name)).await
        && let Some(annotation) = node.annotations().get(NODE_CERTIFICATE)
    {
        issued.extend(NodeCertificate::parse(annotation).map(|certificate| certificate.issued_at));
    }
    issued
}

/// If `user` is the administrator, returns when this server's certificate and the first server's were issued.
/// The first one is as old as the CA.
pub(super) fn issued_on_servers(pki: &Pki, user: &str) -> anyhow::Result<Vec<Timestamp>> {
    let admin = own::certificate_of(pki, Holder::Admin)?;
    if admin.user != user {
        return Ok(Vec::new());
    }
    let authority = PeerIdentity::from_pem(&pki.ca()?);
    let founded_at = authority.map(|authority| authority.issued_at);
    Ok(founded_at.into_iter().chain([admin.issued_at]).collect())
}

#[cfg(test)]
mod tests {
    use super::{STEP, Timestamp, time};

    #[test]
    fn a_revocation_covers_what_another_clock_has_dated_later() {
        let [past, now, future] = [1000, 2000, 3000].map(|second| Timestamp::from_second(second).unwrap());
        assert_eq!(time(now, Some(past), &[past]), now);
        assert_eq!(time(now, None, &[future, past]), future);
        assert_eq!(time(now, Some(future), &[]), future + STEP);
        assert_eq!(time(now, None, &[Timestamp::MAX]), now);
    }
}
