//! Authenticates a request. Credentials are tried in upstream's order: a proxy's headers, client certificate,
//! bearer token.

use super::{bootstrap_token, service_account, untimely};
use crate::backend::FOR_AGENT;
use crate::http::{ClientCertificate, Peer};
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::{ApiError, Reason, RequestInfo};
use http::header::AUTHORIZATION;
use http::request::Parts;
use trireme_tls::PeerIdentity;

const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

/// Returns the user of a request. A request without credentials is `system:anonymous`.
/// Beside a certificate that isn't trusted, only a token can name a user, except for a node's [`untimely`] one.
///
/// # Errors
/// 401 for invalid or revoked credentials, and for missing ones where anonymous requests are disabled.
pub(crate) async fn authenticate(
    state: &State,
    peer: &Peer,
    parts: &Parts,
    info: &RequestInfo,
) -> Result<UserInfo, ApiError> {
    // A request that a server has forwarded to a node mustn't return with that server's certificate.
    if (peer.identity.is_some() || peer.proxy.is_some()) && parts.headers.contains_key(FOR_AGENT) {
        return Err(ApiError::unauthorized());
    }
    // Only the certificates of the cluster's own CA can be revoked.
    if let Some(identity) = &peer.identity {
        let certificate = ClientCertificate::from(&**identity);
        if state
            .revocations
            .revokes(&state.store, &certificate, Some(info))
            .await?
        {
            // A client that has renewed its certificate presents the new one only on a new connection.
            peer.retire.cancel();
            let text = "the client certificate has been revoked";
            return Err(ApiError::new(401, Reason::Unauthorized, text.to_owned()));
        }
        state.revocations.guard(peer, certificate);
    }
    if peer.proxy.is_some()
        && let Some(proxy) = &state.authenticators.proxy
        && let Some(user) = proxy.user(&parts.headers)
    {
        return Ok(user);
    }
    if let Some(identity) = &peer.identity {
        return certificate_user(identity).ok_or_else(ApiError::unauthorized);
    }
    if let Some(token) = bearer_token(parts) {
        return match authenticate_token(state, &token, state.tokens.audiences(), Some(peer)).await? {
            Some((mut user, _)) => {
                user.groups.push("system:authenticated".to_owned());
                Ok(user)
            }
            None => Err(ApiError::unauthorized()),
        };
    }
    if let Some(certificate) = peer.rejection.as_ref().and_then(|why| why.untimely.as_ref()) {
        let user = certificate_user(certificate).ok_or_else(ApiError::unauthorized)?;
        return Box::pin(untimely::authenticate(
            state,
            certificate,
            user,
            &parts.headers,
            info,
        ))
        .await;
    }
    let has_certificate = peer.rejection.is_some() || peer.proxy.is_some();
    if !has_certificate && state.authenticators.anonymous.accepts(parts.uri.path()) {
        Ok(UserInfo::anonymous())
    } else {
        Err(ApiError::unauthorized())
    }
}

/// Returns the user of a client certificate, or `None` if it has an empty user ID or several of them
/// (`CommonNameUserConversion` in `apiserver/pkg/authentication/request/x509/x509.go`, 1.36).
fn certificate_user(identity: &PeerIdentity) -> Option<UserInfo> {
    let uid = match identity.uids.as_slice() {
        [] => String::new(),
        [uid] if !uid.is_empty() => uid.clone(),
        _ => return None,
    };
    let groups = identity.organizations.iter().cloned();
    let credential = ["X509SHA256=", identity.fingerprint.as_str()].concat();
    let mut user = UserInfo {
        username: identity.common_name.clone(),
        uid,
        groups: groups.chain(["system:authenticated".to_owned()]).collect(),
        ..UserInfo::default()
    };
    user.extra.insert(CREDENTIAL_ID.to_owned(), vec![credential]);
    Some(user)
}

