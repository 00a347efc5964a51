//! The node-local cluster DNS server. It answers cluster names from memory, and forwards all others to the
//! node's resolvers or to those configured for the cluster.
//!
//! Every node serves the cluster DNS address itself, so a lookup needs no network hop and doesn't
//! depend on other nodes.
//!
//! Invariants:
//! - Until Services and endpoints are synced, cluster names get SERVFAIL and not NXDOMAIN, which
//!   clients would cache.
//! - An unresponsive resolver is skipped for a while, so that it doesn't slow down every query.

mod records;
mod tcp;
mod udp;
mod upstream;

use futures::future::{join, join_all};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kubeclient::Store;
use nodeagent_core::{DnsOutcome, DnsZone, finish_chase, respond, server_failure};
use parking_lot::RwLock;
use records::sync_zone;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use support::Env;
use upstream::{Transport, Upstream};

pub const DNS_PORT: u16 = 53;

/// Listen addresses and upstream resolvers.
#[derive(Debug, Clone)]
pub struct DnsServerConfig {
    /// The addresses to listen on. They must be assigned to the node.
    pub listen: Vec<SocketAddr>,
    /// The cluster domain, such as `cluster.local`.
    pub domain: String,
    /// The node's own resolvers, in the order in which they are asked.
    pub upstreams: Vec<SocketAddr>,
}

impl DnsServerConfig {
    /// Configures a server that listens on port 53 of the `cluster_dns` addresses and forwards to
    /// `nameservers`. Name servers that are among the listen addresses are left out.
    pub fn new(cluster_dns: &[String], domain: &str, nameservers: &[String]) -> Self {
        let parse =
            |texts: &[String]| -> Vec<IpAddr> { texts.iter().filter_map(|text| text.parse().ok()).collect() };
        let own = parse(cluster_dns);
        let others = parse(nameservers)
            .into_iter()
            .filter(|address| !own.contains(address));
        Self {
            upstreams: others.map(|address| SocketAddr::new(address, DNS_PORT)).collect(),
            listen: own
                .iter()
                .map(|address| SocketAddr::new(*address, DNS_PORT))
                .collect(),
            domain: domain.to_owned(),
        }
    }
}

/// The DNS server of one node.
pub struct DnsServer {
    shared: Arc<Shared>,
    listen: Vec<SocketAddr>,
    env: Env,
}

/// A handle for changing the settings of a running server.
#[derive(Clone)]
pub struct Settings(Arc<Shared>);

impl Settings {
    /// Applies the data of the ConfigMap `kube-dns`.
    ///
    /// # Errors
    /// Returns the first mistake. Everything that is valid has been applied nevertheless.
    pub fn set(&self, data: &BTreeMap<String, String>) -> anyhow::Result<()> {
        let named = self.0.zone.write().set_custom_names(data);
        let forwarded = self
            .0
            .upstream
            .set_forwarding(data)
            .into_iter()
            .map(anyhow::Error::from);
        let mut mistakes = forwarded.chain(named.into_iter().map(anyhow::Error::from));
        mistakes.next().map_or(Ok(()), Err)
    }

    /// Replaces the node's own resolvers.
    pub fn set_defaults(&self, resolvers: Vec<SocketAddr>) {
        self.0.upstream.set_defaults(resolvers);
    }
}

/// The state that all queries share.
struct Shared {
    zone: RwLock<DnsZone>,
    /// Whether the zone has the first lists of Services and EndpointSlices.
    is_complete: AtomicBool,
    services: Store<Service>,
    slices: Store<EndpointSlice>,
    upstream: Upstream,
}

impl DnsServer {
    /// Creates a server that reads from existing informer caches.
    pub fn new(
        config: DnsServerConfig,
        services: Store<Service>,
        slices: Store<EndpointSlice>,
        env: Env,
    ) -> Self {
        let addresses = config.listen.iter().map(SocketAddr::ip).collect();
        Self {
            shared: Arc::new(Shared {
                zone: RwLock::new(DnsZone::new(&config.domain).served_at(addresses)),
                is_complete: AtomicBool::new(false),
                services,
                slices,
                upstream: Upstream::new(config.upstreams, config.listen.clone(), &env),
            }),
            listen: config.listen,
            env,
        }
    }

    pub fn settings(&self) -> Settings {
        Settings(Arc::clone(&self.shared))
    }

    /// Opens the sockets, and returns a future that serves UDP and TCP until it is dropped.
    pub async fn listen(self) -> io::Result<impl Future<Output = ()>> {
        let mut servers = Vec::new();
        for address in &self.listen {
            // This is always a real socket, because simulated networks support only TCP.
            let socket = tokio::net::UdpSocket::bind(*address).await?;
            let listener = self.env.net.listen(&address.to_string()).await?;
            servers.push(join(
                udp::serve(socket, Arc::clone(&self.shared)),
                tcp::serve(listener, Arc::clone(&self.shared)),
            ));
        }
        let records = sync_zone(
            Arc::clone(&self.shared),
            self.shared.services.subscribe(),
            self.shared.slices.subscribe(),
        );
        tracing::info!(listen = ?self.listen, "serving cluster DNS");
        // Run the server loops in the caller's task, so that a panic in any loop reaches the caller.
        Ok(async move {
            join(records, join_all(servers)).await;
        })
    }
}

impl Shared {
    /// Returns the response to a query, or `None` if the message must be ignored.
    async fn handle(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let over_udp = transport == Transport::Udp;
        let known = self.is_complete.load(Ordering::Acquire);
        let outcome = {
            let zone = self.zone.read();
            respond(&zone, query, over_udp)
        };
        match outcome {
            DnsOutcome::Ignore => None,
            DnsOutcome::Forward => match self.upstream.forward(query, transport).await {
                Some(response) => Some(response),
                None => server_failure(query),
            },
            _ if !known => server_failure(query),
            DnsOutcome::Reply(reply) => Some(reply),
            DnsOutcome::Chase { query: next, reply } => {
                let answer = self.upstream.forward(&next, transport).await;
                let whole = answer.and_then(|answer| finish_chase(query, &reply, &answer, over_udp));
                whole.or_else(|| server_failure(query))
            }
        }
    }
}

#[cfg(test)]
mod tests;
