//! What the stored objects cost, by account. An account is a namespace, or the key prefix of a
//! cluster-scoped resource.
//!
//! The figures come from what this server reads from the store.
//! So they include the writes of other servers, and are the same after a restart. `budget` decides by them.

mod cost;

pub(crate) use cost::{Cost, Extent};

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Ledger(Mutex<Accounts>);

#[derive(Default)]
pub(crate) struct Accounts {
    by_name: BTreeMap<String, Cost>,
    total: Cost,
}

/// The part of a ledger that one resource has caused. Dropping it takes that part back.
#[derive(Default)]
pub(crate) struct Tally {
    ledger: Arc<Ledger>,
    own: Accounts,
}

/// Returns the account of the object whose key below its resource's `prefix` is `key`.
pub(crate) fn account_of<'a>(prefix: &'a str, key: &'a str) -> &'a str {
    key.split_once('/').map_or(prefix, |(namespace, _)| namespace)
}

impl Ledger {
    pub(crate) fn read<T>(&self, look: impl FnOnce(&Accounts) -> T) -> T {
        look(&self.0.lock())
    }
}

impl Accounts {
    pub(crate) fn total(&self) -> Cost {
        self.total
    }

    pub(crate) fn of(&self, account: &str) -> Cost {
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
    /// Adds `own` to the ledger.
    pub(crate) fn new(ledger: &Arc<Ledger>, own: Accounts) -> Self {
        let mut all = ledger.0.lock();
        for (account, cost) in own.iter() {
            all.change(account, Cost::default(), cost);
        }
        Self {
            ledger: Arc::clone(ledger),
            own,
        }
    }

    pub(crate) fn change(&mut self, account: &str, old: Cost, new: Cost) {
        if old != new {
            self.own.change(account, old, new);
            self.ledger.0.lock().change(account, old, new);
        }
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        let mut all = self.ledger.0.lock();
        for (account, cost) in self.own.iter() {
            all.change(account, cost, Cost::default());
        }
    }
}
