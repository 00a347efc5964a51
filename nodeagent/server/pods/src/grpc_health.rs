//! One call of the gRPC health protocol (`grpc.health.v1.Health/Check`) over a given connection.

use hyper_util::rt::TokioIo;
use support::BoxedIo;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Endpoint, Uri};
use tonic_prost::ProstCodec;

/// The limit for a response. A valid one has only two bytes.
const MAX_RESPONSE_BYTES: usize = 10 << 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum HealthError {
    #[error("failed to connect for a gRPC health check: {0}")]
    Connect(tonic::transport::Error),
    #[error("error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}", .0.message())]
    Unimplemented(tonic::Status),
    #[error("error: health rpc probe failed: rpc error: code = {:?} desc = {}", .0.code(), .0.message())]
    Call(tonic::Status),
    #[error("service unhealthy (responded with {0:?})")]
    NotServing(&'static str),
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckResponse {
    /// The serving status. 1 means `SERVING`.
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Checks the health of `service` over `stream`.
///
/// # Errors
/// When the call fails, or the status isn't `SERVING`.
pub(crate) async fn check(stream: BoxedIo, service: &str) -> Result<(), HealthError> {
    let mut stream = Some(stream);
    let connector = tower::service_fn(move |_: Uri| {
        let stream = stream.take();
        async move {
            stream
                .map(TokioIo::new)
                .ok_or_else(|| std::io::Error::from(std::io::ErrorKind::NotConnected))
        }
    });
    let channel = Endpoint::from(Uri::from_static("http://health.invalid"))
        .executor(nodeagent_server_host::tasks::EXECUTOR)
        .connect_with_connector(connector)
        .await
        .map_err(HealthError::Connect)?;
    let mut client = Grpc::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
    client.ready().await.map_err(HealthError::Connect)?;
    let request = tonic::Request::new(HealthCheckRequest {
        service: service.to_owned(),
    });
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    let codec: ProstCodec<HealthCheckRequest, HealthCheckResponse> = ProstCodec::default();
    let response = client
        .unary(request, path, codec)
        .await
        .map_err(|status| match status.code() {
            tonic::Code::Unimplemented => HealthError::Unimplemented(status),
            _ => HealthError::Call(status),
        })?;
    match response.into_inner().status {
        1 => Ok(()),
        2 => Err(HealthError::NotServing("NOT_SERVING")),
        3 => Err(HealthError::NotServing("SERVICE_UNKNOWN")),
        _ => Err(HealthError::NotServing("UNKNOWN")),
    }
}
