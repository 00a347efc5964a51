//! Lets a node replace a client certificate that has expired or isn't valid yet, and nothing else.
//!
//! Invariants:
//! - The handshake has shown that the cluster's CA signed the certificate, and that the client has its key.
//! - Such a client can only create a CSR for its own client certificate, and read such CSRs. They are approved
//!   like any other renewal.
//! - Each request is checked against the revocations and the stored Node.

use crate::authenticators::UntimelyRenewal;
use crate::http::ClientCertificate;
use crate::objects::fetch;
use crate::reachability::node_of;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::{ApiError, Reason, RequestInfo, Resource, tree};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use jiff::{SignedDuration, Timestamp};
use jsontree::Value;
use kuberules::certificates::{NODE_CERTIFICATE, NodeCertificate};
use kubeview::View as _;
use kubeview::certificates_v1::CertificateSigningRequest;
use kubeview::core_v1::Node;
use trireme_tls::{BACKDATING, PeerIdentity, SigningRequest};

const GROUP: &str = "certificates.k8s.io";
const REQUESTS: &str = "certificatesigningrequests";
const SIGNER: &str = "kubernetes.io/kube-apiserver-client-kubelet";
/// The key in the user's `extra` that marks such a client, also in its CSRs and in the audit log.
const UNTIMELY: &str = "trireme.io/untimely-certificate";
/// A new node registers within this time after it has got its certificate.
const REGISTRATION_DELAY: SignedDuration = SignedDuration::from_hours(1);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error("this cluster doesn't renew such a certificate")]
    Disabled,
    #[error("it was revoked")]
    Revoked,
    #[error("its Node was deleted")]
    Deleted,
    #[error("its Node has had another certificate since, perhaps on another machine")]
    Superseded,
}

/// Returns `user`, whom `certificate` names, if the request is a step towards a successor.
///
/// # Errors
/// 401 for all other requests, and for a certificate that may have no successor.
pub(super) async fn authenticate(
    state: &State,
    certificate: &PeerIdentity,
    mut user: UserInfo,
    headers: &HeaderMap,
    info: &RequestInfo,
) -> Result<UserInfo, ApiError> {
    let renewal = state.authenticators.untimely_renewal;
    let is_step = renewal != UntimelyRenewal::Off && is_step(info, headers);
    let Some(node) = node_of(&user).filter(|_| is_step) else {
        return Err(ApiError::unauthorized());
    };
    let has_expired = certificate.expires_at <= state.now();
    let verdict = if has_expired && renewal != UntimelyRenewal::EarlyAndExpired {
        Err(Refusal::Disabled)
    } else if state
        .revocations
        .revokes(&state.store, &ClientCertificate::from(certificate), None)
        .await?
    {
        Err(Refusal::Revoked)
    } else {
        match fetch(state, &*state.built_in("", "nodes")?, "", node).await {
            Err(error) if error.code == 404 => Err(Refusal::Deleted),
            found => check_node(&found?, certificate),
        }
    };
    let fault = if has_expired {
        "has expired"
    } else {
        "isn't valid yet"
    };
    verdict.map_err(|why| {
        let text = format!("the node's certificate {fault}, and {why}");
        ApiError::new(401, Reason::Unauthorized, text)
    })?;
    if info.verb == "get" {
        let requests = state.built_in(GROUP, REQUESTS)?;
        let request = fetch(state, &requests, "", &info.name).await?;
        let requester = CertificateSigningRequest::new(&request).spec().username();
        if requester != user.username || !asks_for_successor(&request, &user) {
            return Err(ApiError::not_found(&requests.group_resource(), &info.name));
        }
    }
    user.extra.insert(UNTIMELY.to_owned(), vec![fault.to_owned()]);
    Ok(user)
}

/// Refuses a new CSR of a client with an untimely certificate, unless it asks for the successor. This isn't an
/// admission plugin, because it must not be possible to turn it off.
pub(crate) fn check_request(resource: &Resource, request: &Value, user: &UserInfo) -> Result<(), ApiError> {
    if !user.extra.contains_key(UNTIMELY) || asks_for_successor(request, user) {
        return Ok(());
    }
    let why = "a certificate that isn't valid can only ask for its own successor";
    Err(ApiError::forbidden(
        &resource.group_resource(),
        tree::name(request),
        why,
    ))
}

fn is_step(info: &RequestInfo, headers: &HeaderMap) -> bool {
    let impersonates = headers
        .keys()
        .any(|name| name.as_str().starts_with("impersonate-"));
    info.is_resource_request
        && [&info.api_group, &info.api_version, &info.resource] == [GROUP, "v1", REQUESTS]
        && info.subresource.is_empty()
        && matches!(info.verb.as_str(), "create" | "get")
        && !impersonates
}

fn asks_for_successor(request: &Value, user: &UserInfo) -> bool {
    let spec = CertificateSigningRequest::new(request).spec();
    let content = STANDARD.decode(spec.request()).ok();
    let content = content.and_then(|pem| SigningRequest::parse(&pem).ok());
    spec.signer_name() == SIGNER
        && content.is_some_and(|content| content.subject.common_name() == Some(user.username.as_str()))
}

