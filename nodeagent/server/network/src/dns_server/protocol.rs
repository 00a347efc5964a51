//! The messages between an agent and the DNS server that it has started, as lines of JSON.
//! Both are the same program, so the messages may change with any release.

use kubeclient::{ClientConfig, Credentials};
use nodeagent_core::{DnsZone, ZoneChange};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use trireme_tls::Identity;

/// Each side sends something at least this often.
pub const HEARTBEAT: Duration = Duration::from_secs(1);

/// The agent's first message.
#[derive(Clone, Serialize, Deserialize)]
pub struct Start {
    pub domain: String,
    /// Where clients send their queries.
    pub addresses: Vec<SocketAddr>,
    /// The Unix socket at which the server offers its sockets to later agents.
    pub handover: PathBuf,
}

impl Start {
    pub fn empty_zone(&self) -> DnsZone {
        DnsZone::new(&self.domain).served_at(self.addresses.iter().map(SocketAddr::ip).collect())
    }
}

/// The agent's further messages.
#[derive(Serialize, Deserialize)]
pub enum Update {
    Cluster(Change),
    /// The machine's own name servers.
    NameServers(Vec<SocketAddr>),
    Api(ApiAccess),
    /// Ends a batch of updates. The server begins to answer after the first one.
    Heartbeat,
}

#[derive(Serialize, Deserialize)]
pub enum Change {
    Zone(ZoneChange),
    /// The zone now has all Services and EndpointSlices.
    Complete,
    /// The data of the ConfigMap `kube-dns`.
    Settings(BTreeMap<String, String>),
}

/// The API servers, and the node's credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiAccess {
    servers: Vec<String>,
    ca_pem: Option<String>,
    /// The certificate and its key.
    identity: Option<(String, String)>,
    user_agent: String,
}

impl From<ClientConfig> for ApiAccess {
    fn from(config: ClientConfig) -> Self {
        Self {
            servers: config.servers,
            ca_pem: config.ca_pem,
            identity: match config.credentials {
                Credentials::Certificate(identity) => Some((identity.cert_pem, identity.key_pem)),
                _ => None,
            },
            user_agent: config.user_agent,
        }
    }
}

impl From<ApiAccess> for ClientConfig {
    fn from(access: ApiAccess) -> Self {
        let certificate = |(cert_pem, key_pem)| Credentials::Certificate(Identity { cert_pem, key_pem });
        Self {
            servers: access.servers,
            ca_pem: access.ca_pem,
            credentials: access.identity.map_or(Credentials::Anonymous, certificate),
            user_agent: access.user_agent,
        }
    }
}

/// The server's message. The counts are those since its last one.
#[derive(Default, Serialize, Deserialize)]
pub struct Report {
    pub queries: BTreeMap<Outcome, u64>,
    /// How often each name server didn't respond, and the last error.
    pub failures: BTreeMap<SocketAddr, (u64, String)>,
    /// A lasting failure of name servers.
    pub problem: Option<String>,
}

/// What became of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Outcome {
    Local,
    Cached,
    Forwarded,
    /// No name server has responded, or the response is an error.
    Failed,
    /// Too many queries wait for the same name servers.
    Refused,
    /// The cluster's names aren't known yet.
    Unsynced,
}

pub async fn send<T: Serialize + Sync>(peer: &mut OwnedWriteHalf, messages: &[T]) -> io::Result<()> {
    let mut lines = Vec::new();
    for message in messages {
        serde_json::to_writer(&mut lines, message)?;
        lines.push(b'\n');
    }
    peer.write_all(&lines).await
}

pub struct Receiver(Lines<BufReader<OwnedReadHalf>>);

impl Receiver {
    pub fn new(peer: OwnedReadHalf) -> Self {
        Self(BufReader::new(peer).lines())
    }

    /// Counts heartbeats, so that a pause of the whole machine doesn't look like the peer's silence.
    pub async fn next_within<T: DeserializeOwned>(&mut self, heartbeats: u32) -> io::Result<T> {
        for _ in 0..heartbeats {
            if let Ok(message) = tokio::time::timeout(HEARTBEAT, self.next()).await {
                return message;
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// This method is cancel safe. An error doesn't quote the message, which may be secret.
    pub async fn next<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let line = self.0.next_line().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        serde_json::from_str(&line).map_err(|_| io::ErrorKind::InvalidData.into())
    }
}
