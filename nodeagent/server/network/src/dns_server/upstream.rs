//! Forwards queries for external names to the node's resolvers or to those configured for a domain, and
//! caches the responses.

use super::tcp::{read_message, write_message};
use kuberules::dns_settings::{Forwarding, ForwardingError};
use nodeagent_core::{DnsCache, question_name};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use support::Env;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};

/// The timeout for one resolver. It leaves time to ask a second resolver before clients give up after 5 s.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long an unresponsive resolver is skipped.
const RESOLVER_COOLDOWN: Duration = Duration::from_secs(5);
/// The health check for a resolver: a non-recursive query for the root zone's NS records, which
/// is answered at once.
const HEALTH_QUERY: [u8; 17] = [0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];
const HEALTH_TIMEOUT: Duration = Duration::from_millis(500);
/// The largest datagram that resolvers send.
const BUFFER: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

pub(super) struct Upstream {
    /// The node's own resolvers.
    defaults: RwLock<Vec<SocketAddr>>,
    /// Addresses of this server, to which it must not forward.
    own: Vec<SocketAddr>,
    forwarding: RwLock<Forwarding>,
    /// Each transport has its own cache, because TCP responses can be too large for UDP.
    udp_cache: Mutex<DnsCache>,
    tcp_cache: Mutex<DnsCache>,
    /// Unresponsive resolvers, each with the time until which it is skipped.
    silent: Mutex<BTreeMap<SocketAddr, Instant>>,
    started: Instant,
    env: Env,
}

impl Upstream {
    pub(super) fn new(defaults: Vec<SocketAddr>, own: Vec<SocketAddr>, env: &Env) -> Self {
        Self {
            defaults: RwLock::new(defaults),
            own,
            forwarding: RwLock::default(),
            udp_cache: Mutex::default(),
            tcp_cache: Mutex::default(),
            silent: Mutex::default(),
            started: Instant::now(),
            env: env.clone(),
        }
    }

    /// Takes the resolvers from the ConfigMap's data, clears the caches, and returns the mistakes.
    pub(super) fn set_forwarding(&self, data: &BTreeMap<String, String>) -> Vec<ForwardingError> {
        let mistakes = self.forwarding.write().update(data);
        self.clear_caches();
        mistakes
    }

    /// Replaces the node's own resolvers, and clears the caches.
    pub(super) fn set_defaults(&self, resolvers: Vec<SocketAddr>) {
        *self.defaults.write() = resolvers;
        self.clear_caches();
    }

    fn clear_caches(&self) {
        for cache in [&self.udp_cache, &self.tcp_cache] {
            *cache.lock() = DnsCache::default();
        }
    }

    /// Returns a cached response, or that of the first resolver that responds. `None` if none does.
    pub(super) async fn forward(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let cache = match transport {
            Transport::Udp => &self.udp_cache,
            Transport::Tcp => &self.tcp_cache,
        };
        let now = || self.started.elapsed();
        let cached = cache.lock().get(query, now());
        if cached.is_some() {
            return cached;
        }
        let response = self.query_resolvers(query, transport).await?;
        cache.lock().put(query, &response, now());
        Some(response)
    }

    async fn query_resolvers(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        for server in self.resolvers(query) {
            if self.is_silent(server) {
                continue;
            }
            let exchange = async {
                match transport {
                    Transport::Udp => self.over_udp(server, query).await,
                    Transport::Tcp => self.over_tcp(server, query).await,
                }
            };
            let failure = match timeout(TIMEOUT, exchange).await {
                Ok(Ok(response)) => return Some(response),
                Ok(Err(error)) => error,
                Err(_) => io::ErrorKind::TimedOut.into(),
            };
            tracing::debug!(%server, error = %failure, "failed to query an upstream resolver");
            // Skip the resolver in future only if it also fails a health check.
            // Otherwise one pod's queries for a slow domain could disable the resolver for all pods.
            if let Ok(Ok(_)) = timeout(HEALTH_TIMEOUT, self.over_udp(server, &HEALTH_QUERY)).await {
                continue;
            }
            let until = Instant::now() + RESOLVER_COOLDOWN;
            self.silent.lock().insert(server, until);
        }
        None
    }

    fn resolvers(&self, query: &[u8]) -> Vec<SocketAddr> {
        let name = question_name(query).unwrap_or_default();
        let forwarding = self.forwarding.read();
        let named = forwarding.resolvers(&name);
        let defaults = self.defaults.read();
        let all = if named.is_empty() {
            defaults.as_slice()
        } else {
            named
        };
        let others = all.iter().filter(|server| !self.own.contains(server));
        others.copied().collect()
    }

    fn is_silent(&self, server: SocketAddr) -> bool {
        let silent = self.silent.lock();
        silent.get(&server).is_some_and(|until| Instant::now() < *until)
    }

    /// Queries a resolver over UDP. Each query has a new port and ID, so that responses can't be
    /// forged by guessing.
    async fn over_udp(&self, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
        let [high, low, ..] = query else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let own_id = [*high, *low];
        let mut fresh_id = [0; 2];
        self.env.random.fill(&mut fresh_id);
        let local: SocketAddr = match server {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = UdpSocket::bind(local).await?;
        socket.connect(server).await?;
        let mut sent = query.to_vec();
        sent[..2].copy_from_slice(&fresh_id);
        socket.send(&sent).await?;
        let mut buffer = vec![0; BUFFER];
        loop {
            let length = socket.recv(&mut buffer).await?;
            if length > 2 && buffer[..2] == fresh_id {
                buffer.truncate(length);
                buffer[..2].copy_from_slice(&own_id);
                return Ok(buffer);
            }
        }
    }

    async fn over_tcp(&self, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
        let mut stream = self.env.net.connect(&server.to_string()).await?;
        write_message(&mut stream, query).await?;
        read_message(&mut stream).await
    }
}
