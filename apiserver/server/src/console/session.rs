//! Session tokens for the console. Browsers can't present the client certificate of a kubeconfig, so its user exchanges
//! it for a token with the same permissions. The token expires after eight hours, or with the certificate.
//!
//! - Only client certificates are exchanged. If tokens were, a session could be extended forever.
//! - The token is signed with the cluster's service-account key, so that every replica accepts it. The token names a
//!   different issuer, so that it can't be used as a service account token.

use crate::http::{Peer, Response, text_response};
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::{ApiError, Reason};
use http::StatusCode;
use serde::{Deserialize, Serialize};

const ISSUER: &str = "trireme/console";
const LIVES_SECONDS: i64 = 8 * 3600;

#[derive(Debug, Serialize, Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    #[serde(rename = "trireme/groups")]
    groups: Vec<String>,
    iat: i64,
    exp: i64,
}

/// Issues a token for the user of a client certificate. The response is plain text, which the audit log doesn't record.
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
    let claims = Claims {
        iss: ISSUER.to_owned(),
        sub: identity.common_name.clone(),
        groups: identity.organizations.clone(),
        iat: now,
        exp: (now + LIVES_SECONDS).min(identity.expires_at.as_second()),
    };
    let token = state.tokens.sign(&claims);
    let token = token.map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(text_response(StatusCode::OK, token))
}

/// Returns the user of a token that [`sign_in`] issued, or `None` for other tokens and expired ones.
pub(crate) fn user_of_token(state: &State, token: &str) -> Option<UserInfo> {
    let claims: Claims = state.tokens.decode(token).ok()?;
    (claims.iss == ISSUER && state.now().as_second() < claims.exp).then(|| UserInfo {
        username: claims.sub,
        groups: claims.groups,
        ..UserInfo::default()
    })
}