/// Checks that the Node still belongs to the holder of `certificate`.
fn check_node(node: &Value, certificate: &PeerIdentity) -> Result<(), Refusal> {
    let node = Node::new(node);
    let metadata = node.metadata();
    if metadata.deletion_timestamp().is_some() {
        return Err(Refusal::Deleted);
    }
    let is_current = match metadata.annotations().get(NODE_CERTIFICATE) {
        // A later certificate passes too, because an agent stores it before it can publish it.
        Some(annotation) => NodeCertificate::parse(annotation).is_some_and(|published| {
            published.machine_id == node.status().node_info().machine_id()
                && (certificate.issued_at, certificate.expires_at)
                    >= (published.issued_at, published.expires_at)
        }),
        // The agents of 0.4.0 publish nothing. Their Node must not have appeared long after the certificate, nor
        // have reported after its end.
        None => {
            let is_within = |time: Option<&str>, of: Timestamp, margin| {
                let time = time.and_then(|time| time.parse::<Timestamp>().ok());
                time.is_some_and(|time| time.duration_since(of) <= margin)
            };
            let ready = node
                .status()
                .conditions()
                .iter()
                .find(|one| one.type_() == "Ready");
            is_within(
                metadata.creation_timestamp(),
                certificate.issued_at,
                REGISTRATION_DELAY,
            ) && is_within(
                ready.and_then(|ready| ready.last_heartbeat_time()),
                certificate.expires_at,
                BACKDATING,
            )
        }
    };
    if is_current {
        Ok(())
    } else {
        Err(Refusal::Superseded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

    fn day(day: i64) -> Timestamp {
        Timestamp::from_second(day * 86_400).unwrap()
    }

    /// It was issued on day 100.
    fn certificate() -> PeerIdentity {
        PeerIdentity {
            common_name: "system:node:a".to_owned(),
            organizations: Vec::new(),
            uids: Vec::new(),
            fingerprint: String::new(),
            serial: String::new(),
            issued_at: day(100),
            valid_from: day(100),
            expires_at: day(465),
        }
    }

    #[test]
    fn only_the_newest_certificate_of_the_nodes_machine_has_a_successor() {
        let verdict = |issued, machine: &str| {
            let published = NodeCertificate {
                serial: String::new(),
                issued_at: day(issued),
                expires_at: day(issued + 365),
                machine_id: "first".to_owned(),
            };
            let node = json!({
                "metadata": {"annotations": {"trireme.io/certificate": published.to_annotation()}},
                "status": {"nodeInfo": {"machineID": machine}},
            });
            check_node(&node, &certificate())
        };
        assert_eq!([verdict(100, "first"), verdict(1, "first")], [Ok(()), Ok(())]);
        assert_eq!(verdict(101, "first"), Err(Refusal::Superseded));
        assert_eq!(verdict(100, "second"), Err(Refusal::Superseded));
        let deleted = json!({"metadata": {"deletionTimestamp": day(200).to_string()}});
        assert_eq!(check_node(&deleted, &certificate()), Err(Refusal::Deleted));
    }

    #[test]
    fn a_node_that_publishes_nothing_must_fit_the_time_of_the_certificate() {
        for (created, reported, expected) in [
            (1, 400, true),
            (100, 465, true),
            (101, 400, false),
            (1, 466, false),
        ] {
            let node = json!({
                "metadata": {"creationTimestamp": day(created).to_string()},
                "status": {"conditions": [{"type": "Ready", "lastHeartbeatTime": day(reported).to_string()}]},
            });
            assert_eq!(
                check_node(&node, &certificate()).is_ok(),
                expected,
                "{created} {reported}"
            );
        }
    }

    #[test]
    fn the_only_steps_are_to_create_and_to_get_a_request() {
        let is_allowed = |method, path: &str, query, headers: &HeaderMap| {
            let path = path.replace("CSR", "/apis/certificates.k8s.io/v1/certificatesigningrequests");
            is_step(&RequestInfo::read(method, &path, query).unwrap(), headers)
        };
        let mut headers = HeaderMap::new();
        assert!(is_allowed("POST", "CSR", "", &headers) && is_allowed("GET", "CSR/a", "", &headers));
        for (method, path, query) in [
            ("GET", "CSR", ""),
            ("GET", "CSR", "watch=true&fieldSelector=metadata.name%3Da"),
            ("DELETE", "CSR/a", ""),
            ("PATCH", "CSR/a", ""),
            ("GET", "CSR/a/approval", ""),
            ("GET", "/api/v1/nodes/a", ""),
            ("POST", crate::console::TOKEN_PATH, ""),
        ] {
            assert!(
                !is_allowed(method, path, query, &headers),
                "{method} {path}?{query}"
            );
        }
        headers.insert("impersonate-user", http::HeaderValue::from_static("ann"));
        assert!(!is_allowed("POST", "CSR", "", &headers));
    }
}
