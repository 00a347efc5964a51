//! Executes requests and builds their responses.

use crate::call::Call;
use crate::kinds::{Kind, discovery};
use crate::objects::{Api, Deletion, ObjectKey, StatusError, Subresource};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};

pub(crate) type ApiResponse = Response<UnsyncBoxBody<Bytes, !>>;

pub(crate) fn handle(api: &Api, by: &str, call: &Call) -> ApiResponse {
    if matches!(call.path.trim_end_matches('/'), "/api" | "/apis") {
        let core = call.path.trim_end_matches('/') == "/api";
        return respond(StatusCode::OK, &discovery(core, api.discovered()));
    }
    let Some(kind) = call.kind else {
        return error_response(&StatusError::not_found("the server doesn't have this resource"));
    };
    if call.fence.as_deref().is_some_and(|fence| !is_current(api, fence)) {
        return error_response(&StatusError::new(409, "Conflict", "the Lease has changed hands"));
    }
    let done = if call.name.is_empty() {
        collection(api, by, call, kind)
    } else {
        single(api, by, call, kind)
    };
    match done {
        Ok((code, body)) => respond(code, &body),
        Err(failure) => error_response(&failure),
    }
}

fn is_current(api: &Api, fence: &str) -> bool {
    api.list("leases").iter().any(|lease| {
        let text = |pointer: &str| lease.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let namespace = text("/metadata/namespace");
        let name = text("/metadata/name");
        fence
            == format!(
                "{namespace}/{name} {} {}",
                text("/spec/acquireTime"),
                text("/spec/holderIdentity")
            )
    })
}

fn collection(
    api: &Api,
    by: &str,
    call: &Call,
    kind: &'static Kind,
) -> Result<(StatusCode, Value), StatusError> {
    match call.method {
        Method::GET => {
            let (items, revision) = api.listed(kind, call);
            Ok((
                StatusCode::OK,
                json!({"kind": "List", "apiVersion": "v1",
                    "metadata": {"resourceVersion": revision.to_string()}, "items": items}),
            ))
        }
        Method::POST => {
            let made = api.make(by, kind, &call.namespace, call.body.clone())?;
            Ok((StatusCode::CREATED, made))
        }
        Method::DELETE => {
            api.remove_all(by, kind, &call.namespace);
            Ok((StatusCode::OK, success()))
        }
        _ => Err(StatusError::bad("this method isn't allowed on a collection")),
    }
}

fn single(api: &Api, by: &str, call: &Call, kind: &'static Kind) -> Result<(StatusCode, Value), StatusError> {
    let key = ObjectKey {
        plural: kind.plural,
        namespace: call.namespace.clone(),
        name: call.name.clone(),
    };
    if call.subresource == "proxy" {
        // A request that is proxied to a node always succeeds.
        return api.find(&key).map(|_| (StatusCode::OK, success()));
    }
    if call.subresource == "token" {
        // The ServiceAccount needn't exist.
        let status = json!({"token": "a-token", "expirationTimestamp": "2036-01-01T00:00:00Z"});
        let token = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "metadata": {},
            "spec": {"audiences": []}, "status": status});
        return Ok((StatusCode::CREATED, token));
    }
    let subresource = match call.subresource.as_str() {
        "status" => Subresource::Status,
        "finalize" => Subresource::Finalize,
        _ => Subresource::None,
    };
    let object = match call.method {
        Method::GET => api.find(&key)?,
        Method::PUT => api.replace(by, &key, &call.body, subresource)?,
        Method::PATCH => api.patch(by, &key, &call.body, subresource, call.strategic)?,
        Method::POST if call.subresource == "binding" => {
            api.bind(by, &key, &call.body)?;
            return Ok((StatusCode::CREATED, success()));
        }
        Method::DELETE => {
            api.remove(by, &key, &Deletion::read(&call.body))?;
            success()
        }
        _ => return Err(StatusError::bad("this method isn't allowed on an object")),
    };
    Ok((StatusCode::OK, object))
}

fn success() -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 200})
}

fn respond(code: StatusCode, body: &Value) -> ApiResponse {
    let mut response = Response::new(Full::new(Bytes::from(body.to_string())).boxed_unsync());
    *response.status_mut() = code;
    response
}

pub(crate) fn error_page(code: StatusCode) -> ApiResponse {
    let mut response = Response::new(Full::from(format!("<h1>{code}</h1>")).boxed_unsync());
    *response.status_mut() = code;
    response
}

pub(crate) fn error_response(failure: &StatusError) -> ApiResponse {
    let causes: Vec<Value> = failure
        .cause
        .iter()
        .map(|reason| json!({"reason": reason}))
        .collect();
    let body = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": failure.message, "reason": failure.reason, "code": failure.code, "details": {"causes": causes}});
    respond(
        StatusCode::from_u16(failure.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        &body,
    )
}
