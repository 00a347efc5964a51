//! gRPC client channels and server connections over the injected network, with or without TLS.

mod any_authority;
mod handshakes;
mod http_server;
mod preface;

pub use any_authority::AnyAuthority;
pub use http_server::{HttpLimits, http_server};

use handshakes::Handshakes;
use hyper_util::rt::TokioIo;
use preface::WholePreface;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use support::{Accepted, BoxedIo, Env, Listener, Slot, Traffic};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::Service;
use trireme_tls::{ClientCredential, ClientTls, PeerIdentity, ServerTls};

/// How long connecting may take, TLS handshake included, before it counts as failed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A peer that doesn't respond to a ping within the timeout is disconnected.
/// Otherwise, a lost segment or a host that died without a FIN would block an HTTP/2 connection forever.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for sending a batch of spans to a trace collector.
const COLLECTOR_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of established connections that may wait for the server to take them.
const HANDSHAKE_BACKLOG: usize = 64;
const MAX_HANDSHAKES: usize = 4096;

/// A lazy channel to `address` (`host:port`); it connects at the first request and again after a failure.
pub fn grpc_channel(env: &Env, address: &str, tls: Option<ClientTls>) -> Channel {
    wide_endpoint(address)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector(env, address, tls))
}

/// Like [`grpc_channel`], for large uploads. It sends no pings, because on a slow link they would wait behind
/// the data until they time out. The caller has to detect a lack of progress.
pub fn upload_channel(env: &Env, address: &str, tls: Option<ClientTls>) -> Channel {
    wide_endpoint(address).connect_with_connector_lazy(connector(env, address, tls))
}

/// Like [`grpc_channel`], for a trace collector. It sends no pings, because grpc-go closes connections on
/// which pings are frequent.
pub fn collector_channel(env: &Env, address: &str, tls: Option<ClientTls>) -> Channel {
    endpoint(address)
        .timeout(COLLECTOR_TIMEOUT)
        .connect_with_connector_lazy(connector(env, address, tls))
}

fn wide_endpoint(address: &str) -> Endpoint {
    endpoint(address)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
}

fn endpoint(address: &str) -> Endpoint {
    // The scheme is always http here. The connector adds TLS if necessary.
    let uri = format!("http://{address}")
        .parse::<Uri>()
        .unwrap_or_else(|_| Uri::from_static("http://invalid"));
    Endpoint::from(uri)
}

fn connector(
    env: &Env,
    address: &str,
    tls: Option<ClientTls>,
) -> impl Service<Uri, Response = TokioIo<BoxedIo>, Error = io::Error, Future: Send> + Send + 'static {
    let env = env.clone();
    let target = address.to_owned();
    tower::service_fn(move |_: Uri| {
        let env = env.clone();
        let target = target.clone();
        let tls = tls.clone();
        async move {
            let stream = connect(&env, &target, tls.as_ref(), CONNECT_TIMEOUT).await;
            stream.map(TokioIo::new)
        }
    })
}

/// Connects to `address` (`host:port`). The timeout includes the TLS handshake, if there is one.
pub async fn connect(
    env: &Env,
    address: &str,
    tls: Option<&ClientTls>,
    timeout: Duration,
) -> io::Result<BoxedIo> {
    let connect = async {
        let stream = env.net.connect(address).await?;
        match tls {
            Some(tls) => tls.connect(address, stream).await,
            None => Ok(stream),
        }
    };
    let timed_out = |_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("timed out connecting to {address}"),
        )
    };
    tokio::time::timeout(timeout, connect).await.map_err(timed_out)?
}

/// The peer of an accepted connection.
#[derive(Debug, Clone)]
pub struct ConnectInfo {
    pub remote: SocketAddr,
    /// The subject of the verified client certificate, if the client presented one.
    pub identity: Option<Arc<PeerIdentity>>,
    /// Why a tolerant server doesn't trust the certificate that the client presented.
    pub rejection: Option<Arc<trireme_tls::Rejection>>,
    /// The subject of the certificate, if it is that of an authenticating proxy. It isn't an `identity`.
    pub proxy: Option<Arc<PeerIdentity>>,
}

impl ConnectInfo {
    fn new(remote: SocketAddr, credential: ClientCredential) -> Self {
        let mut info = Self {
            remote,
            identity: None,
            rejection: None,
            proxy: None,
        };
        match credential {
            ClientCredential::Absent => {}
            ClientCredential::Verified(identity) => info.identity = Some(Arc::new(identity)),
            ClientCredential::Proxy { identity, is_client } => {
                info.proxy = Some(Arc::new(identity));
                info.identity = info.proxy.clone().filter(|_| is_client);
            }
            ClientCredential::Rejected(why) => info.rejection = Some(Arc::new(why)),
        }
        info
    }
}

