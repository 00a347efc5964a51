//! Keeps the stored objects within the server's memory and the store's quota.
//!
//! - An account may have only a multiple of what is still free.
//!   So the largest one is refused first, and it leaves room for the others.
//! - The resource that fills an account is refused first. Workloads and minor resources are then judged as if
//!   it were another account.
//! - Events have their own capacity. So they never keep other objects out.
//! - Replaced versions stay in the store and in watches for a while, so recent writes have a limit too.
//! - All servers hold all objects, whichever has admitted them. So a server with less memory than most admits
//!   what those do, and fails its readiness check once that no longer fits.
//! - Deletions never come here. `verbs::charge` chooses the writes that do, and `metering`
//!   supplies the figures.

#[cfg(test)]
mod tests;

use crate::config::Budgets;
use crate::ledger::{Accounts, Cost, Ledger};
use crate::store::{MIN_ROOM, Space, StoreError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use support::metrics::{Exposition, Labels};

/// An account may have this many times the free capacity. Alone, it gets seven eighths.
const TIMES_FREE: u64 = 7;
/// A resource is minor while it takes at most this fraction of its account.
const MINOR: u64 = 32;
/// An account is written too fast, rather than full, if this fraction of it is recent growth.
const SURGE: u64 = 8;
/// The updates of a full account may add this fraction of the capacity, for example to scale a
/// Deployment down.
const OVERDRAFT: u64 = 256;
/// Until all stored objects are counted, an account may add this fraction.
const ADVANCE: u64 = 32;
/// Written bytes count for about this many ticks.
const WRITTEN_TICKS: u64 = 64;
/// Versions of this size are too large for a watch's queue to limit their memory by its length.
const LARGE_BYTES: u64 = 32 << 10;
/// Objects leave half of the quota to old versions and Events, but no more than this.
const SPARE_BYTES: u64 = 512 << 20;
/// Stands for a store without a known quota.
const UNLIMITED: u64 = 1 << 56;
/// How many of the largest accounts the metrics name.
const NAMED: usize = 5;

pub(crate) struct Budget {
    settings: Budgets,
    /// The memory that at least half of the live servers have, but no less than this server's own.
    shared_memory: AtomicU64,
    ledgers: [Arc<Ledger>; 2],
    recent: Mutex<Recent>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pool {
    Objects,
    Events,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Write<'a> {
    pub pool: Pool,
    pub account: &'a str,
    /// The key prefix of the resource.
    pub resource: &'a str,
    /// Whether pods can't be run or reached without objects of this resource.
    pub runs_pods: bool,
    /// `None` for a creation.
    pub old: Option<Cost>,
    pub new: Cost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "has used up its share of the API server's memory; delete objects, or give the servers more memory or a higher --memory-budget"
    )]
    Memory,
    #[error(
        "has used up its share of the store; delete objects, or give the store more disk space or a higher --store-quota"
    )]
    Store,
    /// The account is too small to be the reason.
    #[error("can't grow, because {}", StoreError::Full)]
    StoreFull,
    #[error("is written too fast for the server's memory and disk; write less often, or delete objects")]
    Rate,
}

/// The resource that takes most of an account.
pub(crate) struct Filler {
    /// Its key prefix.
    pub resource: Arc<str>,
    pub percent: u64,
}

#[derive(Default)]
struct Recent {
    is_counted: [bool; 2],
    space: Option<Space>,
    /// The bytes that were admitted since `space` was read.
    written: u64,
    by_account: [BTreeMap<String, Activity>; 2],
    refusals: u64,
}

#[derive(Default, Clone, Copy, PartialEq)]
struct Activity {
    /// Growth that the ledger may not show yet.
    growth: Cost,
    /// Growth that was admitted although the account was full, or not counted yet.
    overdraft: Cost,
    written: u64,
    written_large: u64,
}

impl Refusal {
    /// Returns the part of a cost that has run out.
    fn part(self, cost: Cost) -> u64 {
        match self {
            Self::Memory => cost.memory,
            Self::Store | Self::StoreFull | Self::Rate => cost.stored,
        }
    }
}

impl Budget {
    pub(crate) fn new(settings: Budgets) -> Self {
        Self {
            settings,
            shared_memory: AtomicU64::new(settings.memory_bytes),
            ledgers: Default::default(),
            recent: Mutex::default(),
        }
    }

    pub(crate) fn settings(&self) -> Budgets {
        self.settings
    }

    pub(crate) fn ledger(&self, pool: Pool) -> &Arc<Ledger> {
        &self.ledgers[pool as usize]
    }

    /// Records the memory budgets of all live servers.
    pub(crate) fn set_replicas(&self, mut memories: Vec<u64>) {
        memories.sort_unstable();
        let median = memories.get(memories.len() / 2).copied().unwrap_or(0);
        let shared = median.max(self.settings.memory_bytes);
        self.shared_memory.store(shared, Ordering::Relaxed);
    }

