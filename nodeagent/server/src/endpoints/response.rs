//! Constructors for the endpoints' HTTP responses.

use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use serde::Serialize;
use support::metrics::Exposition;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

pub(crate) type Body = BoxBody<Bytes, !>;
pub(crate) type Response = http::Response<Body>;

fn with(status: StatusCode, content_type: &'static str, body: Body) -> Response {
    let mut response = http::Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(super) fn text(status: StatusCode, text: impl Into<String>) -> Response {
    let body = Full::new(Bytes::from(text.into())).boxed();
    with(status, "text/plain; charset=utf-8", body)
}

pub(crate) fn metrics(all: Exposition) -> Response {
    text(StatusCode::OK, all.into_text())
}

pub(super) fn not_found(what: impl std::fmt::Display) -> Response {
    text(StatusCode::NOT_FOUND, format!("{what} not found"))
}

pub(super) fn json(value: &impl Serialize) -> Response {
    match serde_json::to_vec(value) {
        Ok(bytes) => with(
            StatusCode::OK,
            "application/json",
            Full::new(Bytes::from(bytes)).boxed(),
        ),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// Builds a streaming response that ends when the sender is dropped.
pub(super) fn stream(chunks: mpsc::Receiver<Bytes>) -> Response {
    let frames = ReceiverStream::new(chunks).map(|chunk| Ok::<_, !>(Frame::data(chunk)));
    with(
        StatusCode::OK,
        "text/plain; charset=utf-8",
        BodyExt::boxed(StreamBody::new(frames)),
    )
}
