//! Where and how a member listens.

use std::time::Duration;

/// One address on which a member serves clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientListener {
    /// `host:port`, or `unix:` and the path of a socket.
    pub address: String,
    pub security: ListenerSecurity,
    pub serves: Serves,
}

/// Whether a listener uses TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerSecurity {
    Plain,
    /// TLS with the certificate for client connections.
    Tls,
    /// Plain or TLS, depending on the first byte of each connection.
    Either,
}

/// The protocols that a listener serves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Serves {
    #[default]
    All,
    Grpc,
    /// HTTP and JSON (etcd `--listen-client-http-urls`).
    Http,
}

/// One address on which a member listens for other members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerListener {
    /// `host:port`, or `unix:` and the path of a socket.
    pub address: String,
    /// Whether to use the TLS settings for peers.
    pub tls: bool,
}

/// Limits for a client connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The maximum number of concurrent streams (etcd `--max-concurrent-streams`).
    pub streams: u32,
    /// The interval between pings; `None` disables them (etcd `--grpc-keepalive-interval`).
    pub ping_interval: Option<Duration>,
    /// The timeout of a ping (etcd `--grpc-keepalive-timeout`).
    pub ping_timeout: Duration,
}

impl Default for ConnectionLimits {
    /// The limit on streams is high, because the API servers' watches share a few connections.
    fn default() -> Self {
        Self {
            streams: 100_000,
            ping_interval: Some(Duration::from_secs(10)),
            ping_timeout: Duration::from_secs(20),
        }
    }
}
