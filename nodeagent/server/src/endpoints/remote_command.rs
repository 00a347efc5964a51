//! Serves `/exec` and `/attach`.
//!
//! Clients use WebSocket, with one of several subprotocols ([`Subprotocol`]), or SPDY (`v4.channel.k8s.io`). The
//! connection to the runtime always uses SPDY, where closing a stream signals the end of stdin. WebSocket can signal
//! that only in subprotocol version 5, which containerd 1.6 doesn't support. A SPDY client's bytes are passed through
//! unchanged.

use super::Endpoints;
use super::response::{self, Response};
use super::router::Query;
use super::subprotocol::{self, Subprotocol};
use super::upgrade::{self, UpgradeRequest, WebSocket};
use crate::context::Context;
use crate::runtime::StreamOptions;
use crate::spdy::{Headers, Role, Session, Stream};
use futures::{SinkExt as _, StreamExt as _};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use serde_json::json;
use std::io;
use std::sync::Arc;
use support::{BoxedIo, panics};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::Message;

const V4: &str = "v4.channel.k8s.io";
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// The channel for close signals in subprotocol version 5. The message's second byte is the channel to close.
const CLOSE: u8 = 255;
/// The number of messages that are buffered for a slow client.
const BACKLOG: usize = 16;
/// The maximum size of the header of the runtime's upgrade response.
const MAX_HEAD: usize = 16 << 10;

pub(super) struct Target<'a> {
    pub namespace: &'a str,
    pub pod: &'a str,
    pub container: &'a str,
    pub attach: bool,
}

pub(super) async fn handle(
    endpoints: Arc<Endpoints>,
    mut request: Request<Incoming>,
    query: &Query,
    target: Target<'_>,
) -> Response {
    let context = Arc::clone(&endpoints.context);
    let options = StreamOptions {
        stdin: query.flag(&["input", "stdin"]),
        stdout: query.flag(&["output", "stdout"]),
        stderr: query.flag(&["error", "stderr"]) && !query.flag(&["tty"]),
        tty: query.flag(&["tty"]),
    };
    let Some(view) = endpoints.pods.find(target.namespace, target.pod) else {
        return response::not_found(format!("pod \"{}\"", target.pod));
    };
    let running = view.observed.latest(target.container).filter(|c| c.is_running());
    let Some(container) = running else {
        let text = format!("container not found (\"{}\")", target.container);
        return response::text(StatusCode::NOT_FOUND, text);
    };
    let url = if target.attach {
        context.runtime.attach_url(&container.id, &options).await
    } else {
        let command = query.all("command");
        context.runtime.exec_url(&container.id, &command, &options).await
    };
    let url = match url {
        Ok(url) => url,
        Err(error) => return response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    match upgrade::requested(&request) {
        UpgradeRequest::WebSocket { key, protocols } => {
            match upgrade::choose(&subprotocol::NAMES, &protocols) {
                Some(protocol) => {
                    upgrade::web_socket(&mut request, &key, protocol, move |socket| async move {
                        translate(&context, socket, Subprotocol::from_name(protocol), &url, &options).await;
                    })
                }
                None => upgrade::no_common_protocol(),
            }
        }
        UpgradeRequest::Spdy { protocols } => match upgrade::choose(&[V4], &protocols) {
            Some(protocol) => upgrade::spdy(&mut request, protocol, |mut client| async move {
                let result = async {
                    let mut runtime = dial(&context, &url).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut runtime).await
                };
                if let Err(error) = result.await {
                    tracing::debug!(%error, "an exec or attach stream ended with an error");
                }
            }),
            None => upgrade::no_common_protocol(),
        },
        UpgradeRequest::Nothing => upgrade::must_upgrade(),
    }
}

/// Upgrades a connection to the runtime's streaming server.
async fn dial(context: &Context, url: &str) -> io::Result<BoxedIo> {
    let bad = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the runtime returned an invalid streaming URL {url:?}"),
        )
    };
    let rest = url.strip_prefix("http://").ok_or_else(bad)?;
    let (address, path) = rest.split_once('/').ok_or_else(bad)?;
    let mut io = context.env.net.connect(address).await?;
    let head = format!(
        "POST /{path} HTTP/1.1\r\nHost: {address}\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\
         X-Stream-Protocol-Version: {V4}\r\nContent-Length: 0\r\n\r\n"
    );
    io.write_all(head.as_bytes()).await?;
    let mut response = Vec::new();
    // Read byte by byte, because everything after the header belongs to the SPDY session.
    while !response.ends_with(b"\r\n\r\n") {
        response.push(io.read_u8().await?);
        if response.len() > MAX_HEAD {
            return Err(io::Error::other("the runtime's upgrade response is too long"));
        }
    }
    if !response.starts_with(b"HTTP/1.1 101") {
        let text = String::from_utf8_lossy(&response);
        let first = text.lines().next().unwrap_or_default();
        return Err(io::Error::other(format!(
            "the runtime rejected the upgrade to SPDY: {first}"
        )));
    }
    Ok(io)
}

