//! Adapts the responses of a proxied server: redirects and links in web pages lead through the proxy.

use super::links::View;
use super::{Target, proxy_request};
use crate::backend::{FOR_AGENT, Protocol};
use crate::http::RequestBody;
use crate::http::{Body, Response, full, stream_body};
use crate::in_flight::{Charge, Transfer};
use crate::state::State;
use apiserver_core::{ApiError, RequestInfo};
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use http_body_util::BodyExt as _;

/// Pages above this size are sent without rewriting their links.
const LARGEST_PAGE: usize = 16 << 20;

pub(super) async fn handle(
    state: &State,
    target: Target,
    info: &RequestInfo,
    mut request: Request<RequestBody>,
) -> Result<Response, ApiError> {
    let text = |name: HeaderName| {
        let value = request.headers().get(name);
        value
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
            .to_owned()
    };
    let (prefix, below) = info.split_after_subresource();
    let requested_host = request
        .uri()
        .authority()
        .map_or_else(|| text(HOST), ToString::to_string);
    let wants_page = text(ACCEPT).contains("text/html");
    let view = View {
        prefix: prefix.to_owned(),
        hosts: vec![target.backend.address.clone(), requested_host.clone()],
    };
    let mut add = HeaderMap::new();
    for (name, value) in [
        ("x-forwarded-uri", format!("{prefix}{below}")),
        ("x-forwarded-host", requested_host),
    ] {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            add.insert(HeaderName::from_static(name), value);
        }
    }
    if target.backend.protocol == Protocol::Agent {
        add.insert(FOR_AGENT, HeaderValue::from_static("true"));
    }
    if wants_page {
        // The page is requested uncompressed, so that its links can be rewritten.
        request.headers_mut().remove(ACCEPT_ENCODING);
    }
    let charge = Transfer::from_extensions(request.extensions())?.reserve(0)?;
    let stream = target.backend.connect(state).await?;
    let host = &target.backend.address;
    let path = &target.path_and_query;
    let response = proxy_request(state, stream, host, path, add, request).await?;
    Ok(rewrite(response, &view, charge).await)
}

async fn rewrite(mut response: Response, view: &View, charge: Charge) -> Response {
    let headers = response.headers_mut();
    if let Some(location) = headers.get(LOCATION).and_then(|value| value.to_str().ok())
        && let Ok(location) = HeaderValue::from_bytes(view.link(location).as_bytes())
    {
        headers.insert(LOCATION, location);
    }
    let kind = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_page = kind.is_some_and(|kind| kind.split(';').next().unwrap_or_default().trim() == "text/html");
    if !is_page || headers.contains_key(CONTENT_ENCODING) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    match read(body, charge).await {
        Read::Whole(bytes) => {
            let page = match std::str::from_utf8(&bytes) {
                Ok(page) => Bytes::from(view.page(page)),
                Err(_) => bytes,
            };
            // Rewriting changes the length, so the backend's `Content-Length` is wrong, even for
            // a HEAD request.
            parts.headers.remove(CONTENT_LENGTH);
            http::Response::from_parts(parts, full(page))
        }
        Read::Unchanged(body) => http::Response::from_parts(parts, body),
    }
}

enum Read {
    Whole(Bytes),
    /// The body is too large or incomplete, so its links aren't rewritten.
    Unchanged(Body),
}

/// Buffers a body up to the page size limit or the user's memory limit.
async fn read(body: Body, mut charge: Charge) -> Read {
    let mut stream = body.into_data_stream();
    let mut whole = BytesMut::new();
    while let Some(chunk) = stream.next().await {
        let fits = charge.grow(chunk.as_ref().map_or(0, Bytes::len));
        match chunk {
            Ok(chunk) => whole.extend_from_slice(&chunk),
            Err(error) => {
                tracing::debug!(%error, "failed to read a proxied page; it is truncated");
                return Read::Unchanged(full(whole.freeze()));
            }
        }
        if !fits || whole.len() > LARGEST_PAGE {
            let begin = futures::stream::once(async move {
                drop(charge);
                Ok(whole.freeze())
            });
            return Read::Unchanged(stream_body(begin.chain(stream)));
        }
    }
    Read::Whole(whole.freeze())
}
