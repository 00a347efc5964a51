//! Authenticates legacy service account tokens, which are stored in Secrets. A token is valid until its Secret or
//! service account is deleted, or the Secret contains another token.
//!
//! Follows pkg/serviceaccount/legacy.go (Kubernetes 1.36).

use crate::authenticators::SecretClaims;
use crate::objects::fetch_for_update;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::{ApiError, tree};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kubeview::core_v1::Secret;
use kubeview::{Object, View};
use serde_json::Value;
use subtle::ConstantTimeEq as _;

/// The label with which the clean-up controller invalidates an unused token before it deletes the Secret.
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";

/// Returns the token's user, or `None` if the token has been revoked.
pub(super) async fn authenticate(
    state: &State,
    token: &str,
    claims: &SecretClaims,
) -> Result<Option<UserInfo>, ApiError> {
    let (namespace, account) = (&claims.namespace, &claims.account);
    if claims.sub != format!("system:serviceaccount:{namespace}:{account}") {
        return Ok(None);
    }
    let same_token = |secret: &Value| {
        let stored = STANDARD.decode(Secret::new(secret).data().get("token").unwrap_or(""));
        let is_same = stored.is_ok_and(|stored| bool::from(stored.ct_eq(token.as_bytes())));
        is_same && tree::label(secret, INVALID_SINCE).is_none()
    };
    let same_account = |account: &Value| tree::uid(account) == claims.account_uid;
    let good = exists_and_passes(state, "secrets", namespace, &claims.secret, same_token).await?
        && exists_and_passes(state, "serviceaccounts", namespace, account, same_account).await?;
    Ok(good.then(|| UserInfo {
        username: claims.sub.clone(),
        uid: claims.account_uid.clone(),
        groups: vec![
            "system:serviceaccounts".to_owned(),
            format!("system:serviceaccounts:{namespace}"),
        ],
        ..UserInfo::default()
    }))
}

/// Whether the object exists, isn't being deleted, and passes the check. A negative result from the cache is verified
/// against the store.
async fn exists_and_passes(
    state: &State,
    resource: &str,
    namespace: &str,
    name: &str,
    passes: impl Fn(&Value) -> bool,
) -> Result<bool, ApiError> {
    let registry = state.registry();
    let Some(resource) = registry.lookup("", "v1", resource) else {
        return Ok(false);
    };
    let lives = |object: &Value| Object::new(object).metadata().deletion_timestamp().is_none();
    let cache = state.filled("", "v1", &resource.gvr.resource).await?;
    let key = resource.key(namespace, name);
    if let Some(entry) = key.strip_prefix(&cache.prefix).and_then(|key| cache.get(key)) {
        let object = entry.value();
        if lives(&object) && passes(&object) {
            return Ok(true);
        }
    }
    let found = fetch_for_update(state, resource, namespace, name).await?;
    Ok(found.is_some_and(|(object, ..)| lives(&object) && passes(&object)))
}
