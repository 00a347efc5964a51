//! gRPC over a unix socket.

use hyper_util::rt::TokioIo;
use std::path::Path;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

/// Creates a channel that connects at the first request, and reconnects after a failure.
pub(crate) fn unix_channel(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let connector = tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    Endpoint::from(Uri::from_static("http://socket.invalid"))
        .executor(crate::tasks::EXECUTOR)
        .connect_with_connector_lazy(connector)
}
