//! Translates exec and attach from WebSocket channels to SPDY streams.
//!
//! In SPDY, closing a stream signals the end of stdin. WebSocket can signal that only in subprotocol version
//! 5, which container runtimes and kubelets before 1.36 don't support. Follows `remotecommand/websocket.go`
//! of `k8s.io/cri-streaming` and `streamtranslator.go` of `k8s.io/apiserver` (Kubernetes 1.36).

use crate::spdy::{Headers, Role, Session, Stream, StreamWriter};
use crate::subprotocol::Subprotocol;
use crate::websocket::{Incoming, Outgoing, WebSocket};
use serde_json::json;
use std::io;
use std::pin::pin;
use support::BoxedIo;

/// The protocol on top of SPDY.
pub const SPDY_PROTOCOL: &str = "v4.channel.k8s.io";
/// The WebSocket subprotocol in which a client can close stdin.
pub const V5: &str = "v5.channel.k8s.io";
/// All WebSocket subprotocols. The empty name is for a client that doesn't name one.
pub const SUBPROTOCOLS: [&str; 6] = [
    V5,
    "v4.channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "channel.k8s.io",
    "base64.channel.k8s.io",
    "",
];
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// The channel for close signals in subprotocol version 5. The message's second byte is the channel to close.
const CLOSE: u8 = 255;
/// The limit for the command's final `Status`.
const MAX_STATUS_BYTES: usize = 256 << 10;

/// The streams that a client has asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Streams {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

/// Connects a client to `backend`, a connection that has been upgraded to [`SPDY_PROTOCOL`].
/// An error in place of the connection is reported to the client as the command's result.
pub async fn translate(
    socket: WebSocket,
    subprotocol: Subprotocol,
    backend: io::Result<BoxedIo>,
    streams: Streams,
) {
    let work = |incoming, outgoing: Outgoing| async move {
        // An empty message on the first output channel tells the client that the connection is established.
        let first = match streams {
            Streams { stdout: true, .. } => STDOUT,
            Streams { stderr: true, .. } => STDERR,
            _ => ERROR,
        };
        outgoing.send(subprotocol.message(first, &[])).await;
        let status = run(backend, streams, subprotocol, incoming, &outgoing).await;
        let status = status.unwrap_or_else(|error| internal_error(&error));
        // The result comes after all output, because clients stop reading when they get it.
        if let Some(outcome) = subprotocol.outcome(status) {
            outgoing.send(subprotocol.message(ERROR, &outcome)).await;
        }
    };
    socket.serve(work).await;
}

/// Returns the `Status` of a command that couldn't be run.
pub(crate) fn internal_error(error: &io::Error) -> Vec<u8> {
    let status = json!({"metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500,
        "message": error.to_string()});
    status.to_string().into_bytes()
}

/// Copies input and output until the command ends. Returns its `Status`, which is empty if there is none.
async fn run(
    backend: io::Result<BoxedIo>,
    streams: Streams,
    subprotocol: Subprotocol,
    incoming: Incoming,
    outgoing: &Outgoing,
) -> io::Result<Vec<u8>> {
    let mut session = Session::start(backend?, Role::Client)?;
    let error = open(&mut session, true, "error").await?;
    let stdin = open(&mut session, streams.stdin, "stdin").await?;
    let stdout = open(&mut session, streams.stdout, "stdout").await?;
    let stderr = open(&mut session, streams.stderr, "stderr").await?;
    let resize = open(&mut session, streams.tty, "resize").await?;
    let forward = |channel, stream: Option<Stream>| async move {
        let Some(mut stream) = stream else { return };
        while let Some(data) = stream.recv().await {
            outgoing.send(subprotocol.message(channel, &data)).await;
        }
    };
    let mut output = pin!(async {
        tokio::join!(biased; forward(STDOUT, stdout), forward(STDERR, stderr), status(error)).2
    });
    let [stdin, resize] = [stdin, resize].map(|stream| stream.map(|stream| stream.writer()));
    tokio::select! {
        biased;
        status = &mut output => Ok(status),
        // The session stays open for a client that is gone, until the command has read that client's input.
        () = input(subprotocol, incoming, stdin, resize) => if streams.stdin { Ok(output.await) } else { Ok(Vec::new()) },
    }
}

async fn open(session: &mut Session, wanted: bool, kind: &str) -> io::Result<Option<Stream>> {
    if !wanted {
        return Ok(None);
    }
    let opened = session.open(Headers::new(&[("streamType", kind)])).await;
    opened.map(Some).map_err(|error| {
        io::Error::other(format!(
            "failed to open the {kind} stream of the command: {error}"
        ))
    })
}

async fn status(mut stream: Option<Stream>) -> Vec<u8> {
    let mut whole = Vec::new();
    while let Some(stream) = &mut stream
        && let Some(data) = stream.recv().await
    {
        whole.extend_from_slice(&data);
        whole.truncate(MAX_STATUS_BYTES);
    }
    whole
}

async fn input(
    subprotocol: Subprotocol,
    mut incoming: Incoming,
    mut stdin: Option<StreamWriter>,
    resize: Option<StreamWriter>,
) {
    while let Some(message) = incoming.recv().await {
        let (writer, data) = match subprotocol.read(message) {
            Some((STDIN, data)) => (&stdin, data),
            Some((RESIZE, data)) => (&resize, data),
            Some((CLOSE, data)) if data.first() == Some(&STDIN) => {
                finish(stdin.take()).await;
                continue;
            }
            _ => continue,
        };
        if let Some(writer) = writer {
            // This fails if the command has ended. Its output and its result are still to be delivered.
            let _ = writer.send(&data).await;
        }
    }
    finish(stdin).await;
}

async fn finish(writer: Option<StreamWriter>) {
    if let Some(writer) = writer {
        writer.finish().await;
    }
}

#[cfg(test)]
mod tests;
