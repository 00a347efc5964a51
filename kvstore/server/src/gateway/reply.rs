//! Responses of the gateway: a single JSON value, or for a stream one JSON value per line.

use super::deadline::Deadline;
use super::json;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use prost_reflect::DynamicMessage;
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use tonic::body::Body;
use tonic::{Code, Status, Streaming};

/// Maps a gRPC code to an HTTP status, as grpc-gateway's `runtime.HTTPStatusFromCode` does.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::REQUEST_TIMEOUT),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

fn respond(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// The response to a call that failed before it sent anything.
pub fn failure(status: &Status) -> Response<Body> {
    let text = json::error(status).to_string();
    let mut response = respond(http_status(status.code()), Body::new(Full::from(text)));
    if status.code() == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_bytes(status.message().as_bytes())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, message);
    }
    response
}

/// The response to a unary call.
pub fn single(message: &DynamicMessage) -> Response<Body> {
    let mut text = Vec::new();
    match json::write(message, &mut text) {
        Ok(()) => success(Body::new(Full::from(text))),
        Err(status) => failure(&status),
    }
}

fn success(body: Body) -> Response<Body> {
    let mut response = respond(StatusCode::OK, body);
    let headers = response.headers_mut();
    headers.insert(
        "grpc-metadata-content-type",
        HeaderValue::from_static("application/grpc"),
    );
    response
}

/// The response to a streaming call. It waits for the first message, because an error at that point sets the
/// HTTP status. `permit` is released when the response is complete or the client disconnects.
pub async fn stream(
    mut messages: Streaming<DynamicMessage>,
    permit: OwnedSemaphorePermit,
    deadline: Deadline,
) -> Response<Body> {
    let first = line(messages.message().await);
    let mut response = match &first {
        Line::Result(_) | Line::End => success(Body::empty()),
        Line::Error(status, _) => respond(http_status(status.code()), Body::empty()),
    };
    let start = (Some(first), messages, permit);
    let lines = futures::stream::unfold(start, move |(ready, mut messages, permit)| async move {
        let next = match ready {
            Some(ready) => ready,
            None => line(deadline.within(messages.message()).await),
        };
        match next {
            Line::Result(text) => Some((frame(text), (None, messages, permit))),
            Line::Error(_, text) => Some((frame(text), (Some(Line::End), messages, permit))),
            Line::End => None,
        }
    });
    *response.body_mut() = Body::new(StreamBody::new(Box::pin(lines)));
    response
}

enum Line {
    Result(Bytes),
    Error(Status, Bytes),
    End,
}

fn frame(text: Bytes) -> Result<Frame<Bytes>, !> {
    Ok(Frame::data(text))
}

fn line(message: Result<Option<DynamicMessage>, Status>) -> Line {
    let written = message.and_then(|message| {
        let Some(message) = message else {
            return Ok(None);
        };
        let mut text = br#"{"result":"#.to_vec();
        json::write(&message, &mut text)?;
        text.extend_from_slice(b"}\n");
        Ok(Some(text))
    });
    match written {
        Ok(Some(text)) => Line::Result(text.into()),
        Ok(None) => Line::End,
        Err(status) => {
            let text = format!("{}\n", json!({ "error": json::error(&status) }));
            Line::Error(status, text.into())
        }
    }
}
