//! etcd's JSON gateway: every method under `/v3/`, as grpc-gateway v2 serves it for etcd 3.6.
//!
//! Invariants:
//! - A request becomes a call to the same service as a gRPC request.
//!   Only that service checks permissions, limits, and whether this member is a learner or has a leader.
//! - The certificate of the connection doesn't identify a user here, as in etcd.
//!   Only the token in `Authorization` does.

mod codec;
mod deadline;
mod json;
mod reply;
mod routes;
mod websocket;

use crate::config::MemoryLimits;
use crate::descriptors;
use crate::local::Local;
use crate::status;
use codec::DynamicCodec;
use deadline::Deadline;
use futures::StreamExt as _;
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, Response};
use json::Requests;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue, MetadataMap};
use tonic::{Request, Status};

/// The prefix of HTTP headers that are passed on as gRPC metadata.
const METADATA: &str = "grpc-metadata-";

/// The gRPC method that a path of the gateway calls.
#[derive(Clone)]
struct Target {
    path: PathAndQuery,
    method: MethodDescriptor,
}

/// The gateway of a member.
pub struct Gateway {
    /// The methods by their path below `/v3/`.
    targets: BTreeMap<&'static str, Target>,
    limit: usize,
    response_limit: usize,
    /// Limits concurrent calls, as in etcd, whose gateway makes all calls on a single connection.
    streams: Arc<Semaphore>,
}

impl Gateway {
    /// Messages of more than `limit` bytes of protobuf are rejected.
    /// At most `streams` calls run at a time; others wait.
    pub fn new(limit: usize, streams: u32, memory: MemoryLimits) -> Self {
        let streams = usize::try_from(streams).unwrap_or(usize::MAX);
        let targets = routes::ROUTES.iter().filter_map(|(route, method)| {
            let (service, name) = method.split_once('/')?;
            let service = descriptors::etcd().get_service_by_name(service)?;
            let target = Target {
                path: PathAndQuery::try_from(format!("/{method}")).ok()?,
                method: service.methods().find(|method| method.name() == name)?,
            };
            Some((*route, target))
        });
        Self {
            targets: targets.collect(),
            // Allow twice the size for JSON: base64 is a third longer, and names and quotes add more.
            limit: limit * 2,
            // A response isn't streamed here, and takes many times its size while it is translated.
            response_limit: memory.responses / 8,
            streams: Arc::new(Semaphore::new(streams.min(Semaphore::MAX_PERMITS))),
        }
    }

    /// Serves a request to `/v3/` followed by `path`.
    pub async fn handle(&self, path: &str, request: http::Request<Body>, services: Local) -> Response<Body> {
        let Some(target) = self.targets.get(path) else {
            return reply::failure(&Status::not_found("Not Found"));
        };
        let call = Call {
            target: target.clone(),
            limit: self.limit,
            response_limit: self.response_limit,
            streams: Arc::clone(&self.streams),
            services,
        };
        if let Some(key) = websocket::key(&request) {
            return websocket::handle(request, &key, call);
        }
        if request.method() != Method::POST {
            return reply::failure(&Status::unimplemented("Method Not Allowed"));
        }
        let (head, body) = request.into_parts();
        call.handle(&head.headers, body).await
    }
}

/// An HTTP request that is being translated into a gRPC call.
struct Call {
    target: Target,
    limit: usize,
    response_limit: usize,
    streams: Arc<Semaphore>,
    services: Local,
}

impl Call {
    async fn handle(self, headers: &HeaderMap, body: Body) -> Response<Body> {
        let made = async {
            let deadline = Deadline::from_headers(headers)?;
            deadline.within(self.make(headers, body, deadline)).await
        };
        made.await.unwrap_or_else(|status| reply::failure(&status))
    }

    async fn make(
        self,
        headers: &HeaderMap,
        body: Body,
        deadline: Deadline,
    ) -> Result<Response<Body>, Status> {
        let Target { path, method } = self.target;
        let metadata = metadata(headers);
        let mut requests = Requests::new(body, method.input(), self.limit);
        let first = requests.next().await?;
        let permit = self.streams.acquire_owned().await;
        let permit = permit.map_err(|_| status::stopped())?;
        let codec = DynamicCodec {
            output: method.output(),
        };
        let mut services = Grpc::new(self.services).max_decoding_message_size(self.response_limit);
        if method.is_client_streaming() {
            let later = futures::stream::unfold(requests, |mut requests| async move {
                match requests.next().await {
                    Ok(message) => Some((message?, requests)),
                    Err(status) => {
                        tracing::debug!(%status, "failed to read a streamed request to the JSON gateway");
                        None
                    }
                }
            });
            let all = futures::stream::iter(first).chain(later);
            let call = services.streaming(with(metadata, all), path, codec);
            return Ok(reply::stream(call.await?.into_inner(), permit, deadline).await);
        }
        let request = with(
            metadata,
            first.unwrap_or_else(|| DynamicMessage::new(method.input())),
        );
        if method.is_server_streaming() {
            let call = services.server_streaming(request, path, codec);
            return Ok(reply::stream(call.await?.into_inner(), permit, deadline).await);
        }
        let call = services.unary(request, path, codec);
        Ok(reply::single(call.await?.get_ref()))
    }
}

fn with<T>(metadata: MetadataMap, message: T) -> Request<T> {
    Request::from_parts(metadata, tonic::Extensions::default(), message)
}

/// Converts HTTP headers to gRPC metadata: the token, the timeout, and headers with the prefix `grpc-metadata-`.
fn metadata(headers: &HeaderMap) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    // Mark the call as coming from the gateway, as grpc-gateway does.
    metadata.insert("grpcgateway-accept", AsciiMetadataValue::from_static("*/*"));
    for (name, value) in headers {
        let value = value.as_bytes();
        let (key, value) = match name.as_str() {
            // etcd's tokens have no `Bearer` prefix, but some client libraries always add it.
            "authorization" => ("authorization", value.strip_prefix(b"Bearer ").unwrap_or(value)),
            deadline::HEADER => (deadline::HEADER, value),
            name => match name.strip_prefix(METADATA) {
                Some(key) => (key, value),
                None => continue,
            },
        };
        let key = key.parse::<AsciiMetadataKey>();
        if let (Ok(key), Ok(value)) = (key, AsciiMetadataValue::try_from(value)) {
            metadata.insert(key, value);
        }
    }
    metadata
}
