//! Authorization: the group system:masters, then the configured authorizers, by default Node and RBAC.
//!
//! The rules are indexed from the watch caches, so an authorization check never reads the store.

mod access_request;
mod chain;
mod configuration;
mod index;
mod webhook;

pub(crate) use access_request::{AccessDecision, AccessRequest, field_requirements, label_requirements};
use chain::ChainEntry;
pub(crate) use chain::{Authorizers, WebhookDecision};
pub use configuration::AuthorizerConfig;
pub(crate) use index::{Authorizer, start_indexers};
pub use webhook::AuthorizationWebhookConfig;
pub(crate) use webhook::WebhookAuthorizer;

use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::authorization::forbidden_reason;
use apiserver_core::{ApiError, GroupResource, Reason, RequestInfo, field_selector};

/// Decides whether `user` has the requested access.
///
/// # Errors
/// 503 until the RBAC rules are loaded.
pub(crate) async fn allowed(
    state: &State,
    user: &UserInfo,
    access: &AccessRequest,
) -> Result<AccessDecision, ApiError> {
    if user.in_group("system:masters") {
        return Ok(AccessDecision {
            allowed: true,
            ..AccessDecision::default()
        });
    }
    // Health checks must work even if the rules can't be read.
    if matches!(access.verb.as_str(), "get" | "head" | "options") && is_health(&access.path) {
        return Ok(AccessDecision {
            allowed: true,
            ..AccessDecision::default()
        });
    }
    state.authorizer.ready().await?;
    Ok(state.authorizers.authorize(&state.authorizer, user, access).await)
}

/// Whether the path is a health check, which is always allowed (upstream's `--authorization-always-allow-paths`).
fn is_health(path: &str) -> bool {
    ["/healthz", "/livez", "/readyz"].iter().any(|known| {
        path.strip_prefix(known)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// Authorizes a request.
///
/// # Errors
/// 403 with upstream's message; 500 if a webhook failed that might have allowed the request.
pub(crate) async fn authorize(
    state: &State,
    user: &UserInfo,
    info: &RequestInfo,
    query: &str,
) -> Result<(), ApiError> {
    let access = AccessRequest::from_request(info, query);
    let result = allowed(state, user, &access).await?;
    if result.allowed {
        return Ok(());
    }
    if !result.error.is_empty() && !result.denied {
        return Err(ApiError::internal(result.error));
    }
    Err(forbidden(user, &access, &result.reason))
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

/// Returns the equality requirements of a request's field selector.
fn field_equals(query: &str) -> Vec<(String, String)> {
    let text = apiserver_core::request_info::query_value(query, "fieldSelector").unwrap_or_default();
    let selector = field_selector::parse(&text).unwrap_or_default();
    selector
        .requirements
        .into_iter()
        .filter(|requirement| !requirement.negated)
        .map(|requirement| (requirement.field, requirement.value))
        .collect()
}
