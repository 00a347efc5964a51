//! gRPC calls to the container runtime and to drivers, over unix sockets.

use hyper_util::rt::TokioIo;
use std::path::Path;
use std::time::Duration;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Request, Status};

/// A failed call to a CSI driver or a device plugin. It prints as in grpc-go.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The driver can't be reached, and may come back.
    #[error("rpc error: code = Unavailable desc = {}", .0.message())]
    Unavailable(Status),
    #[error("rpc error: code = {:?} desc = {}", .0.code(), .0.message())]
    Rejected(Status),
}

impl DriverError {
    /// Whether the operation has certainly ended (`isFinalError` in kubelet `pkg/volume/csi`).
    pub fn is_final(&self) -> bool {
        let pending = [
            Code::Cancelled,
            Code::DeadlineExceeded,
            Code::ResourceExhausted,
            Code::Aborted,
        ];
        matches!(self, Self::Rejected(status) if !pending.contains(&status.code()))
    }

    /// Whether the same request can never succeed (`isInfeasibleError`).
    pub fn is_infeasible(&self) -> bool {
        let codes = [Code::InvalidArgument, Code::OutOfRange, Code::NotFound];
        matches!(self, Self::Rejected(status) if codes.contains(&status.code()))
    }
}

impl From<Status> for DriverError {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::Unavailable => Self::Unavailable(status),
            _ if is_connection_broken(&status) => Self::Unavailable(status),
            _ => Self::Rejected(status),
        }
    }
}

/// Whether the connection broke during a call. grpc-go reports that as `Unavailable`, tonic as `Unknown` or
/// `Internal`. A status that the server sent has no source.
pub(crate) fn is_connection_broken(status: &Status) -> bool {
    matches!(status.code(), Code::Unknown | Code::Internal) && std::error::Error::source(status).is_some()
}

/// Creates a channel that connects at the first request, and reconnects after a failure.
pub(crate) fn unix_channel(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let connector = tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    Endpoint::from(Uri::from_static("http://socket.invalid"))
        .executor(nodeagent_server_host::tasks::EXECUTOR)
        .connect_with_connector_lazy(connector)
}

/// Builds a request with a timeout. It carries the current trace, if there is one.
pub(crate) fn request<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = trireme_telemetry::traces::request(message);
    request.set_timeout(timeout);
    request
}

/// Treats `NotFound` as success, for calls that remove something.
pub(crate) fn ignore_not_found<T>(result: Result<T, Status>) -> Result<(), Status> {
    match result {
        Err(status) if status.code() != Code::NotFound => Err(status),
        _ => Ok(()),
    }
}
