//! Records who holds the descriptors of a pool, and decides which connection has to go when it is full.
//!
//! - Strangers lose a connection first, unless they hold less than a quarter of the pool. So they can't push
//!   known clients out, and a new client, which begins as a stranger, always gets in.
//! - In either group, the party that holds most loses one.
//! - It loses the one that has been silent for longest in the newer half of its connections. Several programs
//!   can share an address, and the older half is spared so that those that were there before a flood go on.
//! - Tenants share the other three quarters. Each may hold twice as much as is still free of that.

use super::ShareUsed;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

const TIMES_FREE: u64 = 2;
/// A search for a connection to close looks at no more than this many.
const MAX_CANDIDATES: usize = 1024;

/// Connections are numbered in the order of their arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConnectionId(pub u64);

/// Whom a connection counts against.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Party {
    /// A client that hasn't authenticated.
    Stranger(IpAddr),
    Client(Arc<str>, IpAddr),
    Tenant(Arc<str>),
}

/// The connections of a pool, each with its socket `S`.
pub(super) struct Ledger<S> {
    connections: BTreeMap<ConnectionId, Connection<S>>,
    parties: BTreeMap<Party, Holding>,
    strangers: Group,
    known: Group,
    /// The part of `known` that tenants hold.
    held_by_tenants: u64,
}

struct Connection<S> {
    party: Party,
    descriptors: u64,
    socket: S,
}

#[derive(Default)]
struct Holding {
    descriptors: u64,
    connections: BTreeSet<ConnectionId>,
}

#[derive(Default)]
struct Group {
    descriptors: u64,
    by_size: BTreeSet<(u64, Party)>,
}

impl<S> Default for Ledger<S> {
    fn default() -> Self {
        Self {
            connections: BTreeMap::new(),
            parties: BTreeMap::new(),
            strangers: Group::default(),
            known: Group::default(),
            held_by_tenants: 0,
        }
    }
}

impl<S> Ledger<S> {
    pub fn insert(&mut self, id: ConnectionId, party: Party, descriptors: u64, socket: S) {
        self.update(&party, |holding| {
            holding.descriptors += descriptors;
            holding.connections.insert(id);
        });
        let connection = Connection {
            party,
            descriptors,
            socket,
        };
        self.connections.insert(id, connection);
    }

    /// Forgets a connection, unless it has been displaced already.
    pub fn remove(&mut self, id: ConnectionId) {
        self.take(id);
    }

    pub fn assign(&mut self, id: ConnectionId, party: Party) {
        if let Some(connection) = self.take(id) {
            self.insert(id, party, connection.descriptors, connection.socket);
        }
    }

    pub fn resize(&mut self, id: ConnectionId, change: i64) {
        if let Some(connection) = self.take(id) {
            let descriptors = connection.descriptors.saturating_add_signed(change);
            self.insert(id, connection.party, descriptors, connection.socket);
        }
    }

    pub fn party_of(&self, id: ConnectionId) -> Option<&Party> {
        self.connections.get(&id).map(|connection| &connection.party)
    }

    /// Checks whether `party` may have one more descriptor of a pool with this capacity.
    pub fn check_share(&self, party: &Party, capacity: u64) -> Result<(), ShareUsed> {
        let Party::Tenant(_) = party else { return Ok(()) };
        let wanted = self.parties.get(party).map_or(0, |holding| holding.descriptors) + 1;
        let free = (capacity - kept_for_strangers(capacity)).saturating_sub(self.held_by_tenants + 1);
        if wanted / TIMES_FREE >= free {
            return Err(ShareUsed);
        }
        Ok(())
    }

    /// Removes connections until `wanted` more descriptors fit, and returns their sockets.
    pub fn make_room(
        &mut self,
        wanted: u64,
        capacity: u64,
        last_active: impl Fn(&S) -> u64,
    ) -> Vec<(Party, S)> {
        let mut displaced = Vec::new();
        while self.strangers.descriptors + self.known.descriptors + wanted > capacity
            && let Some(id) = self.least_deserving(capacity, &last_active)
            && let Some(connection) = self.take(id)
        {
            displaced.push((connection.party, connection.socket));
        }
        displaced
    }

    fn least_deserving(&self, capacity: u64, last_active: impl Fn(&S) -> u64) -> Option<ConnectionId> {
        let (first, second) = if self.strangers.descriptors >= kept_for_strangers(capacity) {
            (&self.strangers, &self.known)
        } else {
            (&self.known, &self.strangers)
        };
        let (_, largest) = first.by_size.last().or(second.by_size.last())?;
        let connections = &self.parties.get(largest)?.connections;
        let candidates = connections.len().div_ceil(2).min(MAX_CANDIDATES);
        let newer = connections.iter().rev().take(candidates).copied();
        newer.min_by_key(|id| (last_active(&self.connections[id].socket), *id))
    }

    fn take(&mut self, id: ConnectionId) -> Option<Connection<S>> {
        let connection = self.connections.remove(&id)?;
        self.update(&connection.party, |holding| {
            holding.descriptors -= connection.descriptors;
            holding.connections.remove(&id);
        });
        Some(connection)
    }

    /// Changes what `party` holds, and keeps the sums and the order by size true.
    fn update(&mut self, party: &Party, change: impl FnOnce(&mut Holding)) {
        let holding = self.parties.entry(party.clone()).or_default();
        let before = holding.descriptors;
        change(holding);
        let after = holding.descriptors;
        let group = match party {
            Party::Stranger(_) => &mut self.strangers,
            Party::Client(..) | Party::Tenant(_) => &mut self.known,
        };
        group.descriptors = group.descriptors + after - before;
        group.by_size.remove(&(before, party.clone()));
        if holding.connections.is_empty() {
            self.parties.remove(party);
        } else {
            group.by_size.insert((after, party.clone()));
        }
        if let Party::Tenant(_) = party {
            self.held_by_tenants = self.held_by_tenants + after - before;
        }
    }
}

fn kept_for_strangers(capacity: u64) -> u64 {
    capacity / 4
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stranger(address) => write!(f, "{address}"),
            Self::Client(name, address) => write!(f, "{name:?} at {address}"),
            Self::Tenant(name) => write!(f, "{name:?}"),
        }
    }
}
