//! Implements the network with turmoil TCP. Every chunk that is read or written is added to the trace.

use super::Trace;
use crate::{BoxedIo, Listener, Network};
use async_trait::async_trait;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

/// The port for TLS. Its bytes depend on the operating system's randomness, so only their number is traced.
pub const TLS_PORT: u16 = 8443;

/// The network as seen by the simulated host that is running.
#[derive(Debug, Clone)]
pub struct SimNetwork {
    trace: Trace,
    /// The host's address, which is known once it has connected to another host.
    own: Arc<OnceLock<IpAddr>>,
}

impl SimNetwork {
    pub fn new(trace: Trace) -> Self {
        Self {
            trace,
            own: Arc::default(),
        }
    }

    fn stream(&self, inner: TcpStream, label: String) -> BoxedIo {
        let label = Arc::from(label);
        self.trace.record(&label, "open", &[]);
        let ends = [inner.local_addr(), inner.peer_addr()];
        Box::new(TracedStream {
            is_encrypted: ends.iter().flatten().any(|end| end.port() == TLS_PORT),
            inner,
            trace: self.trace.clone(),
            label,
        })
    }
}

#[async_trait]
impl Network for SimNetwork {
    async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
        let asked = tokio::time::Instant::now();
        let stream = TcpStream::connect(address).await.map_err(|error| {
            // Turmoil also reports a partition as "connection refused".
            // A real refusal takes a round trip, so an immediate one means that the host is unreachable.
            if error.kind() == io::ErrorKind::ConnectionRefused && asked.elapsed().is_zero() {
                io::Error::new(io::ErrorKind::HostUnreachable, address.to_owned())
            } else {
                error
            }
        })?;
        let own = stream.local_addr()?;
        if !own.ip().is_loopback() {
            // `set` fails if the address is already stored. That is harmless, because it never changes.
            let _ = self.own.set(own.ip());
        }
        let label = format!("{own}>{address}");
        Ok(self.stream(stream, label))
    }

    async fn source_ip(&self, _: &str) -> io::Result<IpAddr> {
        self.own.get().copied().ok_or(io::ErrorKind::NotConnected.into())
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let port = address
            .rsplit_once(':')
            .and_then(|(_, port)| port.parse::<u16>().ok());
        let port = port.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, address.to_owned()))?;
        // A simulated host has only one address, but turmoil requires binding to `0.0.0.0`.
        let inner = TcpListener::bind(("0.0.0.0", port)).await?;
        Ok(Box::new(SimListener {
            inner,
            network: self.clone(),
        }))
    }
}

struct SimListener {
    inner: TcpListener,
    network: SimNetwork,
}

#[async_trait]
impl Listener for SimListener {
    async fn accept(&self) -> io::Result<(BoxedIo, SocketAddr)> {
        let (stream, peer) = self.inner.accept().await?;
        let label = format!("{}<{peer}", stream.local_addr()?);
        Ok((self.network.stream(stream, label), peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

struct TracedStream {
    inner: TcpStream,
    trace: Trace,
    label: Arc<str>,
    is_encrypted: bool,
}

impl TracedStream {
    fn record(&self, kind: &'static str, bytes: &[u8]) {
        if self.is_encrypted {
            self.trace.record(&self.label, kind, &vec![0; bytes.len()]);
        } else {
            self.trace.record(&self.label, kind, bytes);
        }
    }
}

impl AsyncRead for TracedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let done = ready!(Pin::new(&mut self.inner).poll_read(cx, buf));
        self.record("read", &buf.filled()[before..]);
        Poll::Ready(done)
    }
}

impl AsyncWrite for TracedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let done = ready!(Pin::new(&mut self.inner).poll_write(cx, buf));
        if let Ok(written) = done {
            self.record("write", &buf[..written]);
        }
        Poll::Ready(done)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
