//! Stores the ledger among the member's local records, in the same batch as the entries that change it.
//!
//! The records state the index at which they hold. A snapshot, a recovery and release 0.4.0 all change the
//! state without them. The indexes then differ, and the deadlines count as unknown.

use super::ledger::{Lease, LeaseClock, Ledger, nanos};
use crate::applied_state;
use kvstore_core::{LeaseId, Overlay, Read, ReadError, Space, each_lease};
use prost::Message as _;
use std::collections::BTreeMap;
use std::time::Duration;

const CLOCK: &[u8] = b"lease_clock";
/// Followed by the id of a lease. The value is its deadline in nanoseconds.
const DEADLINE: &[u8] = b"lease_deadline/";

/// A [`LeaseClock`], and the index at which it and the deadlines hold.
#[derive(prost::Message)]
struct ClockRecord {
    #[prost(uint64, tag = "1")]
    applied: u64,
    #[prost(uint64, tag = "2")]
    now_nanos: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
    #[prost(uint64, tag = "4")]
    elapsed_nanos: u64,
}

pub fn load(view: &dyn Read) -> Result<Ledger, ReadError> {
    let applied = applied_state::read(view)?.log_id.unwrap_or_default().index;
    let clock = read_clock(view, applied)?;
    let mut stored = read_deadlines(view)?;
    let mut ledger = Ledger::default();
    ledger.applied = applied;
    ledger.clock = clock.unwrap_or_default();
    each_lease(view, |record| {
        let lease = Lease {
            ttl: record.ttl,
            deadline: clock.and_then(|_| stored.remove(&record.id)),
            changed: applied,
        };
        ledger.insert(record.id, lease);
        Ok::<_, ReadError>(())
    })?;
    // The other records are out of date. The next batch deletes them, before its clock makes them count.
    ledger.unsaved = stored.into_keys().collect();
    Ok(ledger)
}

pub fn save(ledger: &mut Ledger, batch: &mut Overlay<'_>) {
    if ledger.is_empty() && ledger.unsaved.is_empty() {
        return;
    }
    for id in std::mem::take(&mut ledger.unsaved) {
        let key = [DEADLINE, &id.0.to_be_bytes()].concat();
        match ledger.get(id).and_then(|lease| lease.deadline) {
            Some(deadline) => batch.put(Space::RaftState, key, nanos(deadline).to_be_bytes().to_vec()),
            None => batch.delete(Space::RaftState, key),
        }
    }
    let record = ClockRecord {
        applied: ledger.applied,
        now_nanos: nanos(ledger.clock.now),
        term: ledger.clock.term,
        elapsed_nanos: nanos(ledger.clock.elapsed),
    };
    batch.put(Space::RaftState, CLOCK, record.encode_to_vec());
}

/// The stored clock, if it holds at the index `applied`.
fn read_clock(view: &dyn Read, applied: u64) -> Result<Option<LeaseClock>, ReadError> {
    let Some(bytes) = view.get(Space::RaftState, CLOCK)? else {
        return Ok(None);
    };
    let record = ClockRecord::decode(bytes).map_err(|error| ReadError::corrupt(Space::RaftState, error))?;
    Ok((record.applied == applied).then_some(LeaseClock {
        now: Duration::from_nanos(record.now_nanos),
        term: record.term,
        elapsed: Duration::from_nanos(record.elapsed_nanos),
    }))
}

fn read_deadlines(view: &dyn Read) -> Result<BTreeMap<LeaseId, Duration>, ReadError> {
    let mut deadlines = BTreeMap::new();
    let mut cursor = view.scan(Space::RaftState);
    cursor.seek(DEADLINE)?;
    while let Some((key, value)) = cursor.entry()
        && let Some(id) = key.strip_prefix(DEADLINE)
    {
        let (Ok(id), Ok(deadline)) = (id.try_into(), value.try_into()) else {
            return Err(ReadError::corrupt(
                Space::RaftState,
                "invalid deadline of a lease",
            ));
        };
        let deadline = Duration::from_nanos(u64::from_be_bytes(deadline));
        deadlines.insert(LeaseId(i64::from_be_bytes(id)), deadline);
        cursor.advance()?;
    }
    Ok(deadlines)
}