struct RuntimeStreams {
    /// Dropping the session closes the connection.
    _session: Session,
    error: Stream,
    stdin: Option<Stream>,
    stdout: Option<Stream>,
    stderr: Option<Stream>,
    resize: Option<Stream>,
}

async fn open(context: &Context, url: &str, options: &StreamOptions) -> io::Result<RuntimeStreams> {
    let mut session = Session::start(dial(context, url).await?, Role::Client)?;
    let error = session.open(Headers::new(&[("streamType", "error")])).await?;
    let wanted = [
        (options.stdin, "stdin"),
        (options.stdout, "stdout"),
        (options.stderr, "stderr"),
        (options.tty, "resize"),
    ];
    let mut streams = [None, None, None, None];
    for (slot, (on, name)) in streams.iter_mut().zip(wanted) {
        if on {
            *slot = Some(session.open(Headers::new(&[("streamType", name)])).await?);
        }
    }
    let [stdin, stdout, stderr, resize] = streams;
    Ok(RuntimeStreams {
        _session: session,
        error,
        stdin,
        stdout,
        stderr,
        resize,
    })
}

async fn translate(
    context: &Context,
    socket: WebSocket,
    subprotocol: Subprotocol,
    url: &str,
    options: &StreamOptions,
) {
    let (mut sink, source) = socket.split();
    let streams = match open(context, url, options).await {
        Ok(streams) => streams,
        Err(error) => {
            let status = json!({"metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500,
                "message": error.to_string()});
            // Errors are ignored, because the client may already be gone.
            if let Some(outcome) = subprotocol.outcome(status.to_string().into_bytes()) {
                let _ = sink.send(subprotocol.message(ERROR, &outcome)).await;
            }
            let _ = sink.send(upgrade::close_message()).await;
            return;
        }
    };
    let RuntimeStreams {
        _session: session,
        error,
        stdin,
        stdout,
        stderr,
        resize,
    } = streams;
    let (sender, mut messages) = mpsc::channel(BACKLOG);
    let mut outputs = JoinSet::new();
    for (channel, stream) in [(STDOUT, stdout), (STDERR, stderr)] {
        if let Some(stream) = stream {
            outputs.spawn(panics::contained(
                "stream",
                output(subprotocol, channel, stream, sender.clone()),
            ));
        }
    }
    outputs.spawn(panics::contained("stream", status(subprotocol, error, sender)));
    let out = async {
        // The loop ends when all output tasks have dropped their senders.
        while let Some(message) = messages.recv().await {
            sink.send(message).await.map_err(io::Error::other)?;
        }
        sink.send(upgrade::close_message())
            .await
            .map_err(io::Error::other)
    };
    let into = input(subprotocol, source, stdin, resize);
    tokio::select! {
        biased;
        result = out => {
            if let Err(error) = result {
                tracing::debug!(%error, "failed to send exec or attach output to the client");
            }
        }
        // A client that disconnects ends the session, and the command sees the end of its input.
        () = into => {}
    }
    drop(session);
}

async fn output(subprotocol: Subprotocol, channel: u8, mut stream: Stream, sender: mpsc::Sender<Message>) {
    while let Some(data) = stream.recv().await {
        if sender.send(subprotocol.message(channel, &data)).await.is_err() {
            return;
        }
    }
}

/// Forwards the runtime's final `Status` to the client as a single message.
async fn status(subprotocol: Subprotocol, mut stream: Stream, sender: mpsc::Sender<Message>) {
    let mut whole = Vec::new();
    while let Some(data) = stream.recv().await {
        whole.extend_from_slice(&data);
    }
    if let Some(outcome) = subprotocol.outcome(whole) {
        // This only fails if the client is gone.
        let _ = sender.send(subprotocol.message(ERROR, &outcome)).await;
    }
}

async fn input(
    subprotocol: Subprotocol,
    mut source: futures::stream::SplitStream<WebSocket>,
    stdin: Option<Stream>,
    resize: Option<Stream>,
) {
    let stdin = stdin.as_ref().map(Stream::writer);
    let resize = resize.as_ref().map(Stream::writer);
    while let Some(Ok(received)) = source.next().await {
        if received.is_close() {
            break;
        }
        let Some((channel, rest)) = subprotocol.read(received) else {
            continue;
        };
        let writer = match channel {
            STDIN => &stdin,
            RESIZE => &resize,
            CLOSE if rest.first() == Some(&STDIN) => {
                if let Some(writer) = &stdin {
                    writer.finish().await;
                }
                continue;
            }
            _ => continue,
        };
        if let Some(writer) = writer
            && writer.send(&rest).await.is_err()
        {
            break;
        }
    }
    if let Some(writer) = &stdin {
        writer.finish().await;
    }
}
