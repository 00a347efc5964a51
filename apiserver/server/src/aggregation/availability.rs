//! Checks whether an aggregated API server is available, and discovers its resources. Follows
//! `kube-aggregator/pkg/controllers/status/remote`.

use super::Remote;
use crate::objects::fetch;
use crate::state::State;
use crate::streaming::exchange;
use crate::verbs::change_existing;
use crate::writer::Writer;
use apiserver_core::custom::conditions::set_condition;
use apiserver_core::discovery::described_resources;
use apiserver_core::registry::aggregated_resources;
use apiserver_core::{ApiError, Resource};
use bytes::Bytes;
use http::header::{ACCEPT, ETAG, HOST, IF_NONE_MATCH};
use http::{Request, StatusCode};
use jsontree::Value;
use kubeview::View;
use kubeview::apiregistration_v1::APIService;
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason and the message for the `Available` condition of an unavailable APIService.
#[derive(Debug)]
pub(super) struct Unavailable {
    pub reason: &'static str,
    pub message: String,
}

/// Fetches the list of resources from an aggregated server.
pub(super) async fn discover(state: &State, remote: &Remote) -> Result<Vec<Resource>, Unavailable> {
    let namespace = &remote.namespace;
    let service = &remote.service;
    let services = state
        .built_in("", "services")
        .map_err(|error| failed(remote, &error))?;
    match fetch(state, &services, namespace, service).await {
        Err(error) if error.code == 404 => {
            return Err(Unavailable {
                reason: "ServiceNotFound",
                message: format!("service/{service} in {namespace:?} is not present"),
            });
        }
        Err(error) => return Err(failed(remote, &error)),
        Ok(_) => {}
    }
    let discovery = async {
        let stream = remote.connect(state).await?;
        list_of_resources(remote, stream).await
    };
    let list = match tokio::time::timeout(RESPONSE_TIMEOUT, discovery).await {
        Ok(result) => result.map_err(|error| failed(remote, &error))?,
        Err(_) => return Err(failed(remote, &"timed out waiting for a response")),
    };
    Ok(aggregated_resources(&remote.group, &remote.version, &list))
}

/// Asks the server for its aggregated discovery, which older servers lack.
pub(super) async fn describe(state: &State, remote: &Remote) -> Option<Value> {
    let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let request = async { get_as(remote, remote.connect(state).await?, "/apis", "", accept).await };
    let (status, _, body) = tokio::time::timeout(RESPONSE_TIMEOUT, request).await.ok()?.ok()?;
    let document = jsontree::parse(&body).ok().filter(|_| status == StatusCode::OK)?;
    described_resources(&document, &remote.group, &remote.version)
}

fn failed(remote: &Remote, error: &dyn std::fmt::Display) -> Unavailable {
    Unavailable {
        reason: "FailedDiscoveryCheck",
        message: format!(
            "failing or missing response from https://{}:{}/apis/{}/{}: {error}",
            remote.host(),
            remote.port,
            remote.group,
            remote.version
        ),
    }
}

async fn list_of_resources(remote: &Remote, stream: support::BoxedIo) -> Result<Value, ApiError> {
    let path = format!("/apis/{}/{}", remote.group, remote.version);
    match get(remote, stream, &path, "").await? {
        (StatusCode::OK, _, body) => {
            jsontree::parse(&body).map_err(|error| ApiError::service_unavailable(error.to_string()))
        }
        (status, ..) => Err(ApiError::service_unavailable(format!("bad status {status}"))),
    }
}

/// Sends a GET as `system:kube-aggregator` and returns the status, the `ETag` and the body.
/// `etag` is that of the cached document, or empty.
pub(super) async fn get(
    remote: &Remote,
    stream: support::BoxedIo,
    path: &str,
    etag: &str,
) -> Result<(StatusCode, String, Bytes), ApiError> {
    get_as(remote, stream, path, etag, "application/json").await
}

async fn get_as(
    remote: &Remote,
    stream: support::BoxedIo,
    path: &str,
    etag: &str,
    accept: &str,
) -> Result<(StatusCode, String, Bytes), ApiError> {
    let mut request = Request::get(path)
        .header(HOST, remote.host())
        .header(ACCEPT, accept)
        .header("x-remote-user", "system:kube-aggregator")
        .header("x-remote-group", "system:masters");
    if !etag.is_empty() {
        request = request.header(IF_NONE_MATCH, etag);
    }
    let request = request.body(crate::http::empty()).map_err(ApiError::internal)?;
    let (result, body) = exchange(stream, request).await?;
    let etag = result.headers.get(ETAG).and_then(|etag| etag.to_str().ok());
    Ok((result.status, etag.unwrap_or_default().to_owned(), body))
}

/// Sets the `Available` condition of an APIService. Nothing is written if it is unchanged.
pub(super) async fn write_condition(
    state: &State,
    name: &str,
    result: &Result<Vec<Resource>, Unavailable>,
) -> Result<(), ApiError> {
    let services = state.built_in("apiregistration.k8s.io", "apiservices")?;
    let mut writer = Writer::loopback(state.now());
    writer.subresource = "status".to_owned();
    let now = writer.now_text();
    let (status, reason, message) = match result {
        Ok(_) => ("True", "Passed", "all checks passed"),
        Err(unavailable) => ("False", unavailable.reason, unavailable.message.as_str()),
    };
    let change = |current: &Value| {
        let mut object = current.clone();
        if APIService::new(&object).spec().service().is_set() {
            set_condition(&mut object, "Available", status, reason, message, &now);
        }
        Ok(object)
    };
    change_existing(state, &services, &mut writer, "", name, change).await?;
    Ok(())
}
