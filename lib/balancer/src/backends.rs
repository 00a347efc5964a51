//! The known state of the API servers, and the order in which a new connection tries them.

use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How long an unready server keeps its connections.
/// This is enough for a graceful shutdown or a store election.
const UNREADY_GRACE_PERIOD: Duration = Duration::from_secs(15);
/// How often a connection to an unready server checks whether another server is ready.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeouts grow with a server's measured response time, but that time is capped at this value.
const MAX_RESPONSE_TIME: Duration = Duration::from_secs(1);

/// The state of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Ready,
    /// The server is up, but its readiness is unknown, because the balancer has no credentials for it.
    Unknown,
    /// The server isn't ready for new clients. Existing connections stay for a while, because it may be
    /// shutting down gracefully.
    Unready,
    /// The server doesn't respond, though it may still accept connections.
    Gone,
}

/// The current set of API servers.
pub struct Backends {
    servers: RwLock<Vec<Arc<Backend>>>,
    /// Round-robin counter, incremented for every connection.
    turn: AtomicUsize,
}

/// One server. Its prober and its connections update the state.
pub struct Backend {
    address: String,
    health: watch::Sender<Health>,
    /// How long the last successful probe took.
    answer_time: RwLock<Duration>,
    /// Cancelled when the server is removed from the cluster.
    dismissed: CancellationToken,
}

/// Waits until a server stops responding.
pub struct Silence(watch::Receiver<Health>);

impl Backends {
    /// Creates the backends. Servers count as ready until a probe says otherwise.
    pub fn new(addresses: &[String]) -> Self {
        let backends = Self {
            servers: RwLock::default(),
            turn: AtomicUsize::new(0),
        };
        backends.replace(addresses);
        backends
    }

    /// Replaces the list of servers and returns the added ones. Existing servers keep their state.
    pub fn replace(&self, addresses: &[String]) -> Vec<Arc<Backend>> {
        let mut servers = self.servers.write();
        let mut new = Vec::new();
        let next = addresses.iter().map(|address| {
            let present = servers.iter().find(|server| server.address == *address);
            present.cloned().unwrap_or_else(|| {
                let server = Arc::new(Backend::new(address));
                new.push(Arc::clone(&server));
                server
            })
        });
        let next: Vec<Arc<Backend>> = next.collect();
        for server in servers
            .iter()
            .filter(|server| !addresses.contains(&server.address))
        {
            server.dismissed.cancel();
        }
        *servers = next;
        new
    }

