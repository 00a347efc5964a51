//! Connects a client's streams to the ports of a pod.
//!
//! Each connection has a data stream and an error stream. Follows `portforward/httpstream.go` and
//! `portforward/websocket.go` of `k8s.io/cri-streaming` (Kubernetes 1.36).

use crate::LINGER_TIMEOUT;
use crate::spdy::{Role, Session, Stream, StreamWriter};
use crate::subprotocol::Subprotocol;
use crate::websocket::{Incoming, Outgoing, WebSocket};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::time::Duration;
use support::{BoxedIo, panics};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The protocol on top of SPDY.
pub const SPDY_PROTOCOL: &str = "portforward.k8s.io";
/// The WebSocket subprotocol that tunnels SPDY.
pub const TUNNELLED: &str = "SPDY/3.1+portforward.k8s.io";
/// All WebSocket subprotocols. Except for [`TUNNELLED`], they have a pair of channels for each port.
pub const SUBPROTOCOLS: [&str; 4] = [TUNNELLED, "v4.channel.k8s.io", "v4.base64.channel.k8s.io", ""];
const BUFFER: usize = 32 << 10;
/// The maximum number of streams that wait for the other stream of their pair. Clients open both at once.
const MAX_WAITING: usize = 256;
/// A channel's number is one byte, and each port has two channels.
const MAX_PORTS: usize = 128;
/// How long the client can go on sending after the pod has closed its side, as in containerd.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the `port` parameters of a request are invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PortsError {
    #[error("query parameter \"port\" is required")]
    Missing,
    #[error("query parameter \"port\" cannot be empty")]
    Empty,
    #[error("unable to parse {0:?} as a port")]
    Number(String),
    #[error("port {0:?} must be > 0")]
    Zero(String),
    #[error("at most {MAX_PORTS} ports can be forwarded over one WebSocket")]
    TooMany,
}

/// Parses the values of the query parameter `port`, each of which is a list with commas.
pub fn parse_ports(values: &[String]) -> Result<Vec<u16>, PortsError> {
    let mut ports = Vec::new();
    for value in values {
        for port in value.split(',') {
            match port.parse() {
                Ok(0) => return Err(PortsError::Zero(value.clone())),
                Ok(port) => ports.push(port),
                Err(_) if value.is_empty() => return Err(PortsError::Empty),
                Err(_) => return Err(PortsError::Number(value.clone())),
            }
        }
    }
    match ports.len() {
        0 => Err(PortsError::Missing),
        1..=MAX_PORTS => Ok(ports),
        _ => Err(PortsError::TooMany),
    }
}

/// The sending side of a SPDY stream or a WebSocket channel.
enum Writer {
    Stream(StreamWriter),
    Channel(Outgoing, Subprotocol, u8),
}

impl Writer {
    /// Sends data. It is dropped if the client is gone.
    async fn send(&self, data: &[u8]) {
        match self {
            Self::Stream(writer) => drop(writer.send(data).await),
            Self::Channel(outgoing, subprotocol, channel) => {
                outgoing.send(subprotocol.message(*channel, data)).await;
            }
        }
    }

    /// Signals the end of the data. A channel has no such signal.
    async fn finish(&self) {
        if let Self::Stream(writer) = self {
            writer.finish().await;
        }
    }
}

/// Serves a SPDY session, in which the client opens a pair of streams for each connection.
/// `dial` connects to a port of the pod.
pub async fn over_spdy<F>(io: BoxedIo, dial: impl Fn(u16) -> F)
where
    F: Future<Output = io::Result<BoxedIo>> + Send + 'static,
{
    let mut session = match Session::start(io, Role::Server) {
        Ok(session) => session,
        Err(error) => return tracing::warn!(%error, "failed to start a SPDY session for port forwarding"),
    };
    let mut waiting: BTreeMap<String, Stream> = BTreeMap::new();
    let mut connections = JoinSet::new();
    loop {
        let stream = tokio::select! {
            biased;
            stream = session.accept() => stream,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
        };
        let Some(stream) = stream else { break };
        let id = match stream.headers.get("requestid") {
            Some(id) => id.to_owned(),
            // Old clients send no request ID. Their streams come in pairs of neighbouring IDs.
            None => (stream.id / 4).to_string(),
        };
        let Some(other) = waiting.remove(&id) else {
            if waiting.len() >= MAX_WAITING {
                return tracing::warn!("closing a port-forward session with too many unpaired streams");
            }
            waiting.insert(id, stream);
            continue;
        };
        let (error, data) = if stream.headers.get("streamtype") == Some("error") {
            (stream, other)
        } else {
            (other, stream)
        };
        let port = data.headers.get("port").and_then(|port| port.parse().ok());
        let pod = port.map(|port| (port, dial(port)));
        connections.spawn(panics::contained("stream", serve_pair(pod, data, error)));
    }
    // The client has disconnected. The pod still gets what the client has sent.
    drop(session);
    let _ = timeout(LINGER_TIMEOUT, connections.join_all()).await;
}