/// An accepted connection, ready for `tonic::transport::Server::serve_with_incoming` or hyper.
pub struct Incoming {
    io: BoxedIo,
    preface: WholePreface,
    info: ConnectInfo,
    slot: Slot,
}

impl Incoming {
    pub fn info(&self) -> &ConnectInfo {
        &self.info
    }

    /// The connection's entry in the budget of descriptors.
    pub fn slot(&self) -> &Slot {
        &self.slot
    }
}

impl Connected for Incoming {
    type ConnectInfo = ConnectInfo;
    fn connect_info(&self) -> ConnectInfo {
        self.info.clone()
    }
}

impl AsyncRead for Incoming {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.preface.poll_read(Pin::new(&mut this.io), cx, buf)
    }
}

impl AsyncWrite for Incoming {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Whether the connections of a listener begin with a TLS handshake.
#[derive(Clone)]
pub enum Security {
    Plain,
    Tls(ServerTls),
    /// Both TLS and plaintext connections are accepted. The first byte of a connection shows which it is.
    Either(ServerTls),
}

impl From<Option<ServerTls>> for Security {
    fn from(tls: Option<ServerTls>) -> Self {
        tls.map_or(Self::Plain, Self::Tls)
    }
}

impl Security {
    /// The first byte of a TLS handshake; no HTTP method begins with it.
    const HANDSHAKE: u8 = 22;

    async fn secure(&self, stream: BoxedIo) -> io::Result<(BoxedIo, ClientCredential)> {
        match self {
            Self::Plain => Ok((stream, ClientCredential::Absent)),
            Self::Tls(tls) => tls.handshake(stream).await,
            Self::Either(tls) => {
                // The buffer holds only the first byte, so later reads bypass it.
                let mut stream = BufReader::with_capacity(1, stream);
                match stream.fill_buf().await? {
                    [Self::HANDSHAKE] => tls.handshake(Box::new(stream)).await,
                    _ => Ok((Box::new(stream), ClientCredential::Absent)),
                }
            }
        }
    }
}

/// How a listener accepts its connections.
pub struct AcceptOptions {
    pub traffic: Traffic,
    /// The limit on the TLS handshakes in progress. Beyond it, the oldest is ended.
    pub max_handshakes: usize,
    /// Closes the listener. The receiver then ends after the handshakes in progress.
    pub stop: CancellationToken,
    /// Is called for each failed handshake.
    pub rejected: fn(SocketAddr, &io::Error),
}

impl Default for AcceptOptions {
    fn default() -> Self {
        Self {
            traffic: Traffic::Clients,
            max_handshakes: MAX_HANDSHAKES,
            stop: CancellationToken::new(),
            rejected: |remote, error| {
                tracing::debug!(%remote, %error, "failed to complete a client's TLS handshake");
            },
        }
    }
}

/// Accepts the connections of clients, within the process's budget of descriptors. Each handshake has its own
/// task, so that a slow client doesn't delay others. Dropping the receiver closes the listener.
pub fn incoming(
    env: &Env,
    listener: Box<dyn Listener>,
    security: impl Into<Security>,
) -> mpsc::Receiver<io::Result<Incoming>> {
    incoming_with(env, listener, security.into(), AcceptOptions::default())
}

/// Like [`incoming`], with other options than the default ones.
pub fn incoming_with(
    env: &Env,
    listener: Box<dyn Listener>,
    security: Security,
    options: AcceptOptions,
) -> mpsc::Receiver<io::Result<Incoming>> {
    let descriptors = env.descriptors.clone();
    let mut handshakes = Handshakes::new(options.max_handshakes);
    let (sender, receiver) = mpsc::channel(HANDSHAKE_BACKLOG);
    tokio::spawn(async move {
        loop {
            let Accepted { stream, remote, slot } = tokio::select! {
                biased;
                () = sender.closed() => return,
                () = options.stop.cancelled() => return,
                accepted = descriptors.accept(&*listener, options.traffic) => accepted,
            };
            let sender = sender.clone();
            let security = security.clone();
            let rejected = options.rejected;
            let handshake = handshakes.begin();
            support::panics::spawn("TLS handshake", async move {
                let accepted = match security {
                    Security::Plain => Ok((stream, ClientCredential::Absent)),
                    _ => handshake.run(security.secure(stream)).await,
                };
                match accepted {
                    Ok((io, credential)) => {
                        let info = ConnectInfo::new(remote, credential);
                        if let Some(identity) = &info.identity {
                            slot.assign_to_client(&identity.common_name);
                        }
                        let preface = WholePreface::default();
                        // If the server has stopped, the send fails and the connection is dropped.
                        let _ = sender
                            .send(Ok(Incoming {
                                io,
                                preface,
                                info,
                                slot,
                            }))
                            .await;
                    }
                    Err(error) => rejected(remote, &error),
                }
            });
        }
    });
    receiver
}
