//! Renders responses in the requested encoding and view (the object itself, a table, or only its metadata).

use super::Call;
use crate::http::{Accepted, Encoding, Offer, Response, View, bytes_response, encode, negotiate};
use apiserver_core::discovery::Document;
use apiserver_core::table::{partial_list, partial_object};
use apiserver_core::{ApiError, GroupVersionKind, Resource};
use http::header::{ETAG, IF_NONE_MATCH, RETRY_AFTER, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use jsontree::{Value, json};
use kubeschema::protobuf::Encoder;
use kubeview::View as _;
use kubeview::meta_v1::TypeMeta;

/// The default for clients without an `Accept` header.
pub(crate) const PLAIN: Accepted = Accepted {
    encoding: Encoding::Json,
    view: View::Object,
};

/// Responds with a value in the requested encoding, without converting it to a table or partial metadata.
pub(crate) fn value_response(code: u16, value: &Value, accepted: Accepted) -> Response {
    let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if accepted.encoding == Encoding::Protobuf {
        // Objects without a protobuf form (custom resources, tables) are sent as JSON.
        return match kubeschema::protobuf::encode(value) {
            Ok(bytes) => bytes_response(status, Encoding::Protobuf.media_type(), bytes),
            Err(_) => bytes_response(status, Encoding::Json.media_type(), encode(value, Encoding::Json)),
        };
    }
    bytes_response(
        status,
        accepted.encoding.media_type(),
        encode(value, accepted.encoding),
    )
}

/// Returns the protobuf encoder for the objects of `resource` in `view`, if they have one.
pub(crate) fn encoder_of(resource: &Resource, view: View) -> Option<Encoder> {
    let kind = match view {
        View::Object => resource.gvk(),
        View::PartialMetadata(version) => {
            GroupVersionKind::new("meta.k8s.io", version, "PartialObjectMetadata")
        }
        View::Table(_) | View::Discovery(_) => return None,
    };
    Encoder::new(&kind).ok()
}

pub(crate) fn api_error_response(error: &ApiError, accepted: Accepted) -> Response {
    let mut response = value_response(error.code, &error.to_status(), accepted);
    let seconds = error
        .details
        .as_ref()
        .map_or(0, |details| details.retry_after_seconds);
    if seconds > 0
        && let Ok(value) = HeaderValue::from_str(&seconds.to_string())
    {
        response.headers_mut().insert(RETRY_AFTER, value);
    }
    response
}

/// Responds with an error in the encoding that the client requested.
pub(crate) fn error_response(error: &ApiError, headers: &HeaderMap) -> Response {
    let accepted = negotiate(headers, Offer::PLAIN, None).unwrap_or(PLAIN);
    api_error_response(
        error,
        Accepted {
            view: View::Object,
            ..accepted
        },
    )
}

/// Responds with an object in the requested encoding, as a table or partial metadata if the
/// client asked for that.
pub(crate) fn object_response(
    call: &Call,
    resource: &Resource,
    code: u16,
    value: &Value,
) -> Result<Response, ApiError> {
    let shown = view_of_object(call, resource, value)?;
    Ok(value_response(
        code,
        shown.as_ref().unwrap_or(value),
        call.accepted,
    ))
}

/// Like `object_response`, for a list of objects that are computed and not stored.
pub(crate) fn list_response(call: &Call, resource: &Resource, items: &[Value]) -> Result<Response, ApiError> {
    let list = match call.accepted.view {
        View::Object | View::Discovery(_) => {
            json!({"kind": resource.list_kind, "apiVersion": resource.api_version(), "metadata": {}, "items": items})
        }
        View::PartialMetadata(version) => partial_list(items, json!({}), version),
        View::Table(version) => {
            let options = super::table_options(call, version)?;
            super::table(resource, items, json!({}), options)
        }
    };
    Ok(value_response(200, &list, call.accepted))
}

/// Converts an object to a table or to partial metadata.
/// Returns `None` if the client wants the object itself.
pub(crate) fn view_of_object(
    call: &Call,
    resource: &Resource,
    value: &Value,
) -> Result<Option<Value>, ApiError> {
    // The Status that a deletion returns is never converted.
    if TypeMeta::new(value).kind() == "Status" {
        return Ok(None);
    }
    Ok(match call.accepted.view {
        View::Object | View::Discovery(_) => None,
        View::PartialMetadata(version) => Some(partial_object(value, version)),
        View::Table(version) => {
            let options = super::table_options(call, version)?;
            Some(super::table_of_one(resource, value, options))
        }
    })
}

/// Responds with a document and its `ETag`, or with 304 if the client has it already.
pub(crate) fn document_response(call: &Call, document: Document, content_type: &str) -> Response {
    let known = call.header(IF_NONE_MATCH.as_str()) == document.etag;
    let mut response = if known {
        bytes_response(StatusCode::NOT_MODIFIED, content_type, Vec::new())
    } else {
        bytes_response(StatusCode::OK, content_type, document.body)
    };
    if let Ok(etag) = HeaderValue::from_str(&document.etag) {
        response.headers_mut().insert(ETAG, etag);
    }
    response
        .headers_mut()
        .insert(VARY, HeaderValue::from_static("Accept"));
    response
}
