//! What the stored objects cost, by account. An account is a namespace, or the key prefix of a
//! cluster-scoped resource.
//!
//! The figures come from what this server reads from the store.
//! So they include the writes of other servers, and are the same after a restart. `budget` decides by them.

mod cost;

pub(crate) use cost::{Cost, Extent, is_workload};

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Ledger(Mutex<Books>);

#[derive(Default)]
struct Books {
    all: Accounts,
    /// The key prefix of each tally's resource, and its part of the accounts.
    tallies: BTreeMap<u64, (Arc<str>, Accounts)>,
    last_tally: u64,
}

#[derive(Default)]
pub(crate) struct Accounts {
    by_name: BTreeMap<String, Cost>,
    total: Cost,
}

/// The part of a ledger that one resource has caused. Dropping it takes that part back.
#[derive(Default)]
pub(crate) struct Tally {
    ledger: Arc<Ledger>,
    id: u64,
}

/// Returns the account of the object whose key below its resource's `prefix` is `key`.
pub(crate) fn account_of<'a>(prefix: &'a str, key: &'a str) -> &'a str {
    key.split_once('/').map_or(prefix, |(namespace, _)| namespace)
}

impl Ledger {
    pub(crate) fn read<T>(&self, look: impl FnOnce(&Accounts) -> T) -> T {
        look(&self.0.lock().all)
    }

    /// Returns what each resource costs in `account`, by its key prefix.
    pub(crate) fn resources_of(&self, account: &str) -> BTreeMap<Arc<str>, Cost> {
        let books = self.0.lock();
        let tallies = books.tallies.values();
        tallies
            .filter_map(|(prefix, own)| Some((Arc::clone(prefix), *own.by_name.get(account)?)))
            .collect()
    }
}

impl Accounts {
    pub(crate) fn total(&self) -> Cost {
        self.total
    }

    pub(crate) fn cost(&self, account: &str) -> Cost {
        self.by_name.get(account).copied().unwrap_or_default()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Cost)> {
        self.by_name.iter().map(|(name, cost)| (name.as_str(), *cost))
    }

    /// Records that an object of `account` costs `new` instead of `old`.
    pub(crate) fn change(&mut self, account: &str, old: Cost, new: Cost) {
        self.total = self.total + new - old;
        let cost = match self.by_name.get_mut(account) {
            Some(cost) => cost,
            None => self.by_name.entry(account.to_owned()).or_default(),
        };
        *cost = *cost + new - old;
        if *cost == Cost::default() {
            self.by_name.remove(account);
        }
    }
}

impl Tally {
    /// Adds `own` to the ledger, for the resource with this key prefix.
    pub(crate) fn new(ledger: &Arc<Ledger>, prefix: &str, own: Accounts) -> Self {
        let mut books = ledger.0.lock();
        for (account, cost) in own.iter() {
            books.all.change(account, Cost::default(), cost);
        }
        books.last_tally += 1;
        let id = books.last_tally;
        books.tallies.insert(id, (prefix.into(), own));
        Self {
            ledger: Arc::clone(ledger),
            id,
        }
    }

    pub(crate) fn change(&mut self, account: &str, old: Cost, new: Cost) {
        if old != new {
            let mut books = self.ledger.0.lock();
            books.all.change(account, old, new);
            books
                .tallies
                .entry(self.id)
                .or_default()
                .1
                .change(account, old, new);
        }
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        let mut books = self.ledger.0.lock();
        let (_, own) = books.tallies.remove(&self.id).unwrap_or_default();
        for (account, cost) in own.iter() {
            books.all.change(account, cost, Cost::default());
        }
    }
}