/// Returns the token from `Authorization: Bearer`, or from the WebSocket subprotocol in which
/// browsers send it.
pub(crate) fn bearer_token(parts: &Parts) -> Option<String> {
    if let Some(value) = parts.headers.get(AUTHORIZATION) {
        let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
        return scheme
            .eq_ignore_ascii_case("bearer")
            .then(|| token.trim().to_owned());
    }
    let protocols = parts.headers.get("sec-websocket-protocol")?.to_str().ok()?;
    let encoded = protocols.split(',').find_map(|protocol| {
        protocol
            .trim()
            .strip_prefix("base64url.bearer.authorization.k8s.io.")
    })?;
    use base64::Engine as _;
    let token = base64::engine::general_purpose::URL_SAFE_NO_PAD
        .decode(encoded)
        .ok()?;
    String::from_utf8(token).ok()
}

/// Returns the user of a static token. All tokens are compared in constant time, so that the
/// duration reveals nothing.
fn static_user(state: &State, token: &str) -> Option<UserInfo> {
    use subtle::ConstantTimeEq as _;
    let mut found = None;
    for (known, user) in &state.config.static_tokens {
        if bool::from(known.as_bytes().ct_eq(token.as_bytes())) {
            found = Some(UserInfo {
                username: user.name.clone(),
                uid: user.uid.clone(),
                groups: user.groups.clone(),
                ..UserInfo::default()
            });
        }
    }
    found
}

/// Returns the token's user and the audiences for which it is valid, or `None` if the token is invalid.
/// `peer` is the connection that the token is to authenticate.
pub(crate) async fn authenticate_token(
    state: &State,
    token: &str,
    audiences: &[String],
    peer: Option<&Peer>,
) -> Result<Option<(UserInfo, Vec<String>)>, ApiError> {
    if let Some(user) = static_user(state, token) {
        return Ok(Some((user, audiences.to_vec())));
    }
    if bootstrap_token::is_bootstrap_token(token)
        && let Some(user) = bootstrap_token::authenticate(state, token).await?
    {
        return Ok(Some((user, audiences.to_vec())));
    }
    let found = service_account::authenticate(state, token, audiences).await?;
    if found.is_some() {
        return Ok(found);
    }
    let own = state.tokens.own_among(audiences);
    if !own.is_empty()
        && let Some(session) = crate::console::Session::from_token(state, token)
    {
        let certificate = session.certificate();
        if state
            .revocations
            .revokes(&state.store, &certificate, None)
            .await?
        {
            return Ok(None);
        }
        if let Some(peer) = peer {
            state.revocations.guard(peer, certificate);
        }
        return Ok(session.user(state).await?.map(|user| (user, own)));
    }
    for issuer in &state.authenticators.issuers {
        if let Some(user) = issuer.authenticate(token).await {
            return Ok(Some((user, audiences.to_vec())));
        }
    }
    match &state.authenticators.webhook {
        Some(webhook) => Ok(webhook
            .authenticate(token, audiences, state.tokens.audiences())
            .await),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user_with(uids: &[&str]) -> Option<UserInfo> {
        certificate_user(&PeerIdentity {
            common_name: "ann".to_owned(),
            organizations: vec!["dev".to_owned()],
            uids: uids.iter().map(|&uid| uid.to_owned()).collect(),
            fingerprint: "00ff".to_owned(),
            serial: "1".to_owned(),
            issued_at: jiff::Timestamp::MIN,
            valid_from: jiff::Timestamp::MIN,
            expires_at: jiff::Timestamp::MAX,
        })
    }

    #[test]
    fn the_user_of_a_certificate_has_its_fingerprint_and_its_id() {
        let expected = jsontree::json!({"username": "ann", "uid": "7", "groups": ["dev", "system:authenticated"],
            "extra": {"authentication.kubernetes.io/credential-id": ["X509SHA256=00ff"]}});
        assert_eq!(user_with(&["7"]).unwrap().to_json(), expected);
        assert_eq!(user_with(&[]).unwrap().uid, "");
    }

    #[test]
    fn a_certificate_with_an_unclear_user_id_names_no_user() {
        assert_eq!(user_with(&[""]), None);
        assert_eq!(user_with(&["7", "8"]), None);
    }
}
