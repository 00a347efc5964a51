//! Adapts API responses so that `k8s-openapi` can deserialize every object that an API server accepts.
//!
//! Those types are stricter than the API, and one value that they reject fails a whole list. So all typed API
//! calls pass through this adapter. It checks each response against the schema in one pass, and rewrites only
//! what doesn't fit.
//!
//! Invariants:
//! - A valid value that the types can't hold is replaced by a placeholder, called a stand-in. In
//!   requests, each stand-in is converted back to the original value, even if it was copied into
//!   another object. See `stand_ins.rs`.
//! - A wrong `apiVersion` or `kind` is corrected, as upstream does.
//! - An object with any other value that doesn't fit is unreadable. Lists and watches return the object
//!   without that value, and mark it: see [`is_unreadable`]. Getting or updating the object fails.
//! - Errors and log messages name the object and the field, never a value.

mod check;
mod decoder;
mod inbound;
mod outbound;
mod parameters;
mod route;
mod slot;
mod stand_ins;
mod status_fallback;
mod tree;

pub(crate) use decoder::Decoder;
pub use parameters::pack_parameters;
pub(crate) use status_fallback::StatusFallback;
pub(crate) use tree::members;

use crate::transport::{ResponseBody, Transport};
use bytes::{Bytes, BytesMut};
use http::header::CONTENT_LENGTH;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use kube::client::Body;
use kube::core::response::reason;
use kube::core::{ObjectMeta, Status};
use route::Route;
use slot::Slot;
use tower::BoxError;

/// The annotation that marks an unreadable object. It isn't a valid annotation key, so no user can set it.
const UNREADABLE: &str = "trireme: unreadable";

/// Whether a part of the object was dropped because it couldn't be deserialized.
/// The object exists, but callers must not act on its content.
pub fn is_unreadable(metadata: &ObjectMeta) -> bool {
    let annotations = metadata.annotations.as_ref();
    annotations.is_some_and(|annotations| annotations.contains_key(UNREADABLE))
}

/// An `http` request extension. Both bodies are passed on as they are, so the response may not fit the types
/// of `k8s-openapi`.
#[derive(Debug, Clone, Copy)]
pub struct Unadapted;

/// Like [`Unadapted`], but the request is still adapted, so its body may contain stand-ins.
#[derive(Debug, Clone, Copy)]
pub struct UnadaptedResponse;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the field {field} of {object} doesn't fit its schema")]
struct Unreadable {
    /// The object's `namespace/name`, or its name if it is cluster-scoped.
    object: String,
    field: String,
}

pub(crate) async fn send(
    transport: &Transport,
    fallback: &StatusFallback,
    request: Request<Body>,
) -> Result<Response<ResponseBody>, BoxError> {
    let (parts, body) = request.into_parts();
    // The body is buffered, because a retry needs it again. kube's request bodies are in memory anyway.
    let mut body = body.collect().await?.to_bytes();
    let route = Route::from_request(&parts).filter(|_| parts.extensions.get::<Unadapted>().is_none());
    if let (Some(route), Ok(text)) = (&route, str::from_utf8(&body))
        && let Some(restored) = outbound::restore(text, route.request)?
    {
        body = restored.into();
    }
    let adapts_response = parts.extensions.get::<UnadaptedResponse>().is_none();
    let is_get = parts.method == Method::GET;
    let response = match &route {
        Some(route) if route.merges_status => fallback.send(transport, &route.resource, parts, body).await?,
        _ => transport.send(parts, body).await?,
    };
    if route.is_some() && response.status() == StatusCode::NOT_FOUND {
        let (mut head, body) = response.into_parts();
        head.headers.remove(CONTENT_LENGTH);
        let body = Full::new(not_found(body.collect().await?.to_bytes())?).map_err(|never| match never {});
        return Ok(Response::from_parts(head, body.boxed_unsync()));
    }
    let Some(route) = route.filter(|_| adapts_response && response.status().is_success()) else {
        return Ok(response);
    };
    let (mut head, body) = response.into_parts();
    head.headers.remove(CONTENT_LENGTH);
    if matches!(route.response, Slot::Event(_)) {
        let mut partial = BytesMut::new();
        let body = body.map_frame(move |frame| frame.map_data(|data| events(&route, &mut partial, &data)));
        return Ok(Response::from_parts(head, body.boxed_unsync()));
    }
    let (body, mut unreadable) = adapt(&route, body.collect().await?.to_bytes());
    if is_get
        && !matches!(route.response, Slot::List(_))
        && let Some(error) = unreadable.pop()
    {
        return Err(error.into());
    }
    let body = Full::new(body).map_err(|never| match never {});
    Ok(Response::from_parts(head, body.boxed_unsync()))
}

/// Gives a 404 without a known reason one other than `NotFound`. `Api::get_opt` would otherwise take a proxy's
/// error page as proof that the object is gone, and data is deleted on that proof.
fn not_found(body: Bytes) -> serde_json::Result<Bytes> {
    let mut status = match serde_json::from_slice::<Status>(&body) {
        Ok(status) if reason::is_known(&status.reason) => return Ok(body),
        Ok(status) => status,
        Err(_) => Status::failure(String::from_utf8_lossy(&body).trim(), "").with_code(404),
    };
    reason::INTERNAL_ERROR.clone_into(&mut status.reason);
    Ok(serde_json::to_vec(&status)?.into())
}

/// Adapts each complete line in `data`, a chunk of a watch response.
/// An incomplete last line is kept in `partial`.
fn events(route: &Route, partial: &mut BytesMut, data: &[u8]) -> Bytes {
    use std::io::BufRead as _;
    let mut complete = BytesMut::new();
    let mut rest = data;
    loop {
        let start = rest;
        let Ok(length @ 1..) = rest.skip_until(b'\n') else {
            return complete.freeze();
        };
        partial.extend_from_slice(&start[..length]);
        if partial.ends_with(b"\n") {
            let (line, _) = adapt(route, std::mem::take(partial).freeze());
            complete.extend_from_slice(line.trim_ascii_end());
            complete.extend_from_slice(b"\n");
        }
    }
}

/// Adapts a response body and logs its unreadable objects. A body that isn't JSON is returned unchanged.
fn adapt(route: &Route, body: Bytes) -> (Bytes, Vec<Unreadable>) {
    let mut unreadable = Vec::new();
    let text = str::from_utf8(&body).ok();
    let adapted = text.and_then(|text| inbound::adapt(text, route.response, &mut unreadable));
    for Unreadable { object, field } in &unreadable {
        tracing::warn!(
            resource = route.resource,
            object,
            field,
            "failed to read an object"
        );
    }
    (adapted.map_or(body, Bytes::from), unreadable)
}

#[cfg(test)]
mod tests;
