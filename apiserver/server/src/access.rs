//! Authorizes requests. The group `system:masters` is always allowed, and by default so are health checks.
//! All other requests go to the authorizers of `authz`.

mod indexers;

pub(crate) use indexers::start_indexers;

use crate::authz::{AccessDecision, AccessRequest};
use crate::reachability::node_of;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::authorization::{UNRELATED, forbidden_reason};
use apiserver_core::{ApiError, GroupResource, Reason, RequestInfo, Resource};

/// Decides whether `user` has the requested access.
///
/// # Errors
/// 503 until the RBAC rules are loaded.
pub(crate) async fn allowed(
    state: &State,
    user: &UserInfo,
    access: &AccessRequest,
) -> Result<AccessDecision, ApiError> {
    // Health checks must work even if the rules can't be read, or a webhook is down.
    let is_health_check =
        matches!(access.verb.as_str(), "get" | "head" | "options") && is_health(&access.path);
    if user.in_group("system:masters") || (is_health_check && !state.authorizers.are_static()) {
        return Ok(AccessDecision {
            allowed: true,
            ..AccessDecision::default()
        });
    }
    if !is_health_check {
        state.authorizer.ready().await?;
    }
    Ok(state.authorizers.authorize(&state.authorizer, user, access).await)
}

pub(crate) async fn may_get(state: &State, user: &UserInfo, path: &str) -> Result<bool, ApiError> {
    let access = AccessRequest {
        verb: "get".to_owned(),
        path: path.to_owned(),
        ..AccessRequest::default()
    };
    Ok(allowed(state, user, &access).await?.allowed)
}

/// Whether the path is a health endpoint, or one of its checks.
fn is_health(path: &str) -> bool {
    ["/healthz", "/livez", "/readyz"].iter().any(|known| {
        path.strip_prefix(known)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// Authorizes a request.
///
/// # Errors
/// 403 with upstream's message if the request isn't allowed.
/// 500 instead if an authorization webhook failed and no authorizer allowed or denied the request.
pub(crate) async fn authorize(
    state: &State,
    user: &UserInfo,
    info: &RequestInfo,
    query: &str,
) -> Result<(), ApiError> {
    let access = AccessRequest::from_request(info, query);
    let mut result = allowed(state, user, &access).await?;
    // A node may have got a new pod from another server, and ask for its Secrets before this one
    // has indexed it.
    if let Some(node) = node_of(user).filter(|_| !result.allowed && result.reason.contains(UNRELATED)) {
        let indexed = Box::pin(indexers::catch_up(state, node));
        let _ = tokio::time::timeout(state.caches.wait_timeout(), indexed).await;
        result = allowed(state, user, &access).await?;
    }
    if result.allowed {
        return Ok(());
    }
    if !result.error.is_empty() && !result.denied {
        return Err(ApiError::internal(result.error));
    }
    Err(forbidden(user, &access, &result.reason))
}

/// Authorizes an additional verb that a request turns out to need.
pub(crate) async fn check_permission(
    state: &State,
    user: &UserInfo,
    verb: &str,
    resource: &Resource,
    namespace: &str,
    name: &str,
) -> Result<(), ApiError> {
    let request = RequestInfo {
        is_resource_request: true,
        verb: verb.to_owned(),
        api_group: resource.gvr.group.clone(),
        api_version: resource.gvr.version.clone(),
        resource: resource.gvr.resource.clone(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..RequestInfo::default()
    };
    authorize(state, user, &request, "").await
}

pub(crate) fn forbidden(user: &UserInfo, access: &AccessRequest, reason: &str) -> ApiError {
    let text = forbidden_reason(&access.attributes(user), reason);
    if access.path.is_empty() {
        ApiError::forbidden(
            &GroupResource::new(&access.group, &access.resource),
            &access.name,
            text,
        )
    } else {
        ApiError::new(403, Reason::Forbidden, format!("forbidden: {text}"))
    }
}
