//! Tells the namespace controller which resources have no objects in a namespace.
//!
//! It would otherwise list each resource in each pass, and a cluster can have hundreds. The answer comes from
//! the store and from no cache, so it proves as much as those lists would.

use crate::access::authorize;
use crate::http::{Response, bytes_response};
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::request_info::query_value;
use apiserver_core::{ApiError, RequestInfo, Resource};
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};

const PATH: &str = "/trireme/empty-resources";

pub(crate) fn is_asked(info: &RequestInfo, user: &UserInfo) -> bool {
    info.path == PATH && info.verb == "get" && user.in_group("system:authenticated")
}

/// Responds with the plural names by `apiVersion`. Nothing is known of a resource that isn't named.
///
/// # Errors
/// 400 without the parameter `namespace`, and 403 unless the user may list every resource in that namespace.
pub(crate) async fn respond(state: &State, user: &UserInfo, query: &str) -> Result<Response, ApiError> {
    let namespace = query_value(query, "namespace").filter(|name| !name.is_empty() && !name.contains('/'));
    let namespace =
        namespace.ok_or_else(|| ApiError::bad_request("the parameter namespace must name a namespace"))?;
    let list_all = RequestInfo {
        is_resource_request: true,
        verb: "list".to_owned(),
        api_group: "*".to_owned(),
        resource: "*".to_owned(),
        namespace: namespace.clone(),
        ..RequestInfo::default()
    };
    authorize(state, user, &list_all, "").await?;

    let registry = state.registry();
    let resources: Vec<_> = registry
        .iter()
        .filter(|resource| resource.namespaced && is_stored_here(state, resource))
        .map(|resource| (resource, resource.key_prefix(&namespace)))
        .collect();
    // The versions of a resource share their prefix.
    let prefixes: BTreeSet<&str> = resources.iter().map(|(_, prefix)| prefix.as_str()).collect();
    let empty = state
        .store
        .empty_prefixes(&prefixes.into_iter().collect::<Vec<_>>())
        .await?;
    let mut by_version: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (resource, prefix) in &resources {
        if empty.contains(prefix.as_str()) {
            by_version
                .entry(resource.api_version())
                .or_default()
                .push(&resource.gvr.resource);
        }
    }
    let body = serde_json::to_vec(&by_version).expect("strings always serialize");
    Ok(bytes_response(StatusCode::OK, "application/json", body))
}

/// An APIService can take over a group that this server has too. Its objects are then somewhere else.
fn is_stored_here(state: &State, resource: &Resource) -> bool {
    let path = format!("/apis/{}", resource.api_version());
    resource.is_stored() && state.aggregation.remote_of(&path).is_none()
}
