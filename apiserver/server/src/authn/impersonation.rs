//! `Impersonate-*` headers: acting as another user, if the authorizers allow it.
//!
//! Follows apiserver/pkg/endpoints/filters/impersonation (Kubernetes 1.36). Constrained impersonation is
//! tried first, then the verb `impersonate`. If both are denied, the client gets the first denial.

mod constrained;

use crate::access::{allowed, forbidden};
use crate::authz::AccessRequest;
use crate::state::State;
use crate::user::{UserInfo, service_account_groups};
use apiserver_core::field_error::quote;
use apiserver_core::{ApiError, RequestInfo, names};
use constrained::Mode;
use http::{HeaderMap, HeaderValue};

const GROUP: &str = "authentication.k8s.io";
const UNAUTHENTICATED: &str = "system:unauthenticated";

pub(crate) struct Impersonation {
    pub user: UserInfo,
    /// The verb that allowed a constrained impersonation.
    pub constraint: Option<String>,
}

/// Returns the user that the `Impersonate-*` headers name, if any, after authorizing the impersonation.
///
/// # Errors
/// 403 without permission to impersonate, 400 if `Impersonate-User` is missing but other such
/// headers are set.
pub(crate) async fn impersonated(
    state: &State,
    requester: &UserInfo,
    headers: &HeaderMap,
    info: &RequestInfo,
    query: &str,
) -> Result<Option<Impersonation>, ApiError> {
    let requested = requested_user(headers);
    if requested == UserInfo::default() {
        return Ok(None);
    }
    if requested.username.is_empty() {
        return Err(without_name(&requested));
    }
    if crate::machine_objects::is_server(&requested) {
        let text = "nobody may impersonate the cluster's servers".to_owned();
        return Err(ApiError::new(403, apiserver_core::Reason::Forbidden, text));
    }
    let request = AccessRequest::from_request(info, query);
    let mut granted = grant(state, requester, requested, &request).await?;
    add_implied_groups(&mut granted.user);
    granted.user.impersonator.clone_from(&requester.username);
    tracing::debug!(by = %requester.username, "as" = %granted.user.username, "allowed an impersonation");
    Ok(Some(granted))
}

async fn grant(
    state: &State,
    requester: &UserInfo,
    requested: UserInfo,
    request: &AccessRequest,
) -> Result<Impersonation, ApiError> {
    let modes = constrained::modes(requester, &requested)
        .iter()
        .copied()
        .map(Some);
    let mut modes: Vec<Option<Mode>> = modes.chain([None]).collect();
    // A node gets its group only from a constrained mode, so for it the order never changes.
    let has_one_outcome = constrained::node(&requested.username).is_none();
    if has_one_outcome && state.impersonators.is_unconstrained(&requester.username) {
        modes.rotate_right(1);
    }
    let mut first_denial = None;
    for (tried, &mode) in modes.iter().enumerate() {
        let needed = match mode {
            Some(mode) => mode.access_requests(&requested, request),
            None => access_requests(&requested, "impersonate", ""),
        };
        if let Some(denial) = denial(state, requester, &needed).await? {
            first_denial.get_or_insert(denial);
            continue;
        }
        if has_one_outcome && tried > 0 {
            state.impersonators.note(&requester.username, mode.is_none());
        }
        return Ok(match mode {
            Some(mode) => mode.grant(requested),
            None => Impersonation {
                user: requested,
                constraint: None,
            },
        });
    }
    Err(first_denial.unwrap_or_else(|| ApiError::internal("no mode of impersonation was tried")))
}

/// Returns the error for headers that lack `Impersonate-User`. It shows them in Go's syntax, as upstream.
fn without_name(user: &UserInfo) -> ApiError {
    let braced = |items: Vec<String>| match items.as_slice() {
        [] => "(nil)".to_owned(),
        items => format!("{{{}}}", items.join(", ")),
    };
    let list = |values: &[String]| {
        let quoted = values.iter().map(|value| quote(value));
        format!("[]string{}", braced(quoted.collect()))
    };
    let extra = user.extra.iter();
    let extra = extra.map(|(key, values)| format!("{}:{}", quote(key), list(values)));
    ApiError::bad_request(format!(
        "requested &user.DefaultInfo{{Name:\"\", UID:{}, Groups:{}, Extra:map[string][]string{}}} \
         without impersonating a user name",
        quote(&user.uid),
        list(&user.groups),
        braced(extra.collect())
    ))
}

fn requested_user(headers: &HeaderMap) -> UserInfo {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let mut user = UserInfo {
        username: headers.get("impersonate-user").map(text).unwrap_or_default(),
        uid: headers.get("impersonate-uid").map(text).unwrap_or_default(),
        groups: headers.get_all("impersonate-group").iter().map(text).collect(),
        ..UserInfo::default()
    };
    for (name, value) in headers {
        if let Some(key) = name.as_str().strip_prefix("impersonate-extra-") {
            let key = percent_encoding::percent_decode_str(key).decode_utf8_lossy();
            user.extra
                .entry(key.to_lowercase())
                .or_default()
                .push(text(value));
        }
    }
    user
}

/// Returns one access request for each part of the impersonated identity.
/// Users, groups and service accounts count as resources of `api_group`.
fn access_requests(requested: &UserInfo, verb: &str, api_group: &str) -> Vec<AccessRequest> {
    let mut all = vec![match service_account(&requested.username) {
        Some((namespace, name)) => {
            AccessRequest::resource(verb, api_group, "serviceaccounts", "", namespace, name)
        }
        None => AccessRequest::resource(verb, api_group, "users", "", "", &requested.username),
    }];
    if !requested.uid.is_empty() {
        all.push(AccessRequest::resource(
            verb,
            GROUP,
            "uids",
            "",
            "",
            &requested.uid,
        ));
    }
    for group in &requested.groups {
        all.push(AccessRequest::resource(verb, api_group, "groups", "", "", group));
    }
    for (key, values) in &requested.extra {
        for value in values {
            all.push(AccessRequest::resource(verb, GROUP, "userextras", key, "", value));
        }
    }
    all
}

/// Returns the error for the first access request that is denied.
async fn denial(
    state: &State,
    user: &UserInfo,
    access_requests: &[AccessRequest],
) -> Result<Option<ApiError>, ApiError> {
    for access in access_requests {
        let decision = allowed(state, user, access).await?;
        if !decision.allowed {
            return Ok(Some(forbidden(user, access, &decision.reason)));
        }
    }
    Ok(None)
}

/// Splits a service account's user name into its namespace and name.
fn service_account(username: &str) -> Option<(&str, &str)> {
    let (namespace, name) = username.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    let is_valid =
        names::dns1123_label(namespace, false).is_empty() && names::dns1123_subdomain(name, false).is_empty();
    is_valid.then_some((namespace, name))
}

fn add_implied_groups(user: &mut UserInfo) {
    if user.groups.is_empty()
        && let Some((namespace, _)) = service_account(&user.username)
    {
        user.groups = service_account_groups(namespace);
    }
    let implied = if user.username == "system:anonymous" {
        UNAUTHENTICATED
    } else {
        "system:authenticated"
    };
    if !user.in_group(UNAUTHENTICATED) && !user.in_group(implied) {
        user.groups.push(implied.to_owned());
    }
}
