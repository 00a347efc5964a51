//! How far back a user may read.
//!
//! The present permission to list a resource decides. But a namespace's name can go to another tenant, so a
//! permission in a namespace reaches back only to that namespace's creation. The values of Secrets may still open
//! something, so a permission to list those also reaches back only to its grant.

use super::search::NAMESPACES;
use crate::access::allowed;
use crate::authz::AccessRequest;
use crate::state::State;
use crate::store::layout::resource_of;
use crate::user::UserInfo;
use apiserver_core::ApiError;

/// Whether the user may list the resource with the key prefix `directory`, in one namespace or in all.
pub(super) async fn may_list(
    state: &State,
    user: &UserInfo,
    directory: &str,
    namespace: &str,
) -> Result<bool, ApiError> {
    let Some(resource) = resource_of(directory) else {
        return Ok(false);
    };
    let mut access = AccessRequest::resource("list", &resource.group, &resource.resource, "", namespace, "");
    if let Some(served) = state.registry().versions_of(&resource).first() {
        access.version.clone_from(&served.gvr.version);
    }
    let decision = allowed(state, user, &access).await?;
    if !decision.allowed && !decision.denied && !decision.error.is_empty() {
        return Err(ApiError::internal(decision.error));
    }
    Ok(decision.allowed)
}

/// Returns the revision at which the present namespace of this name was created. A missing one has no past.
pub(super) async fn creation_of(state: &State, namespace: &str) -> Result<i64, ApiError> {
    let created = state
        .store
        .creation_of(&format!("{NAMESPACES}{namespace}"))
        .await?;
    Ok(created.unwrap_or(i64::MAX))
}

/// Returns the first revision that a user may read, who may list the resource in `namespace` now.
pub(crate) async fn first_readable(
    state: &State,
    user: &UserInfo,
    directory: &str,
    namespace: &str,
) -> Result<i64, ApiError> {
    let first = if namespace.is_empty() || may_list(state, user, directory, "").await? {
        0
    } else {
        creation_of(state, namespace).await?
    };
    let is_secret = resource_of(directory).is_some_and(|of| of.group.is_empty() && of.resource == "secrets");
    if !is_secret || user.in_group("system:masters") {
        return Ok(first);
    }
    // An authorization webhook doesn't tell since when it has allowed a request.
    let access = AccessRequest::resource("list", "", "secrets", "", namespace, "");
    let granted = state
        .authorizer
        .with_rbac(|rbac| rbac.allowed_since(&access.attributes(user)));
    Ok(first.max(granted.unwrap_or(0)))
}
