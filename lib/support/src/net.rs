//! TCP behind a trait, so that a simulation can replace the network.

mod cut;
mod unix_socket;

pub use cut::BlackholeNetwork;

use async_trait::async_trait;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::io::{AsyncRead, AsyncWrite};

/// A byte stream in both directions.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

pub type BoxedIo = Box<dyn Io>;

/// Opens and accepts TCP connections.
#[async_trait]
pub trait Network: Send + Sync + 'static {
    /// Connects to `address`, `host:port`; names are resolved by the implementation.
    async fn connect(&self, address: &str) -> io::Result<BoxedIo>;

    /// Listens on `address`, `host:port`; port 0 picks a free one.
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>>;

    /// Returns the local IP from which connections to `address` (`host:port`) would be made,
    /// without opening one.
    async fn source_ip(&self, address: &str) -> io::Result<IpAddr> {
        let _ = address;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns an environment variable such as `HTTPS_PROXY`. Only the real network has proxies.
    fn proxy_variable(&self, _name: &str) -> Option<String> {
        None
    }
}

/// A bound listener.
#[async_trait]
pub trait Listener: Send + Sync + 'static {
    async fn accept(&self) -> io::Result<(BoxedIo, SocketAddr)>;
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// Real sockets. An address that begins with `unix:` is a Unix domain socket.
/// The peer of such a socket is reported as the loopback address with port 0.
#[derive(Debug, Clone, Copy, Default)]
pub struct TokioNetwork;

#[async_trait]
impl Network for TokioNetwork {
    async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
        if let Some(path) = address.strip_prefix("unix:") {
            return unix_socket::connect(path).await;
        }
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        if let Some(path) = address.strip_prefix("unix:") {
            return unix_socket::listen(path).await;
        }
        Ok(Box::new(TokioListener(
            tokio::net::TcpListener::bind(address).await?,
        )))
    }

    async fn source_ip(&self, address: &str) -> io::Result<IpAddr> {
        let target = tokio::net::lookup_host(address).await?.next();
        let target = target.ok_or(io::ErrorKind::NotFound)?;
        let any = match target {
            SocketAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
            SocketAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
        };
        // Connecting a datagram socket determines the route without sending anything.
        let socket = tokio::net::UdpSocket::bind((any, 0)).await?;
        socket.connect(target).await?;
        Ok(socket.local_addr()?.ip())
    }

    fn proxy_variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

struct TokioListener(tokio::net::TcpListener);

#[async_trait]
impl Listener for TokioListener {
    async fn accept(&self) -> io::Result<(BoxedIo, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        stream.set_nodelay(true)?;
        Ok((Box::new(stream), peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
