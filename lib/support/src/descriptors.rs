//! One budget of file descriptors for all listeners of a process.
//!
//! | part of the limit | use |
//! |---|---|
//! | 1/2 | connections of clients, with those that are opened on their behalf |
//! | 1/16 | connections of peers |
//! | 1/8 | calls that wait for other servers |
//! | the rest | files, such as the store's log and tables, and the process's own connections |
//!
//! When a part is full, a new connection displaces one of the party that holds most. If new connections were
//! refused or had to wait, a client that leaks them would lock all others out. `ledger.rs` has the rules.

mod ledger;
mod socket;
#[cfg(test)]
mod tests;

use crate::{BoxedIo, Listener};
use ledger::{ConnectionId, Ledger, Party};
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use socket::{CountedStream, Socket};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The pause after a failed accept. The cause may pass, as a lack of descriptors in the whole system does.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The descriptors of a process. Clones share the budget.
#[derive(Clone)]
pub struct Descriptors {
    clients: Arc<Pool>,
    peers: Arc<Pool>,
}

/// Who connects to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    Clients,
    /// Clients whose bytes are passed on to another server, which takes a second descriptor.
    Relayed,
    /// Programs that the process needs for its work, such as the other members of a store.
    Peers,
}

/// A connection that counts against the budget until its stream is dropped.
pub struct Accepted {
    /// All reads and writes fail once the connection has been displaced.
    pub stream: BoxedIo,
    pub remote: SocketAddr,
    pub slot: Slot,
}

/// A connection's entry in the budget. At first, it belongs to the IP address that the connection came from.
#[derive(Clone)]
pub struct Slot {
    pool: Arc<Pool>,
    id: ConnectionId,
    address: IpAddr,
}

/// A further descriptor that counts against a connection until this value is dropped.
pub struct ExtraDescriptor(Slot);

/// A tenant holds twice as many descriptors as are still free for tenants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the client has used up its share of the file descriptors")]
pub struct ShareUsed;

/// One part of the budget.
struct Pool {
    limit: Limit,
    /// The pool's capacity is the limit divided by this.
    divisor: u64,
    /// The number of connections so far. It is also the clock by which sockets note their activity.
    arrivals: AtomicU64,
    ledger: Mutex<Ledger<Arc<Socket>>>,
}

#[derive(Clone, Copy)]
enum Limit {
    /// It is read anew each time, because the process or its operator may change it.
    Process,
    Fixed(u64),
}

impl Descriptors {
    /// Returns the budget of this process, which follows its limit on open files.
    pub fn for_process() -> Self {
        static PROCESS: LazyLock<Descriptors> = LazyLock::new(|| Descriptors::new(Limit::Process));
        PROCESS.clone()
    }

    /// Returns a separate budget, for a simulated process that may open `limit` files.
    pub fn with_limit(limit: u64) -> Self {
        Self::new(Limit::Fixed(limit))
    }

    fn new(limit: Limit) -> Self {
        let pool = |divisor| {
            Arc::new(Pool {
                limit,
                divisor,
                arrivals: AtomicU64::new(0),
                ledger: Mutex::default(),
            })
        };
        Self {
            clients: pool(2),
            peers: pool(16),
        }
    }

    /// Returns how many calls may wait for other servers, each with a connection of its own.
    pub fn for_calls(&self) -> u64 {
        (self.clients.limit.get() / 8).max(1)
    }

    /// Waits for the next connection, and tries again after an error. It is cancel safe.
    pub async fn accept(&self, listener: &dyn Listener, traffic: Traffic) -> Accepted {
        loop {
            match listener.accept().await {
                Ok((stream, remote)) => return self.admit(stream, remote, traffic),
                Err(error) => {
                    log_limit::warn!(%error, "failed to accept a connection; retrying");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Counts a new connection. If its part of the budget is full, others are closed first.
    pub fn admit(&self, stream: BoxedIo, remote: SocketAddr, traffic: Traffic) -> Accepted {
        let (pool, descriptors) = match traffic {
            Traffic::Clients => (&self.clients, 1),
            Traffic::Relayed => (&self.clients, 2),
            Traffic::Peers => (&self.peers, 1),
        };
        let slot = Slot {
            pool: Arc::clone(pool),
            id: ConnectionId(pool.arrivals.fetch_add(1, Ordering::Relaxed) + 1),
            address: remote.ip().to_canonical(),
        };
        let socket = Arc::new(Socket::new(stream, slot.id.0));
        pool.with_room(descriptors, |ledger| {
            let party = Party::Stranger(slot.address);
            ledger.insert(slot.id, party, descriptors, Arc::clone(&socket));
        });
        Accepted {
            stream: Box::new(CountedStream::new(socket, slot.clone())),
            remote,
            slot,
        }
    }
}

impl Slot {
    /// Counts the connection against the authenticated client `name` at its address. That client is never
    /// refused, but its connections are displaced if it holds most.
    pub fn assign_to_client(&self, name: &str) {
        let party = Party::Client(name.into(), self.address);
        self.pool.ledger.lock().assign(self.id, party);
    }

    /// Counts the connection against the tenant `name`, whatever its address.
    ///
    /// # Errors
    /// If the tenant may not have another connection.
    pub fn assign_to_tenant(&self, name: &str) -> Result<(), ShareUsed> {
        let party = Party::Tenant(name.into());
        let capacity = self.pool.capacity();
        let mut ledger = self.pool.ledger.lock();
        ledger.check_share(&party, capacity)?;
        ledger.assign(self.id, party);
        Ok(())
    }

    /// Counts a descriptor that is opened on behalf of this connection, for example to proxy a request.
    ///
    /// # Errors
    /// If the connection belongs to a tenant that may not have another one.
    pub fn extend(&self) -> Result<ExtraDescriptor, ShareUsed> {
        let capacity = self.pool.capacity();
        let ledger = self.pool.ledger.lock();
        if let Some(party) = ledger.party_of(self.id) {
            ledger.check_share(party, capacity)?;
        }
        drop(ledger);
        self.pool.with_room(1, |ledger| ledger.resize(self.id, 1));
        Ok(ExtraDescriptor(self.clone()))
    }
}

impl Drop for ExtraDescriptor {
    fn drop(&mut self) {
        self.0.pool.ledger.lock().resize(self.0.id, -1);
    }
}

impl Pool {
    fn capacity(&self) -> u64 {
        self.limit.get() / self.divisor
    }

    /// Displaces connections until `descriptors` more fit, and lets `add` take that room.
    fn with_room(&self, descriptors: u64, add: impl FnOnce(&mut Ledger<Arc<Socket>>)) {
        let capacity = self.capacity();
        let mut ledger = self.ledger.lock();
        let displaced = ledger.make_room(descriptors, capacity, |socket| socket.last_active());
        add(&mut ledger);
        drop(ledger);
        for (party, socket) in displaced {
            socket.close();
            log_limit::warn!(
                client = %party,
                limit = self.limit.get(),
                "closed a connection of the client that has most, because file descriptors are short; \
                 mend that client, or raise the limit on open files"
            );
        }
    }
}

impl Limit {
    fn get(self) -> u64 {
        match self {
            Self::Process => getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
            Self::Fixed(limit) => limit,
        }
    }
}
