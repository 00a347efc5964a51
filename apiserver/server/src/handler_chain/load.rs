//! What a request counts against its client.

use crate::call::Call;
use crate::clients::{Claim, Connection, LARGE_BYTES, Load};
use crate::http::Response;
use crate::metrics::Gauge;
use crate::state::State;
use apiserver_core::{RequestInfo, Resource};
use futures::FutureExt as _;
use http::StatusCode;
use http::request::Parts;
use http_body_util::BodyExt as _;
use std::sync::Arc;
use support::ExtraDescriptor;
use tokio_util::sync::CancellationToken;

/// A selector takes about this many times the bytes of its text.
const PARSED_QUERY: usize = 16;

/// Returns the load of a watch or a stream.
pub(super) fn for_long_running(info: &RequestInfo, parts: &Parts) -> Load {
    for_head(parts).and(if is_session(info) {
        Load::SESSION
    } else {
        Load::WATCH
    })
}

/// Whether a long-running request is passed on to a backend.
pub(super) fn is_session(info: &RequestInfo) -> bool {
    info.verb != "watch"
}

/// Returns the load of a request that waits for its body.
pub(super) fn for_upload(parts: &Parts) -> Load {
    for_head(parts).and(Load::UPLOAD)
}

/// A request keeps its head, which may be large.
fn for_head(parts: &Parts) -> Load {
    let headers = parts.headers.iter();
    let headers: usize = headers
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();
    Load::memory(headers + PARSED_QUERY * parts.uri.query().map_or(0, str::len))
}

/// Keeps `claim` and `counted` until the response or the upgraded connection has ended.
pub(super) fn keep(
    claim: Option<Claim>,
    counted: (Option<Gauge>, Option<ExtraDescriptor>),
    (connection, closed): (Option<Arc<Connection>>, CancellationToken),
    response: Response,
) -> Response {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        if let Some((claim, connection)) = claim.zip(connection) {
            connection.keep(claim);
        }
        support::spawn(closed.cancelled_owned().map(|()| drop(counted)));
        return response;
    }
    let holding = move |error| {
        let _held = (&claim, &counted);
        error
    };
    response.map(|body| body.map_err(holding).boxed_unsync())
}

/// Returns the size of the object that a request works on.
/// A small patch of a large object is a large request.
pub(super) fn object_bytes(state: &State, resource: &Resource, call: &Call) -> usize {
    let info = &call.info;
    let cached = || {
        let cache = state.caches.running(&resource.key_prefix(""))?;
        let key = resource.key(&info.namespace, &info.name);
        Some(cache.get(key.strip_prefix(&cache.prefix)?)?.size())
    };
    let existing = if info.name.is_empty() {
        0
    } else if resource.is_events() {
        // Events usually have no cache, so any of them may be large.
        2 * LARGE_BYTES
    } else {
        cached().unwrap_or(0)
    };
    existing.max(call.body.len())
}
