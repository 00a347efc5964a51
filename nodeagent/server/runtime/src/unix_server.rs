//! Serves gRPC to other programs on the machine, on the same unix socket paths as a kubelet.

use crate::context::Context;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use nodeagent_server_host::tasks::EXECUTOR;
use std::io;
use std::path::Path;
use std::time::Duration;
use support::{Traffic, panics};
use tokio::time::sleep;
use tonic::body::Body;
use tonic::codegen::Service;
use tower::ServiceExt as _;
use trireme_grpc::{AnyAuthority, HttpLimits, http_server};

const RETRY_DELAY: Duration = Duration::from_secs(1);

const SOCKET: &str = "kubelet.sock";

/// What happens to the other sockets in a server's directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OtherSockets {
    Keep,
    /// This is how the device plugin protocol tells plugins to register again.
    Remove,
}

/// Serves `kubelet.sock` in `dir` until dropped.
pub async fn serve<S>(context: &Context, dir: &Path, others: OtherSockets, service: S)
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = !>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    let only = (others == OtherSockets::Keep).then_some(SOCKET);
    loop {
        let served = match context.host.clear_sockets(dir, only).await {
            Ok(true) => listen(context, &dir.join(SOCKET), service.clone()).await,
            Ok(false) => return std::future::pending().await,
            Err(error) => Err(error),
        };
        if let Err(error) = served {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "failed to serve kubelet.sock in {}; retrying",
                dir.display()
            );
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn listen<S>(context: &Context, socket: &Path, service: S) -> io::Result<()>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = !>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    let listener = context
        .env
        .net
        .listen(&format!("unix:{}", socket.display()))
        .await?;
    // Use hyper directly, because tonic's server spawns tasks whose panics we can't contain.
    let server = http_server(EXECUTOR, HttpLimits::default()).http2_only();
    loop {
        let client = context.env.descriptors.accept(&*listener, Traffic::Peers).await;
        let service = service.clone();
        let service = service_fn(move |request: http::Request<Incoming>| {
            service.clone().oneshot(request.map(Body::new))
        });
        let served = server.serve_connection(TokioIo::new(AnyAuthority::new(client.stream)), service);
        panics::spawn("connection", served.into_owned());
    }
}