    /// Returns all servers in the order to try them: ready ones first, round-robin, and
    /// unresponsive ones as a last resort.
    pub fn order(&self) -> Vec<Arc<Backend>> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let mut order = self.all();
        if !order.is_empty() {
            let turn = turn % order.len();
            order.rotate_left(turn);
        }
        order.sort_by_key(|server| *server.health.borrow());
        order
    }

    /// Waits until `server` has been unready for a long time, and another one is ready.
    pub async fn superseded(&self, server: &Backend) {
        let mut health = server.health.subscribe();
        loop {
            // This can't fail, because `server` owns the sender.
            let _ = health.wait_for(|health| *health == Health::Unready).await;
            let recovers = timeout(
                UNREADY_GRACE_PERIOD,
                health.wait_for(|health| *health != Health::Unready),
            );
            if recovers.await.is_ok() {
                continue;
            }
            while *health.borrow() == Health::Unready {
                if self
                    .all()
                    .iter()
                    .any(|other| *other.health.borrow() == Health::Ready)
                {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    pub fn all(&self) -> Vec<Arc<Backend>> {
        self.servers.read().clone()
    }
}

impl Backend {
    fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            health: watch::Sender::new(Health::Ready),
            answer_time: RwLock::default(),
            dismissed: CancellationToken::new(),
        }
    }

    /// Returns the server's address as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the timeout `base`, extended by twice this server's measured response time.
    pub fn scaled_timeout(&self, base: Duration) -> Duration {
        base + *self.answer_time.read() * 2
    }

    pub fn answers_within(&self, time: Duration) {
        *self.answer_time.write() = time.min(MAX_RESPONSE_TIME);
    }

    /// Records the result of a probe that got a response.
    pub fn answered(&self, ready: bool) {
        self.set(if ready { Health::Ready } else { Health::Unready });
    }

    /// Records that the server rejected a probe for lack of credentials.
    pub fn unauthorized(&self) {
        self.set(Health::Unknown);
    }

    /// Records a failed connection. An unresponsive server stays marked as such until it responds to a probe.
    pub fn refused(&self) {
        let before = *self.health.borrow();
        self.set(before.max(Health::Unready));
    }

    /// Records that the server hasn't responded in time.
    pub fn silent(&self) {
        self.set(Health::Gone);
    }

    pub fn silence(&self) -> Silence {
        Silence(self.health.subscribe())
    }

    /// Waits until the server is removed from the cluster.
    pub async fn dismissed(&self) {
        self.dismissed.cancelled().await;
    }

    fn set(&self, health: Health) {
        let changed = self.health.send_if_modified(|before| {
            let changed = *before != health;
            *before = health;
            changed
        });
        if changed {
            tracing::info!(
                server = self.address,
                ?health,
                "the API server's health has changed"
            );
        }
    }
}

impl Silence {
    pub async fn begins(&mut self) {
        // The channel stays open, because the waiting relay keeps the sender alive.
        while self.0.changed().await.is_ok() {
            if *self.0.borrow_and_update() == Health::Gone {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Backends, UNREADY_GRACE_PERIOD, timeout};

    fn list(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn order(backends: &Backends) -> String {
        backends.order().iter().map(|server| server.address()).collect()
    }

    #[test]
    fn connections_are_spread_over_ready_servers() {
        let backends = Backends::new(&list(&["a", "b", "c"]));
        let first: String = (0..4).map(|_| order(&backends).remove(0)).collect();
        assert_eq!(first, "abca");
        backends.all()[1].answered(false);
        let orders: Vec<String> = (0..3).map(|_| order(&backends)).collect();
        assert!(orders.iter().all(|order| order.ends_with('b')), "{orders:?}");
    }

    #[test]
    fn refusing_servers_come_after_ready_ones_and_silent_ones_last() {
        let backends = Backends::new(&list(&["a", "b", "c"]));
        let all = backends.all();
        all[0].refused();
        all[2].silent();
        assert_eq!(order(&backends), "bac");
        all[2].refused();
        assert!(order(&backends).ends_with('c'));
        all[2].answered(true);
        assert!(order(&backends).starts_with('c'));
    }

    #[tokio::test(start_paused = true)]
    async fn an_unready_server_keeps_its_connections_only_while_no_other_is_ready() {
        let backends = Backends::new(&list(&["a", "b"]));
        let all = backends.all();
        let mut superseded = std::pin::pin!(backends.superseded(&all[0]));
        let mut ends = async |health: [bool; 2], within| {
            all.iter()
                .zip(health)
                .for_each(|(server, ready)| server.answered(ready));
            timeout(within, &mut superseded).await.is_ok()
        };
        assert!(!ends([false, true], UNREADY_GRACE_PERIOD / 2).await);
        assert!(!ends([true, true], UNREADY_GRACE_PERIOD * 4).await);
        assert!(!ends([false, false], UNREADY_GRACE_PERIOD * 4).await);
        assert!(ends([false, true], UNREADY_GRACE_PERIOD / 2).await);
    }

    #[tokio::test]
    async fn servers_come_and_go_and_what_is_known_of_the_others_stays() {
        let backends = Backends::new(&list(&["a", "b"]));
        let all = backends.all();
        all[1].silent();
        let new = backends.replace(&list(&["b", "c"]));
        assert_eq!(new.iter().map(|server| server.address()).collect::<String>(), "c");
        all[0].dismissed().await;
        assert_eq!(order(&backends), "cb");
    }
}
