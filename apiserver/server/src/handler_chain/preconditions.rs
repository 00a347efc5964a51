//! Checks the preconditions of a resource request other than authorization. The store must be reachable, and
//! a fenced write, which is valid only while its sender is the leader, must name that leader's term.

use crate::cache::CacheError;
use crate::state::State;
use crate::store::Fence;
use crate::user::UserInfo;
use crate::writer::Term;
use apiserver_core::request_info::query_value;
use apiserver_core::{ApiError, RequestInfo};
use http::HeaderName;
use http::request::Parts;
use std::sync::Arc;

/// The fencing header. In a request, it names the leader's term on which the writes depend.
/// In a response, it signals that this server supports fencing.
pub(super) const FENCE: HeaderName = HeaderName::from_static("trireme-fence");
/// The IDs of replaced stores. A response names those that this server knows, and a request those that its client knows.
pub(super) const REPLACED: HeaderName = HeaderName::from_static("trireme-replaced");

/// Refuses a client that knows this server's store to be a former one. It would act on outdated objects.
pub(super) fn require_current_store(state: &State, parts: &Parts) -> Result<(), ApiError> {
    let Some(replaced) = parts.headers.get(REPLACED).and_then(|ids| ids.to_str().ok()) else {
        return Ok(());
    };
    let own = state.store.cluster();
    if own.is_none()
        || !replaced
            .split(' ')
            .any(|id| u64::from_str_radix(id, 16).ok() == own)
    {
        return Ok(());
    }
    Err(ApiError::service_unavailable(
        "this server has the store that a restore or a quorum reset has replaced; join it again, or run \
         `trireme server reset-quorum` on it to go back to its data",
    ))
}

/// Waits for stale caches to recover, or rejects the request.
/// Authorization and admission depend on these caches.
pub(super) async fn require_store(state: &State, info: &RequestInfo, query: &str) -> Result<(), ApiError> {
    // `componentstatuses` is served anyway, because it reports the outage.
    if !state.caches.are_stale() || !info.is_resource_request || info.resource == "componentstatuses" {
        return Ok(());
    }
    let names_version = query_value(query, "resourceVersion").is_some_and(|version| !version.is_empty());
    if info.verb == "watch" || (names_version && matches!(info.verb.as_str(), "get" | "list")) {
        return Ok(state.caches.recovered().await?);
    }
    state.store.current_revision().await?;
    let caught_up = state.caches.recovered().await;
    caught_up.map_err(|_| ApiError::service_unavailable(CacheError::Stale.to_string()))
}

/// Parses the fencing header, if any. The result of a fenced write reveals who holds the Lease, so the user
/// needs permission to read that Lease.
pub(super) async fn term_of(state: &State, user: &UserInfo, parts: &Parts) -> Result<Option<Term>, ApiError> {
    let Some(header) = parts.headers.get(FENCE) else {
        return Ok(None);
    };
    let fence = str::from_utf8(header.as_bytes()).ok().and_then(Fence::parse);
    let fence = fence.ok_or_else(|| {
        ApiError::bad_request("the header Trireme-Fence must be \"NAMESPACE/NAME ACQUIRE-TIME HOLDER\"")
    })?;
    if !state.store.can_fence() {
        return Err(ApiError::bad_request(
            "this store doesn't support the header Trireme-Fence",
        ));
    }
    let leases = state.built_in("coordination.k8s.io", "leases")?;
    crate::access::check_permission(state, user, "get", &leases, &fence.namespace, &fence.name).await?;
    Ok(Some(Arc::new((leases.key(&fence.namespace, &fence.name), fence))))
}
