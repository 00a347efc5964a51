//! Bounds the memory and the descriptors of requests that have given their permits back.
//!
//! It is apart from what `clients` divides, so a webhook can still connect when its callers have filled it.

use crate::config::Budgets;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use support::Descriptors;

/// The room is this fraction of the memory.
const FRACTION: u64 = 8;
/// A party may hold this many times what is still free.
const TIMES_FREE: u64 = 2;
/// A request's state, and its connection to the other party.
const CALL_BYTES: u64 = 128 << 10;

pub(crate) struct WaitingRoom {
    capacity: u64,
    /// The price of a call. It is higher if descriptors are scarcer than memory.
    call_bytes: u64,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    total: u64,
    by_party: BTreeMap<String, u64>,
}

/// One request's part of the room, until it is dropped.
pub(crate) struct Place {
    room: Arc<WaitingRoom>,
    party: String,
    bytes: u64,
}

pub(super) enum NoRoom {
    /// Other requests of the party are in the room, so a later attempt can succeed.
    ShareUsed,
    TooSmall,
}

impl WaitingRoom {
    pub(crate) fn new(budgets: Budgets, descriptors: &Descriptors) -> Arc<Self> {
        let capacity = budgets.memory_bytes / FRACTION;
        Arc::new(Self {
            capacity,
            call_bytes: CALL_BYTES.max(capacity / descriptors.for_calls()),
            held: Mutex::default(),
        })
    }

    /// Returns a place that takes no room yet.
    pub(crate) fn place(self: &Arc<Self>, party: &str) -> Place {
        Place {
            room: Arc::clone(self),
            party: party.to_owned(),
            bytes: 0,
        }
    }
}

impl Place {
    pub(super) fn call_bytes(&self) -> u64 {
        self.room.call_bytes
    }

    pub(super) fn grow_to(&mut self, bytes: u64) -> Result<(), NoRoom> {
        if bytes <= self.bytes {
            return Ok(());
        }
        let more = bytes - self.bytes;
        let mut held = self.room.held.lock();
        let own = held.by_party.get(&self.party).copied().unwrap_or(0);
        if (own + more) / TIMES_FREE >= self.room.capacity.saturating_sub(held.total + more) {
            return Err(if own > self.bytes {
                NoRoom::ShareUsed
            } else {
                NoRoom::TooSmall
            });
        }
        held.by_party.insert(self.party.clone(), own + more);
        held.total += more;
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.bytes == 0 {
            return;
        }
        let mut held = self.room.held.lock();
        held.total -= self.bytes;
        if let Some((party, own)) = held.by_party.remove_entry(&self.party)
            && own > self.bytes
        {
            held.by_party.insert(party, own - self.bytes);
        }
    }
}