    /// Whether the objects leave this server too little memory for requests, while most servers have more.
    /// Servers of about the same size never say so, because clients would have nowhere to go.
    pub(crate) fn is_outgrown(&self) -> bool {
        let affordable = self.settings.memory_bytes / 5 * 4;
        self.capacity(Pool::Objects, None).memory > affordable
            && self.ledger(Pool::Objects).read(Accounts::total).memory > affordable
    }

    /// Records that the ledger of `pool` covers all that is stored.
    pub(crate) fn set_counted(&self, pool: Pool) {
        self.recent.lock().is_counted[pool as usize] = true;
    }

    /// Returns the bytes of the current objects in the store, once they are counted.
    pub(crate) fn live_bytes(&self) -> Option<u64> {
        let stored = |ledger: &Arc<Ledger>| ledger.read(Accounts::total).stored;
        let is_counted = self.recent.lock().is_counted == [true; 2];
        is_counted.then(|| self.ledgers.iter().map(stored).sum())
    }

    /// Charges a write to its account.
    pub(crate) fn admit(&self, write: Write<'_>) -> Result<(), Refusal> {
        let mut recent = self.recent.lock();
        let activity = self.decide(&recent, write);
        let activity = activity.map_err(|refusal| {
            recent.refusals += 1;
            // Another program may have filled the disks. Deleting the account's objects can't help then.
            let is_blameless = refusal == Refusal::Store
                && recent.space.is_some_and(|space| space.free() < MIN_ROOM)
                && self.ledger(write.pool).read(|all| all.cost(write.account)).stored < MIN_ROOM;
            if is_blameless { Refusal::StoreFull } else { refusal }
        })?;
        recent.written += write.new.stored;
        recent.by_account[write.pool as usize].insert(write.account.to_owned(), activity);
        Ok(())
    }

    /// Returns the account's activity with the write.
    fn decide(&self, recent: &Recent, write: Write<'_>) -> Result<Activity, Refusal> {
        let known = recent.by_account[write.pool as usize].get(write.account);
        let mut activity = known.copied().unwrap_or_default();
        let growth = write.new - write.old.unwrap_or_default();
        if growth != Cost::default() {
            let capacity = self.capacity(write.pool, recent.space);
            let ledger = self.ledger(write.pool);
            let fits = |more, apart| ledger.read(|all| fits(all, write.account, more, apart, capacity));
            let is_counted = recent.is_counted[write.pool as usize];
            let pending = activity.growth + growth;
            let overdraft = activity.overdraft + growth;
            let may_overdraw = |fraction| {
                overdraft.memory <= capacity.memory / fraction
                    && overdraft.stored <= capacity.stored / fraction
            };
            match fits(pending, Cost::default()) {
                Ok(()) if is_counted => activity.overdraft = Cost::default(),
                Ok(()) if may_overdraw(ADVANCE) => activity.overdraft = overdraft,
                Ok(()) => return Err(Refusal::Rate),
                // The account is still full, so its overdraft stays.
                Err(_) if is_counted && fits(pending, self.set_apart(write)).is_ok() => {}
                Err(_) if write.old.is_some() && may_overdraw(OVERDRAFT) => activity.overdraft = overdraft,
                Err(refusal) => {
                    let own = ledger.read(|all| all.cost(write.account));
                    let surges = refusal.part(activity.growth) > refusal.part(own) / SURGE;
                    let may_fit_soon = surges && fits(growth, Cost::default()).is_ok();
                    return Err(if may_fit_soon { Refusal::Rate } else { refusal });
                }
            }
            activity.growth = pending;
        }
        activity.written += write.new.stored;
        let free = recent.space.map_or(UNLIMITED, Space::free);
        if write.new.stored > free {
            return Err(Refusal::Store);
        }
        if activity.written > free.saturating_sub(recent.written) {
            return Err(Refusal::Rate);
        }
        if write.new.stored >= LARGE_BYTES {
            if activity.written_large > self.settings.memory_bytes / 8 {
                return Err(Refusal::Rate);
            }
            activity.written_large += write.new.stored;
        }
        Ok(activity)
    }

    /// Returns how much of a full account doesn't count against a write.
    fn set_apart(&self, write: Write<'_>) -> Cost {
        let resources = self.ledger(write.pool).resources_of(write.account);
        let own = resources.get(write.resource).copied().unwrap_or_default()
            + (write.new - write.old.unwrap_or_default());
        let [memory, stored] = [Refusal::Memory, Refusal::Store].map(|limit| {
            let parts = || resources.values().map(|cost| limit.part(*cost));
            let largest = parts().max().unwrap_or(0);
            let is_spared = write.runs_pods || limit.part(own) <= parts().sum::<u64>() / MINOR;
            if is_spared && limit.part(own) < largest {
                largest
            } else {
                0
            }
        });
        Cost { memory, stored }
    }

