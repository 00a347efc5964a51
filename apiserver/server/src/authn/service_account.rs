//! Authenticates service account tokens: checks the signature, the lifetime, the audience, and that the bound
//! objects still exist.
//!
//! Follows pkg/serviceaccount/{jwt,claims}.go (Kubernetes 1.36).

use crate::authenticators::ObjectRef;
use crate::objects::exists_and_passes;
use crate::state::State;
use crate::user::{UserInfo, service_account_groups};
use apiserver_core::{ApiError, tree};
use jiff::{SignedDuration, Timestamp};
use jsontree::Value;
use kubeview::{Object, View};
use std::collections::BTreeMap;

/// How long a token stays valid after the `deletionTimestamp` of an object that it is bound to.
const DELETION_LEEWAY: SignedDuration = SignedDuration::from_secs(60);

/// Returns the token's user and those of `audiences` that the token has, or `None` if the token is invalid.
pub(super) async fn authenticate(
    state: &State,
    token: &str,
    audiences: &[String],
) -> Result<Option<(UserInfo, Vec<String>)>, ApiError> {
    let claims = match state.tokens.verify(token, state.now().as_second()) {
        Ok(claims) => claims,
        Err(error) => {
            let Ok(claims) = state.tokens.verify_of_secret(token) else {
                tracing::debug!(%error, "failed to verify a token as a service account token");
                return Ok(None);
            };
            // A legacy token has no audience, so it is valid only for this API server.
            let own = state.tokens.own_among(audiences);
            if own.is_empty() {
                return Ok(None);
            }
            let user = super::secret_token::authenticate(state, token, &claims).await?;
            return Ok(user.map(|user| (user, own)));
        }
    };
    let mut common = audiences.to_vec();
    common.retain(|audience| claims.aud.contains(audience));
    if common.is_empty() {
        return Ok(None);
    }
    let private = &claims.private;
    let namespace = &private.namespace;
    let account = &private.serviceaccount;
    if claims.sub != format!("system:serviceaccount:{namespace}:{}", account.name) {
        return Ok(None);
    }
    if !exists(state, "serviceaccounts", namespace, account).await? {
        return Ok(None);
    }
    let mut extra = BTreeMap::new();
    let mut add = |key: &str, value: &str| {
        extra.insert(
            format!("authentication.kubernetes.io/{key}"),
            vec![value.to_owned()],
        );
    };
    if let Some(id) = &claims.jti {
        add("credential-id", &format!("JTI={id}"));
    }
    if let Some(pod) = &private.pod {
        if !exists(state, "pods", namespace, pod).await? {
            return Ok(None);
        }
        add("pod-name", &pod.name);
        add("pod-uid", &pod.uid);
    }
    if let Some(node) = &private.node {
        // The node must still exist only for a token that isn't bound to a pod.
        // Otherwise only the pod is checked.
        if private.pod.is_none() && !exists(state, "nodes", "", node).await? {
            return Ok(None);
        }
        add("node-name", &node.name);
        if !node.uid.is_empty() {
            add("node-uid", &node.uid);
        }
    }
    if let Some(secret) = &private.secret
        && !exists(state, "secrets", namespace, secret).await?
    {
        return Ok(None);
    }
    let user = UserInfo {
        username: claims.sub.clone(),
        uid: account.uid.clone(),
        groups: service_account_groups(namespace),
        extra,
        ..UserInfo::default()
    };
    Ok(Some((user, common)))
}

/// Whether the object with this name and UID still exists.
async fn exists(
    state: &State,
    resource: &str,
    namespace: &str,
    wanted: &ObjectRef,
) -> Result<bool, ApiError> {
    let same = |object: &Value| tree::uid(object) == wanted.uid && !is_deleted(object, state.now());
    exists_and_passes(state, resource, namespace, &wanted.name, same).await
}

/// Whether the object's `deletionTimestamp` is more than `DELETION_LEEWAY` in the past. A finalizer or a lost
/// node can keep a deleted object in the store. A pod's timestamp includes its grace period.
fn is_deleted(object: &Value, now: Timestamp) -> bool {
    match Object::new(object).metadata().deletion_timestamp().unwrap_or("") {
        "" => false,
        time => !time
            .parse()
            .is_ok_and(|time| now.duration_since(time) <= DELETION_LEEWAY),
    }
}
