//! The HTTPS endpoints of the node, with kubelet's paths: logs, exec, attach, port forwarding, statistics.
//!
//! `access.rs` checks permissions.

mod access;
mod configuration;
mod health;
mod images;
mod log_reader;
mod logs;
mod node_logs;
mod port_forward;
mod remote_command;
mod response;
pub(crate) mod revocations;
mod router;
mod simulated;
mod statistics;
mod upgrade;

use crate::node::{Certificates, Purpose};
use anyhow::Context as _;
use http::{Method, StatusCode};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use nodeagent_server_host::tasks::{self, EXECUTOR};
use nodeagent_server_pods::pod::PodManager;
use nodeagent_server_runtime::context::Context;
use std::error::Error;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use support::panics;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;
use trireme_grpc::{HttpLimits, http_server};
use trireme_tls::ServerTls;

const ADDRESS_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state that handlers share.
pub(crate) struct Endpoints {
    pub context: Arc<Context>,
    pub pods: Arc<PodManager>,
    access: access::Access,
    health: health::Health,
    statistics: statistics::Caches,
    /// Held during an import. Several servers may send the same archive, and the runtime would unpack each copy.
    importing: tokio::sync::Mutex<()>,
}

/// Serves the node's HTTPS endpoints until cancelled.
pub(crate) async fn serve(
    context: Arc<Context>,
    pods: Arc<PodManager>,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let listen = context.config.listen.clone();
    let listener = loop {
        match context.env.net.listen(&listen).await {
            // Wait until the machine has the listen address.
            // Meanwhile, the node's status reports the missing address.
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => sleep(ADDRESS_RETRY_DELAY).await,
            result => break result.with_context(|| format!("failed to listen on {listen}"))?,
        }
    };
    let mut tasks = JoinSet::new();
    let tls = match (context.config.ca_pem.clone(), &context.config.simulated) {
        (None, _) => None,
        (Some(ca_pem), Some(node)) => Some(ServerTls::new(&node.serving, Some(&ca_pem), false)?),
        (Some(ca_pem), None) => {
            let certificates = Certificates::new(&context.config, &context.env, Purpose::Serving);
            let kept = certificates.load();
            let identity = match &kept {
                Some(identity) => identity.clone(),
                None => certificates.self_signed()?,
            };
            let tls = ServerTls::new(&identity, Some(&ca_pem), false)?;
            let client = context.client.clone();
            let replaced = tls.clone();
            tasks.spawn(async move {
                let replace = |identity: &trireme_tls::Identity| {
                    if let Err(error) = replaced.replace(identity) {
                        tracing::error!(
                            error = &error as &dyn Error,
                            "failed to switch to the new serving certificate"
                        );
                    }
                };
                let rotate = || certificates.rotate(&client, kept.clone(), replace);
                tasks::supervise("certificate rotation", rotate).await;
                Ok(())
            });
            Some(tls)
        }
    };
    let mut on_loopback = None;
    if let Some(address) = &context.config.listen_on_loopback {
        match context.env.net.listen(address).await {
            Ok(listener) => on_loopback = Some(trireme_grpc::incoming(&context.env, listener, tls.clone())),
            Err(error) => tracing::warn!(%error, "failed to listen on {address}"),
        }
    }
    let mut incoming = trireme_grpc::incoming(&context.env, listener, tls);
    let endpoints = Arc::new(Endpoints {
        context,
        pods,
        access: access::Access::default(),
        health: health::Health::default(),
        statistics: statistics::Caches::default(),
        importing: tokio::sync::Mutex::default(),
    });
    loop {
        let accepted = tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            accepted = incoming.recv() => accepted,
            Some(accepted) = async { on_loopback.as_mut()?.recv().await } => Some(accepted),
            Some(_) = tasks.join_next(), if !tasks.is_empty() => continue,
        };
        match accepted {
            Some(Ok(stream)) => {
                let span = tracing::error_span!("connection", peer = %stream.info().remote);
                let served = connection(Arc::clone(&endpoints), stream).instrument(span);
                tasks.spawn(panics::contained("connection", served));
            }
            Some(Err(error)) => tracing::warn!(%error, "failed to accept a connection"),
            None => anyhow::bail!("the listener on {listen} ended unexpectedly"),
        }
    }
}

async fn connection(endpoints: Arc<Endpoints>, stream: trireme_grpc::Incoming) {
    let info = stream.info().clone();
    let service = service_fn(move |request: http::Request<_>| {
        let is_head = request.method() == Method::HEAD;
        let endpoints = Arc::clone(&endpoints);
        let identity = info.identity.clone();
        async move {
            let response =
                panics::contained("request", router::handle(endpoints, request, identity.as_deref()));
            let failed = |panic: panics::Panicked| {
                response::text(StatusCode::INTERNAL_SERVER_ERROR, panic.to_string())
            };
            let mut response = response.await.unwrap_or_else(failed);
            if is_head {
                // Over HTTP/2, hyper would send the body, and clients treat that as a protocol error.
                *response.body_mut() = response::Body::default();
            }
            Ok::<_, !>(response)
        }
    });
    let mut server = http_server(EXECUTOR, HttpLimits::default());
    // A kubelet dates its responses, and no simulation compares these bytes.
    server
        .http1()
        .auto_date_header(true)
        .http2()
        .auto_date_header(true);
    let served = server.serve_connection_with_upgrades(TokioIo::new(stream), service);
    if let Err(error) = served.await {
        tracing::debug!(
            error = &*error as &dyn Error,
            "an HTTP connection ended with an error"
        );
    }
}