    /// Returns the resource that takes most of what an account's objects have run out of.
    pub(crate) fn filler(&self, account: &str, refusal: Refusal) -> Option<Filler> {
        let resources = self.ledger(Pool::Objects).resources_of(account);
        let total = resources.values().map(|cost| refusal.part(*cost)).sum();
        let (resource, cost) = resources
            .into_iter()
            .max_by_key(|(_, cost)| refusal.part(*cost))?;
        let percent = (100 * refusal.part(cost)).checked_div(total)?;
        Some(Filler { resource, percent })
    }

    /// The rest of the memory is for requests, connections and the store.
    /// The rest of the quota is for old versions.
    fn capacity(&self, pool: Pool, space: Option<Space>) -> Cost {
        let memory = self.shared_memory.load(Ordering::Relaxed).min(UNLIMITED);
        let quota = space.map_or(UNLIMITED, |space| space.quota.min(UNLIMITED));
        let (memory, stored) = match pool {
            Pool::Objects => (memory / 5 * 3, quota - (quota / 2).min(SPARE_BYTES)),
            Pool::Events => {
                let objects = self.ledger(Pool::Objects).read(Accounts::total).stored;
                (memory / 8, quota.saturating_sub(objects) / 4)
            }
        };
        Cost { memory, stored }
    }

    /// Lets a second pass. `space` is `None` if the store has no known quota.
    pub(crate) fn tick(&self, space: Option<Space>) {
        let mut recent = self.recent.lock();
        (recent.space, recent.written) = (space, 0);
        for (accounts, ledger) in recent.by_account.iter_mut().zip(&self.ledgers) {
            accounts.retain(|account, activity| {
                activity.growth.memory /= 2;
                activity.growth.stored /= 2;
                activity.written -= activity.written.div_ceil(WRITTEN_TICKS);
                activity.written_large -= activity.written_large.div_ceil(WRITTEN_TICKS);
                let has_objects = || ledger.read(|all| all.cost(account)) != Cost::default();
                activity.written > 0 || (activity.overdraft != Cost::default() && has_objects())
            });
        }
    }

    pub(crate) fn write_metrics(&self, all: &mut Exposition) {
        let (space, refusals) = {
            let recent = self.recent.lock();
            (recent.space, recent.refusals)
        };
        let mut gauge = |name: &str, labels: &Labels, cost: Cost| {
            let name = format!("trireme_apiserver_budget_{name}_bytes");
            all.gauge(&name, &labels.with("of", "memory"), cost.memory);
            if space.is_some() {
                all.gauge(&name, &labels.with("of", "store"), cost.stored);
            }
        };
        for (pool, name) in [(Pool::Objects, "objects"), (Pool::Events, "events")] {
            let labels = Labels::new(&[("pool", name)]);
            gauge("capacity", &labels, self.capacity(pool, space));
            self.ledger(pool).read(|accounts| {
                gauge("used", &labels, accounts.total());
                let mut largest: Vec<_> = accounts.iter().collect();
                largest.sort_by_key(|(_, cost)| std::cmp::Reverse(cost.memory));
                for (account, cost) in largest.into_iter().take(NAMED) {
                    gauge("account", &labels.with("account", account), cost);
                }
            });
        }
        all.counter(
            "trireme_apiserver_budget_refusals_total",
            &Labels::default(),
            refusals,
        );
    }
}

/// Checks that `account` may grow by `more`, if the part `apart` of it counts as another account.
fn fits(all: &Accounts, account: &str, more: Cost, apart: Cost, capacity: Cost) -> Result<(), Refusal> {
    let own = all.cost(account) + more - apart;
    let total = all.total() + more;
    let fits = |part: fn(Cost) -> u64| {
        let fits_beside = |total| part(own) <= TIMES_FREE * part(capacity).saturating_sub(total);
        // An account may be beyond its share, for example after the budget was lowered.
        // That doesn't stop the others.
        let excess = || {
            let others = all.iter().filter(|(name, _)| *name != account);
            let largest = others.map(|(_, cost)| part(cost)).fold(part(apart), u64::max);
            largest.saturating_sub(part(capacity) / (TIMES_FREE + 1) * TIMES_FREE)
        };
        fits_beside(part(total)) || fits_beside(part(total).saturating_sub(excess()))
    };
    if !fits(|cost| cost.memory) {
        Err(Refusal::Memory)
    } else if !fits(|cost| cost.stored) {
        Err(Refusal::Store)
    } else {
        Ok(())
    }
}
