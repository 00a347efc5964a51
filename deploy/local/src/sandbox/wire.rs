//! The messages of the supervisor and the holder. A connection has one request and one reply.
//!
//! A message is one byte that carries file descriptors, a length of four bytes, and JSON.

use anyhow::{Context as _, anyhow, ensure};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::SocketAddrV4;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;
use trireme_launcher::{SOCKETS, SUPERVISOR, Sandbox};

/// More than the arguments and the environment of a process need.
const MAX_BYTES: u32 = 32 << 20;
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(3));
/// The line with which the supervisor and the holder say that they listen.
pub const READY: &str = "ready";
/// Where the holder sees [`SOCKETS`].
pub const SOCKETS_INSIDE: &str = "/run/trireme-enclosure";

#[derive(Debug, Serialize, Deserialize)]
pub enum ToHolder {
    /// Carries the three standard streams. Each further byte is a signal, and the reply is the exit code.
    Run(Job),
    /// The reply carries a connected socket.
    Dial(SocketAddrV4),
    /// The reply carries a socket that listens on this port of the sandbox's 127.0.0.1.
    Listen(u16),
    /// The reply is [`trireme_launcher::Contents`].
    Describe,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum ToSupervisor {
    /// The reply is a [`Greeting`].
    Greet,
    /// The reply is the port of 127.0.0.1 that leads to this address.
    Expose(SocketAddrV4),
    /// The reply comes when the sandbox has ended.
    Close,
}

/// A run of `trireme`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Job {
    pub program: OsString,
    pub arguments: Vec<OsString>,
    pub environment: Vec<(OsString, OsString)>,
    pub directory: OsString,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Greeting {
    pub api_port: u16,
    pub warnings: Vec<String>,
}

/// Whether the sandbox has a supervisor that runs.
pub fn is_supervised(sandbox: &Sandbox) -> bool {
    with_socket(sandbox, SUPERVISOR, std::os::unix::net::UnixStream::connect).is_ok()
}

/// Calls `using` with a short path of the socket. Its real path may exceed the 107 bytes of an address.
pub fn with_socket<T>(
    sandbox: &Sandbox,
    name: &str,
    using: impl FnOnce(String) -> io::Result<T>,
) -> io::Result<T> {
    let directory = File::open(sandbox.directory.join(SOCKETS))?;
    using(format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()))
}

pub fn connect(sandbox: &Sandbox, socket: &str) -> anyhow::Result<UnixStream> {
    let attempt = || {
        let stream = with_socket(sandbox, socket, std::os::unix::net::UnixStream::connect)?;
        stream.set_nonblocking(true)?;
        UnixStream::from_std(stream)
    };
    attempt().with_context(|| format!("failed to reach the {socket} of cluster `{}`", sandbox.name))
}

/// Sends a request on a new connection, and returns the reply with its file descriptors.
pub async fn call<T: DeserializeOwned>(
    sandbox: &Sandbox,
    socket: &str,
    request: &(impl Serialize + Sync),
) -> anyhow::Result<(T, Vec<OwnedFd>)> {
    let mut stream = connect(sandbox, socket)?;
    send(&mut stream, request, &[]).await?;
    receive_reply(&mut stream).await
}

pub async fn reply<T: Serialize + Send + Sync>(
    stream: &mut UnixStream,
    outcome: anyhow::Result<T>,
    files: &[BorrowedFd<'_>],
) -> anyhow::Result<()> {
    send(stream, &outcome.map_err(|error| format!("{error:#}")), files).await
}

pub async fn receive_reply<T: DeserializeOwned>(
    stream: &mut UnixStream,
) -> anyhow::Result<(T, Vec<OwnedFd>)> {
    let (outcome, files): (Result<T, String>, _) = receive(stream).await?;
    Ok((outcome.map_err(|error| anyhow!(error))?, files))
}

pub async fn send(
    stream: &mut UnixStream,
    message: &(impl Serialize + Sync),
    files: &[BorrowedFd<'_>],
) -> anyhow::Result<()> {
    let body = serde_json::to_vec(message)?;
    let first = || {
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !files.is_empty() && !control.push(SendAncillaryMessage::ScmRights(files)) {
            return Err(io::Error::other("too many file descriptors"));
        }
        Ok(sendmsg(
            &*stream,
            &[IoSlice::new(&[0])],
            &mut control,
            SendFlags::NOSIGNAL,
        )?)
    };
    stream.async_io(Interest::WRITABLE, first).await?;
    stream.write_u32(u32::try_from(body.len())?).await?;
    Ok(stream.write_all(&body).await?)
}

pub async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> anyhow::Result<(T, Vec<OwnedFd>)> {
    let first = || {
        let mut byte = [0];
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::CMSG_CLOEXEC;
        recvmsg(&*stream, &mut [IoSliceMut::new(&mut byte)], &mut control, flags)?;
        let mut files = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                files.extend(received);
            }
        }
        Ok(files)
    };
    let files = stream.async_io(Interest::READABLE, first).await?;
    let length = stream.read_u32().await.context("the connection has ended")?;
    ensure!(length <= MAX_BYTES, "the message is too long");
    let mut body = vec![0; usize::try_from(length)?];
    stream.read_exact(&mut body).await?;
    let message = serde_json::from_slice(&body)
        .context("failed to read a message; another release may have started the cluster")?;
    Ok((message, files))
}
