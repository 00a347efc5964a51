//! Serves an exec without a terminal over SPDY, as a runtime's streaming server does.

use crate::remote_command::{Streams, internal_error};
use crate::spdy::{Role, Session, Stream};
use futures::future::BoxFuture;
use serde_json::json;
use std::io;
use std::pin::{Pin, pin};
use std::time::Duration;
use support::BoxedIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

/// How long a client may take to open its streams, as with the kubelet.
const STREAMS_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 32 << 10;

/// A command that has started.
pub struct Command {
    /// The command's input ends when this is dropped.
    pub stdin: Pin<Box<dyn AsyncWrite + Send>>,
    pub stdout: Pin<Box<dyn AsyncRead + Send>>,
    pub stderr: Pin<Box<dyn AsyncRead + Send>>,
    /// It is first polled after both outputs have ended.
    pub exit_code: BoxFuture<'static, io::Result<u32>>,
}

/// The streams that a client has opened.
#[derive(Default)]
struct Opened {
    error: Option<Stream>,
    stdin: Option<Stream>,
    stdout: Option<Stream>,
    stderr: Option<Stream>,
}

/// Starts a command once the client has opened `streams`, and connects the two until the command has ended.
pub async fn serve(client: BoxedIo, streams: Streams, start: impl Future<Output = io::Result<Command>>) {
    let Ok(mut session) = Session::start(client, Role::Server) else {
        return;
    };
    let Ok(Some(mut opened)) = timeout(STREAMS_TIMEOUT, accept(&mut session, streams)).await else {
        return;
    };
    let error = opened.error.take();
    let outcome = async { run(start.await?, opened).await }.await;
    if let Some(writer) = error.as_ref().map(Stream::writer) {
        // This fails only if the client is gone.
        let _ = writer.send(&status(outcome)).await;
        writer.finish().await;
    }
    session.close().await;
}

async fn accept(session: &mut Session, wanted: Streams) -> Option<Opened> {
    let mut opened = Opened::default();
    while opened.error.is_none()
        || (wanted.stdin && opened.stdin.is_none())
        || (wanted.stdout && opened.stdout.is_none())
        || (wanted.stderr && opened.stderr.is_none())
    {
        let stream = session.accept().await?;
        match stream.headers.get("streamtype") {
            Some("error") => opened.error = Some(stream),
            Some("stdin") => opened.stdin = Some(stream),
            Some("stdout") => opened.stdout = Some(stream),
            Some("stderr") => opened.stderr = Some(stream),
            _ => {}
        }
    }
    Some(opened)
}

/// The input flows for as long as the command runs, whatever becomes of its outputs.
async fn run(command: Command, opened: Opened) -> io::Result<u32> {
    let mut ended = pin!(async {
        tokio::join!(biased; output(command.stdout, opened.stdout), output(command.stderr, opened.stderr));
        command.exit_code.await
    });
    tokio::select! {
        biased;
        code = &mut ended => code,
        () = input(opened.stdin, command.stdin) => ended.await,
    }
}

async fn input(stream: Option<Stream>, mut pipe: Pin<Box<dyn AsyncWrite + Send>>) {
    let Some(mut stream) = stream else { return };
    while let Some(data) = stream.recv().await {
        // A command may close its input early, as `head` does.
        if pipe.write_all(&data).await.is_err() {
            return;
        }
    }
}

/// An output that the client hasn't asked for is discarded.
async fn output(mut pipe: Pin<Box<dyn AsyncRead + Send>>, stream: Option<Stream>) {
    let writer = stream.as_ref().map(Stream::writer);
    let mut chunk = vec![0; CHUNK_BYTES];
    while let Ok(count @ 1..) = pipe.read(&mut chunk).await {
        if let Some(writer) = &writer
            && writer.send(&chunk[..count]).await.is_err()
        {
            return;
        }
    }
    if let Some(writer) = writer {
        writer.finish().await;
    }
}

fn status(outcome: io::Result<u32>) -> Vec<u8> {
    let status = match outcome {
        Err(error) => return internal_error(&error),
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({"metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
            "message": format!("command terminated with non-zero exit code: exit code {code}"),
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]}}),
    };
    status.to_string().into_bytes()
}
