//! The known state of the API servers, and the order in which a new connection tries them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The state of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Ready,
    /// It runs, but doesn't tell whether it is ready, because the balancer has no credentials for it.
    Unknown,
    /// It accepts no new clients. Existing connections stay, because it may be shutting down in an orderly way.
    Unready,
    /// It doesn't answer, even if it accepts connections.
    Gone,
}

/// All servers; they come and go.
pub struct Backends {
    servers: RwLock<Vec<Arc<Backend>>>,
    /// Rises with every connection, so that they are spread.
    turn: AtomicUsize,
}

/// One server. Its prober and its connections update the state.
pub struct Backend {
    address: String,
    health: watch::Sender<Health>,
    /// It was removed from the cluster.
    dismissed: CancellationToken,
}

/// Waits until a server stops answering.
pub struct Silence(watch::Receiver<Health>);

impl Backends {
    /// Servers count as ready until a probe says otherwise.
    pub fn new(addresses: &[String]) -> Self {
        let backends = Self {
            servers: RwLock::default(),
            turn: AtomicUsize::new(0),
        };
        backends.replace(addresses);
        backends
    }

    /// Replaces the list of servers and gives the new ones. The state of the others is kept.
    pub fn replace(&self, addresses: &[String]) -> Vec<Arc<Backend>> {
        let mut servers = self.servers.write().unwrap_or_else(PoisonError::into_inner);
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

    /// Every server once: the ready ones first, in rotation, and the silent ones last, because there may be no others.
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

    pub fn all(&self) -> Vec<Arc<Backend>> {
        self.servers
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl Backend {
    fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            health: watch::Sender::new(Health::Ready),
            dismissed: CancellationToken::new(),
        }
    }

    /// `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// It has answered a probe.
    pub fn answered(&self, ready: bool) {
        self.set(if ready { Health::Ready } else { Health::Unready });
    }

    /// It has refused a probe for lack of credentials.
    pub fn unauthorized(&self) {
        self.set(Health::Unknown);
    }

    /// It refused a client. A silent server stays silent until it answers a probe.
    pub fn refused(&self) {
        let before = *self.health.borrow();
        self.set(before.max(Health::Unready));
    }

    /// It hasn't answered for too long.
    pub fn silent(&self) {
        self.set(Health::Gone);
    }

    pub fn silence(&self) -> Silence {
        Silence(self.health.subscribe())
    }

    /// Waits until it is removed from the cluster.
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
            tracing::info!(server = self.address, ?health, "API server");
        }
    }
}

impl Silence {
    pub async fn begins(&mut self) {
        // The sender lives as long as the relay that waits.
        while self.0.changed().await.is_ok() {
            if *self.0.borrow_and_update() == Health::Gone {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Backends;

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
