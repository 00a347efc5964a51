//! Serves `/portForward`, which connects SPDY streams to a pod's ports. SPDY runs directly or inside a WebSocket.
//!
//! Follows kubelet `pkg/kubelet/cri/streaming/portforward/httpstream.go`: each connection is a pair of streams with the
//! same request ID, named `error` and `data`.

use super::Endpoints;
use super::response::{self, Response};
use super::upgrade::{self, UpgradeRequest};
use crate::context::Context;
use crate::host::PodNetwork;
use crate::pod::pod_network;
use crate::spdy::{Role, Session, Stream};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use support::{BoxedIo, panics};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;

const TUNNELLED: &str = "SPDY/3.1+portforward.k8s.io";
const RAW: &str = "portforward.k8s.io";
const BUFFER: usize = 32 << 10;
/// The maximum number of streams that wait for the other stream of their pair. Clients open both at once.
const MAX_WAITING: usize = 256;

pub(super) async fn handle(
    endpoints: Arc<Endpoints>,
    mut request: Request<Incoming>,
    namespace: &str,
    pod: &str,
) -> Response {
    let context = Arc::clone(&endpoints.context);
    let Some(view) = endpoints.pods.find(namespace, pod) else {
        return response::not_found(format!("pod \"{pod}\""));
    };
    let network = match pod_network(&context, &view.model, &view.observed).await {
        Ok(network) => network,
        Err(error) => return response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    match upgrade::requested(&request) {
        UpgradeRequest::WebSocket { key, protocols } => match upgrade::choose(&[TUNNELLED], &protocols) {
            Some(protocol) => upgrade::web_socket(&mut request, &key, protocol, |socket| async move {
                forward(context, network, upgrade::tunnel(socket)).await;
            }),
            None => upgrade::no_common_protocol(),
        },
        UpgradeRequest::Spdy { protocols } => match upgrade::choose(&[RAW], &protocols) {
            Some(protocol) => upgrade::spdy(&mut request, protocol, |io| async move {
                forward(context, network, io).await;
            }),
            None => upgrade::no_common_protocol(),
        },
        UpgradeRequest::Nothing => upgrade::must_upgrade(),
    }
}

async fn forward(context: Arc<Context>, network: PodNetwork, io: BoxedIo) {
    let mut session = match Session::start(io, Role::Server) {
        Ok(session) => session,
        Err(error) => {
            tracing::warn!(%error, "failed to start a SPDY session for port forwarding");
            return;
        }
    };
    let mut waiting: BTreeMap<String, Stream> = BTreeMap::new();
    let mut connections = JoinSet::new();
    loop {
        let stream = tokio::select! {
            biased;
            stream = session.accept() => stream,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
        };
        // The client has disconnected. Returning closes the connections to the pod.
        let Some(stream) = stream else { return };
        let id = match stream.headers.get("requestid") {
            Some(id) => id.to_owned(),
            // Old clients send no request ID. Their streams come in pairs of neighbouring IDs.
            None => (stream.id / 4).to_string(),
        };
        let Some(other) = waiting.remove(&id) else {
            if waiting.len() >= MAX_WAITING {
                tracing::warn!("closing a port-forward session with too many unpaired streams");
                return;
            }
            waiting.insert(id, stream);
            continue;
        };
        let (error, data) = if stream.headers.get("streamtype") == Some("error") {
            (stream, other)
        } else {
            (other, stream)
        };
        let (context, network) = (Arc::clone(&context), network.clone());
        connections.spawn(panics::contained("stream", async move {
            connect(&context, &network, error, data).await
        }));
    }
}

async fn connect(context: &Context, network: &PodNetwork, error: Stream, data: Stream) {
    let port = data.headers.get("port").and_then(|p| p.parse::<u16>().ok());
    let result = match port {
        Some(port) => match context.host.dial_pod(network, port).await {
            Ok(io) => copy(io, data).await,
            Err(failure) => {
                data.writer().finish().await;
                Err(io::Error::other(format!(
                    "failed to connect to localhost:{port} inside the pod: {failure}"
                )))
            }
        },
        None => Err(io::Error::other("the data stream has no valid port header")),
    };
    let writer = error.writer();
    if let Err(failure) = result {
        let text = format!("error forwarding port {}: {failure}", port.unwrap_or(0));
        // If this fails, the session has ended and nobody can receive the error.
        let _ = writer.send(text.as_bytes()).await;
    }
    writer.finish().await;
}

/// Copies data in both directions, until the pod closes its side or an error occurs.
async fn copy(io: BoxedIo, mut stream: Stream) -> io::Result<()> {
    let (mut read, mut write) = tokio::io::split(io);
    let writer = stream.writer();
    let inbound = async {
        while let Some(data) = stream.recv().await {
            write.write_all(&data).await?;
        }
        write.shutdown().await
    };
    let outbound = async {
        let mut buffer = vec![0; BUFFER];
        loop {
            let length = read.read(&mut buffer).await?;
            if length == 0 {
                writer.finish().await;
                return Ok::<_, io::Error>(());
            }
            writer.send(&buffer[..length]).await?;
        }
    };
    tokio::pin!(inbound, outbound);
    let mut sent = false;
    loop {
        tokio::select! {
            biased;
            // The pod has closed the connection, so further data from the client has no reader.
            result = &mut outbound => return result,
            result = &mut inbound, if !sent => {
                result?;
                sent = true;
            }
        }
    }
}