async fn serve_pair(
    pod: Option<(u16, impl Future<Output = io::Result<BoxedIo>>)>,
    mut data: Stream,
    error: Stream,
) {
    let writers = [data.writer(), error.writer()].map(Writer::Stream);
    match pod {
        Some((port, dialing)) => {
            let input = stream::unfold(&mut data, |data| async { Some((data.recv().await?, data)) });
            connect(port, dialing, input.boxed(), &writers).await;
        }
        None => {
            let [data, error] = &writers;
            data.finish().await;
            error.send(b"the data stream has no valid port header").await;
            error.finish().await;
        }
    }
}

/// Serves a WebSocket with one connection to each of `ports`, until the pod has closed them all.
/// The n-th port has the channel 2n for data and 2n + 1 for errors.
pub async fn over_channels<F>(
    socket: WebSocket,
    subprotocol: Subprotocol,
    ports: Vec<u16>,
    dial: impl Fn(u16) -> F,
) where
    F: Future<Output = io::Result<BoxedIo>>,
{
    let work = |mut incoming: Incoming, outgoing: Outgoing| async move {
        let mut inputs = BTreeMap::new();
        let mut connections = Vec::new();
        for (channel, port) in (0..u8::MAX).step_by(2).zip(ports) {
            let writers = [channel, channel + 1].map(|at| Writer::Channel(outgoing.clone(), subprotocol, at));
            // The first message on each channel is the number of its port.
            for writer in &writers {
                writer.send(&port.to_le_bytes()).await;
            }
            let (sender, mut input) = mpsc::channel(1);
            inputs.insert(channel, sender);
            let dialing = dial(port);
            connections.push(async move {
                let input = stream::poll_fn(move |context| input.poll_recv(context));
                connect(port, dialing, input.boxed(), &writers).await;
            });
        }
        let dispatch = async move {
            while let Some(message) = incoming.recv().await {
                if let Some((channel, data)) = subprotocol.read(message)
                    && let Some(input) = inputs.get(&channel)
                {
                    // This fails if the connection to that port has ended.
                    let _ = input.send(data).await;
                }
            }
            drop(inputs);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            _ = join_all(connections) => {}
            () = dispatch => {}
        }
    };
    socket.serve(work).await;
}

/// Serves one connection, and reports its failure on the error stream.
async fn connect(
    port: u16,
    dialing: impl Future<Output = io::Result<BoxedIo>>,
    input: stream::BoxStream<'_, Bytes>,
    [data, error]: &[Writer; 2],
) {
    let result = match dialing.await {
        Ok(pod) => copy(pod, input, data).await,
        Err(failure) => {
            data.finish().await;
            let text = format!("failed to connect to localhost:{port} inside the pod: {failure}");
            Err(io::Error::other(text))
        }
    };
    if let Err(failure) = result {
        let text = format!("error forwarding port {port}: {failure}");
        error.send(text.as_bytes()).await;
    }
    error.finish().await;
}

/// Copies data in both directions, until the pod closes its side or reading from it fails.
async fn copy(pod: BoxedIo, mut input: stream::BoxStream<'_, Bytes>, output: &Writer) -> io::Result<()> {
    let (mut read, mut write) = tokio::io::split(pod);
    let mut inbound = pin!(async {
        // Writing fails if the pod has closed the connection. Its response is still to be delivered.
        while let Some(data) = input.next().await {
            let _ = write.write_all(&data).await;
        }
        let _ = write.shutdown().await;
    });
    let mut outbound = pin!(async {
        let mut buffer = vec![0; BUFFER];
        let result = loop {
            match read.read(&mut buffer).await {
                Ok(length @ 1..) => output.send(&buffer[..length]).await,
                end => break end.map(drop),
            }
        };
        output.finish().await;
        result
    });
    tokio::select! {
        biased;
        result = &mut outbound => {
            result?;
            let _ = timeout(HALF_CLOSE_TIMEOUT, inbound).await;
            Ok(())
        }
        () = &mut inbound => outbound.await,
    }
}

#[cfg(test)]
mod tests;
