//! Session tokens for the console. Browsers can't present the client certificate of a kubeconfig, so its user
//! exchanges it for a token with the same permissions. The token expires after eight hours, or with the
//! certificate, and is revoked with it.
//!
//! - Only client certificates are exchanged. If tokens were, a session could be extended forever.
//! - The token is signed with the cluster's service-account key, so that every replica accepts it.
//!   The token names a different issuer, so that it can't be used as a service account token.
//! - Signing out stores an empty Secret that expires with the token. Every server has a cache of Secrets, so
//!   signing in and checking a token need no quorum, and the console can show an outage.

use crate::cache::stored_bytes;
use crate::http::{ClientCertificate, Peer, Response, text_response};
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::deletion::rfc3339;
use apiserver_core::{ApiError, Reason};
use http::StatusCode;
use jiff::Timestamp;
use jsontree::json;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::time::Duration;

const ISSUER: &str = "trireme/console";
const LIVES_SECONDS: i64 = 8 * 3600;
const NAMESPACE: &str = "kube-system";
/// How long the record of an ended session outlives its token, for servers whose clocks are behind.
const CLOCK_SKEW: Duration = Duration::from_secs(3600);
/// The number of ended sessions that are stored for one user.
/// Signing out needs no permission, so it needs a limit.
const MAX_ENDED: i64 = 1000;

/// The claims of a token.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Session {
    iss: String,
    sub: String,
    #[serde(rename = "trireme/groups")]
    groups: Vec<String>,
    iat: i64,
    exp: i64,
    jti: String,
    /// The serial number of the certificate and the time of its issue.
    #[serde(rename = "trireme/serial")]
    serial: String,
    #[serde(rename = "trireme/issued")]
    issued_at: Timestamp,
}

/// Issues a token for the user of a client certificate.
/// The response is plain text, which the audit log doesn't record.
///
/// # Errors
/// 403 for users who authenticated in another way.
pub(crate) fn sign_in(state: &State, peer: &Peer, user: &UserInfo) -> Result<Response, ApiError> {
    let shown = peer
        .identity
        .as_ref()
        .filter(|identity| identity.common_name == user.username);
    let Some(identity) = shown else {
        let text = "only the owner of a client certificate gets a token for the console";
        return Err(ApiError::new(403, Reason::Forbidden, text.to_owned()));
    };
    let now = state.now().as_second();
    let claims = Session {
        iss: ISSUER.to_owned(),
        sub: identity.common_name.clone(),
        groups: identity.organizations.clone(),
        iat: now,
        exp: (now + LIVES_SECONDS).min(identity.expires_at.as_second()),
        jti: state.env.random.uuid(),
        serial: identity.serial.clone(),
        issued_at: identity.issued_at,
    };
    let token = state.tokens.sign(&claims);
    let token = token.map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(text_response(StatusCode::OK, token))
}

impl Session {
    /// Reads a token that [`sign_in`] issued. Returns `None` for other tokens and expired ones.
    pub(crate) fn from_token(state: &State, token: &str) -> Option<Self> {
        let session: Self = state.tokens.decode(token).ok()?;
        (session.iss == ISSUER && state.now().as_second() < session.exp).then_some(session)
    }

    /// Returns the certificate for which the token was issued.
    pub(crate) fn certificate(&self) -> ClientCertificate {
        ClientCertificate {
            user: self.sub.clone(),
            serial: self.serial.clone(),
            issued_at: self.issued_at,
        }
    }

    /// Returns the session's user, or `None` if the session has ended.
    ///
    /// # Errors
    /// When this server hasn't read the store since its start, and so can't tell.
    pub(crate) async fn user(self, state: &State) -> Result<Option<UserInfo>, ApiError> {
        let secrets = state.filled("", "secrets").await?;
        let record = secrets.get(&format!("{NAMESPACE}/{}", self.record_name()));
        Ok(record.is_none().then(|| UserInfo {
            username: self.sub,
            groups: self.groups,
            ..UserInfo::default()
        }))
    }

    /// Ends the session on all servers. The record bypasses admission, so no webhook or quota can
    /// keep a session alive.
    ///
    /// # Errors
    /// 429 when the user has ended too many sessions, and the errors of the store.
    pub(crate) async fn end(self, state: &State) -> Result<Response, ApiError> {
        let secrets = state.built_in("", "secrets")?;
        let first = secrets.key(NAMESPACE, &self.record_prefix());
        let last = format!("{first}~");
        let (_, ended, _) = state.store.newest(first.as_bytes(), last.as_bytes()).await?;
        if ended >= MAX_ENDED {
            let text = format!("this user has signed out of {MAX_ENDED} sessions that haven't expired yet");
            return Err(ApiError::new(429, Reason::TooManyRequests, text));
        }
        let name = self.record_name();
        let now = state.now();
        let record = json!({"kind": "Secret", "apiVersion": "v1", "type": "trireme.io/ended-session",
            "metadata": {"name": name, "namespace": NAMESPACE, "uid": state.env.random.uuid(),
                "creationTimestamp": rfc3339(now)}});
        let left = Duration::from_secs(self.exp.abs_diff(now.as_second()));
        let lease = state.store.grant_lease(left + CLOCK_SKEW).await?;
        // A conflict means that the session has ended already.
        let key = secrets.key(NAMESPACE, &name);
        state.store.put(&key, &stored_bytes(&record), 0, lease).await?;
        Ok(text_response(StatusCode::OK, "signed out"))
    }

    /// The start of the names of this user's records.
    fn record_prefix(&self) -> String {
        format!("ended-session-{}-", hex::encode(&Sha256::digest(&self.sub)[..10]))
    }

    /// The name depends on the claims alone, because anyone can turn an ECDSA signature into a
    /// second valid one.
    fn record_name(&self) -> String {
        let id = Sha256::digest(format!("{} {}", self.iat, self.jti));
        self.record_prefix() + &hex::encode(&id[..10])
    }
}
