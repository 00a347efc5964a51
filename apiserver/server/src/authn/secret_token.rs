//! Authenticates legacy service account tokens, which are stored in Secrets.
//! A token is valid until its Secret or service account is deleted, or the Secret contains another token.
//!
//! Follows pkg/serviceaccount/legacy.go (Kubernetes 1.36).

use crate::authenticators::SecretClaims;
use crate::objects::exists_and_passes;
use crate::state::State;
use crate::user::{UserInfo, service_account_groups};
use apiserver_core::{ApiError, tree};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsontree::Value;
use kubeview::core_v1::Secret;
use kubeview::{Object, View};
use subtle::ConstantTimeEq as _;

/// The label with which the clean-up controller invalidates an unused token before it deletes the Secret.
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";

/// Returns the token's user, or `None` if the token has been revoked.
pub(super) async fn authenticate(
    state: &State,
    token: &str,
    claims: &SecretClaims,
) -> Result<Option<UserInfo>, ApiError> {
    let namespace = &claims.namespace;
    let account = &claims.account;
    if claims.sub != format!("system:serviceaccount:{namespace}:{account}") {
        return Ok(None);
    }
    let lives = |object: &Value| Object::new(object).metadata().deletion_timestamp().is_none();
    let same_token = |secret: &Value| {
        let stored = STANDARD.decode(Secret::new(secret).data().get("token").unwrap_or(""));
        let is_same = stored.is_ok_and(|stored| bool::from(stored.ct_eq(token.as_bytes())));
        lives(secret) && is_same && tree::label(secret, INVALID_SINCE).is_none()
    };
    let same_account = |account: &Value| lives(account) && tree::uid(account) == claims.account_uid;
    let good = exists_and_passes(state, "secrets", namespace, &claims.secret, same_token).await?
        && exists_and_passes(state, "serviceaccounts", namespace, account, same_account).await?;
    Ok(good.then(|| UserInfo {
        username: claims.sub.clone(),
        uid: claims.account_uid.clone(),
        groups: service_account_groups(namespace),
        ..UserInfo::default()
    }))
}
