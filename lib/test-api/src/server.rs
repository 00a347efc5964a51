//! Serves the objects over sockets in real time, for components that create their own client.

use crate::{Api, Faults, Process};
use futures::FutureExt as _;
use http::Request;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::Body;
use std::collections::BTreeMap;
use support::{Env, Listener};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;
use tower::BoxError;

/// A socket server for an [`Api`]. Several may share one. Dropping it closes its connections and its port.
pub struct Server {
    pub address: String,
    process: Process,
    _task: AbortOnDropHandle<()>,
}

impl Server {
    /// Listens on a loopback port without TLS. `faults` apply to all clients.
    ///
    /// # Panics
    /// When no port is left.
    pub async fn start(api: &Api, env: &Env, faults: Faults) -> Self {
        let listener = env
            .net
            .listen("127.0.0.1:0")
            .await
            .expect("a loopback port is free");
        let address = listener
            .local_addr()
            .expect("a bound listener has an address")
            .to_string();
        let process = Process::with_api(api.clone(), env.random.fork(), &address, faults);
        Self {
            _task: AbortOnDropHandle::new(tokio::spawn(accept(listener, process.clone()))),
            address,
            process,
        }
    }

    /// Returns the number of requests so far by verb and resource, such as `LIST pods` or `PUT pods/status`.
    pub fn requests(&self) -> BTreeMap<String, usize> {
        self.process.requests()
    }

    /// Replaces the faults.
    pub fn set_faults(&self, faults: Faults) {
        self.process.set_faults(faults);
    }
}

async fn accept(listener: Box<dyn Listener>, process: Process) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let process = process.clone();
        let service = service_fn(move |request| handle(process.clone(), request));
        let connection =
            http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
        connections.spawn(connection.map(drop));
    }
}

/// Handles one request. An injected loss of the response resets its stream.
async fn handle(
    process: Process,
    request: Request<Incoming>,
) -> Result<crate::request::ApiResponse, BoxError> {
    let (parts, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    process.send(Request::from_parts(parts, Body::from(body))).await
}
