//! Counts the Events. They have no cache unless a client watches them, so this keeps just the cost of each.

use super::TICK_INTERVAL;
use crate::budget::{Budget, Pool};
use crate::ledger::{Accounts, Cost, Extent, Tally, account_of};
use crate::state::State;
use crate::store::layout::EVENTS;
use crate::store::layout::prefix_end;
use crate::store::{Pager, StoreClient, StoreError, StoreEvent, StoreWatch, WatchMessage};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

const PAGE: i64 = 2000;

#[derive(Default)]
struct Meter {
    /// The cost of each Event by the hash of its key, which is a tenth as long.
    costs: BTreeMap<u64, Cost>,
    /// Keeps clients from choosing names with equal hashes.
    salt: u64,
    tally: Tally,
    /// The revision up to which the Events are counted, or 0 if they must be listed.
    revision: i64,
}

/// Runs until dropped.
pub(super) async fn count(state: &State, budget: &Budget) {
    let store = &state.store;
    let mut meter = Meter {
        salt: state.env.random.below(0..u64::MAX),
        ..Meter::default()
    };
    let mut rewinds = store.rewinds();
    let mut cluster = None;
    loop {
        let following = async {
            if meter.revision == 0 || store.cluster() != cluster {
                meter.list(store, budget).await?;
                cluster = store.cluster();
            }
            meter.follow(store).await
        };
        let Err(error) = tokio::select! {
            biased;
            _ = rewinds.changed() => Err(StoreError::Compacted),
            ended = following => ended,
        };
        tracing::debug!(%error, "failed to count the Events");
        if matches!(error, StoreError::Compacted) {
            meter.revision = 0;
        }
        tokio::time::sleep(TICK_INTERVAL).await;
    }
}

impl Meter {
    async fn list(&mut self, store: &StoreClient, budget: &Budget) -> Result<(), StoreError> {
        (self.costs, self.revision) = (BTreeMap::new(), 0);
        let mut start = EVENTS.as_bytes().to_vec();
        let end = prefix_end(EVENTS);
        let mut pager = Pager::default();
        let mut pinned = 0;
        let mut accounts = Accounts::default();
        loop {
            let page = pager.read(store, &start, &end, PAGE, pinned).await?;
            if pinned == 0 {
                pinned = page.revision;
            }
            let Some(last) = page.items.last() else { break };
            start = [&last.key[..], b"\0"].concat();
            for stored in &page.items {
                let (old, new) = self.replace(&stored.key, Some(&stored.value));
                accounts.change(account(&stored.key), old, new);
            }
        }
        (self.tally, self.revision) = (Tally::new(budget.ledger(Pool::Events), EVENTS, accounts), pinned);
        budget.set_counted(Pool::Events);
        Ok(())
    }

    async fn follow(&mut self, store: &StoreClient) -> Result<!, StoreError> {
        let end = prefix_end(EVENTS);
        let mut watch = StoreWatch::open(store, EVENTS.as_bytes(), &end, self.revision + 1).await?;
        loop {
            let (events, revision) = match watch.next(store).await? {
                WatchMessage::Created => continue,
                WatchMessage::Progress { revision } => (Vec::new(), revision),
                WatchMessage::Events { events, revision } => (events, revision),
            };
            for event in &events {
                let (key, value) = match event {
                    StoreEvent::Put { stored } => (&stored.key, Some(&stored.value[..])),
                    StoreEvent::Delete { key, .. } => (key, None),
                };
                let (old, new) = self.replace(key, value);
                self.tally.change(account(key), old, new);
            }
            self.revision = self.revision.max(revision);
        }
    }

    /// Returns the key's former and its new cost.
    fn replace(&mut self, key: &[u8], value: Option<&[u8]>) -> (Cost, Cost) {
        let mut hasher = DefaultHasher::new();
        (self.salt, key).hash(&mut hasher);
        let new = value.map(cost);
        let old = match new {
            Some(cost) => self.costs.insert(hasher.finish(), cost),
            None => self.costs.remove(&hasher.finish()),
        };
        (old.unwrap_or_default(), new.unwrap_or_default())
    }
}

fn account(key: &[u8]) -> &str {
    let key = str::from_utf8(key).ok().and_then(|key| key.strip_prefix(EVENTS));
    account_of(EVENTS, key.unwrap_or_default())
}

/// Takes each comma for a value, so that nothing is parsed.
fn cost(json: &[u8]) -> Cost {
    let values = json.iter().filter(|byte| **byte == b',').count() as u64;
    let extent = Extent {
        bytes: json.len() as u64,
        objects: 0,
        values,
    };
    extent.cost_of_event()
}
