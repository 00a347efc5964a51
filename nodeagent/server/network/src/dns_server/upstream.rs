//! Forwards queries for external names to the machine's name servers or to those configured for a domain.
//!
//! Each list of servers has its own cache and limits, so a dead stub domain affects no other name.

use super::name_server::{NameServer, ask};
use super::protocol::Report;
use super::wire::Transport;
use futures::future::BoxFuture;
use kuberules::dns_settings::Forwarding;
use nodeagent_core::{DnsCache, DnsOutage};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use support::{Env, panics};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// How many different queries may wait for one list of servers: `max_concurrent` in kubeadm's Corefile.
const MAX_EXCHANGES: usize = 1000;
/// How many clients may wait for them.
pub(super) const MAX_WAITING: usize = 5000;

pub(super) struct Upstream {
    /// The addresses of this server, to which it must not forward.
    own: Vec<SocketAddr>,
    routes: Mutex<Routes>,
    pub env: Env,
}

#[derive(Default)]
struct Routes {
    /// The machine's own name servers.
    defaults: Vec<SocketAddr>,
    forwarding: Forwarding,
    pools: BTreeMap<Vec<SocketAddr>, Arc<Pool>>,
}

/// A transport, and a query without its ID.
type Question = (Transport, Vec<u8>);

/// One list of name servers.
pub(super) struct Pool {
    servers: Vec<Arc<NameServer>>,
    /// Each transport has its own cache, because TCP responses can be too large for UDP.
    caches: Mutex<BTreeMap<Transport, DnsCache>>,
    /// Equal queries share one exchange. That also ends a loop of forwarders.
    exchanges: Mutex<BTreeMap<Question, watch::Receiver<Vec<u8>>>>,
    waiting: Arc<Semaphore>,
    outage: Mutex<DnsOutage>,
    created: Instant,
    env: Env,
}

impl Upstream {
    pub fn new(own: Vec<SocketAddr>, env: &Env) -> Self {
        Self {
            own,
            routes: Mutex::default(),
            env: env.clone(),
        }
    }

    /// Takes the name servers from the data of the ConfigMap `kube-dns`.
    pub fn set_forwarding(&self, data: &BTreeMap<String, String>) {
        let mut routes = self.routes.lock();
        let _reported_by_the_agent = routes.forwarding.update(data);
        routes.pools.clear();
    }

    pub fn set_defaults(&self, servers: Vec<SocketAddr>) {
        let mut routes = self.routes.lock();
        routes.defaults = servers;
        routes.pools.clear();
    }

    /// Returns the servers for the name with these labels.
    pub fn pool(&self, name: &[String]) -> Arc<Pool> {
        let mut routes = self.routes.lock();
        let mut servers = match routes.forwarding.resolvers(name) {
            [] => routes.defaults.clone(),
            named => named.to_vec(),
        };
        servers.retain(|server| !self.own.contains(server));
        Arc::clone(routes.pools.entry(servers).or_insert_with_key(|servers| {
            Arc::new(Pool {
                servers: servers.iter().copied().map(NameServer::new).collect(),
                caches: Mutex::default(),
                exchanges: Mutex::default(),
                waiting: Arc::new(Semaphore::new(MAX_WAITING)),
                outage: Mutex::default(),
                created: Instant::now(),
                env: self.env.clone(),
            })
        }))
    }

    pub fn report(&self) -> Report {
        let routes = self.routes.lock();
        let mut report = Report::default();
        for server in routes.pools.values().flat_map(|pool| &pool.servers) {
            if let Some((count, error)) = server.take_failures() {
                report.failures.entry(server.address).or_insert((0, error)).0 += count;
            }
        }
        let problems: Vec<_> = routes.pools.values().filter_map(|pool| pool.problem()).collect();
        report.problem = (!problems.is_empty()).then(|| problems.join("; "));
        report
    }
}

impl Pool {
    pub fn cached(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        self.caches
            .lock()
            .get(&transport)?
            .get(query, self.created.elapsed())
    }

    /// Returns `None` if too many queries wait. The future returns `None` if no server responds.
    pub fn forward(
        self: &Arc<Self>,
        query: Vec<u8>,
        transport: Transport,
    ) -> Option<BoxFuture<'static, Option<Vec<u8>>>> {
        let permit = Arc::clone(&self.waiting).try_acquire_owned().ok()?;
        let id = *query.first_chunk::<2>()?;
        let mut shared = self.join_exchange(query, transport)?;
        Some(Box::pin(async move {
            shared.changed().await.ok()?;
            drop(permit);
            let mut response = shared.borrow().clone();
            *response.first_chunk_mut::<2>()? = id;
            Some(response)
        }))
    }

    fn join_exchange(
        self: &Arc<Self>,
        query: Vec<u8>,
        transport: Transport,
    ) -> Option<watch::Receiver<Vec<u8>>> {
        let question = (transport, query.get(2..)?.to_vec());
        let mut exchanges = self.exchanges.lock();
        if let Some(running) = exchanges.get(&question) {
            return Some(running.clone());
        }
        if exchanges.len() >= MAX_EXCHANGES {
            return None;
        }
        let (sender, receiver) = watch::channel(Vec::new());
        exchanges.insert(question.clone(), receiver.clone());
        let pool = Arc::clone(self);
        panics::spawn("DNS query", async move {
            let asking = ask(&pool.servers, &query, transport, &pool.env);
            let response = panics::contained("DNS query", asking).await;
            pool.exchanges.lock().remove(&question);
            if let Ok(Some(response)) = response {
                let now = pool.created.elapsed();
                pool.caches
                    .lock()
                    .entry(transport)
                    .or_default()
                    .put(&query, &response, now);
                sender.send_replace(response);
            }
        });
        Some(receiver)
    }

    pub fn note_success(&self) {
        self.outage.lock().succeed();
    }

    pub fn note_failure(&self, name: Vec<String>) {
        self.outage.lock().fail(name, self.created.elapsed());
    }

    fn problem(&self) -> Option<String> {
        let is_down = self.servers.iter().all(|server| server.is_down());
        if !self.outage.lock().check(is_down, self.created.elapsed()) {
            return None;
        }
        let servers = self
            .servers
            .iter()
            .map(|server| server.address.to_string())
            .collect::<Vec<_>>()
            .join(", ");
        Some(match is_down {
            _ if servers.is_empty() => "the machine has no name server for external names".to_owned(),
            true => format!("no name server responds: {servers}"),
            false => format!("all queries fail at these name servers: {servers}"),
        })
    }
}
