//! The CSI drivers on this node. Each is a separate program, usually in a pod, that serves a unix socket.

mod driver;

pub(crate) use driver::Driver;

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The registered CSI drivers.
#[derive(Default)]
pub(crate) struct CsiDrivers {
    by_name: Mutex<BTreeMap<String, Driver>>,
    locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl CsiDrivers {
    pub fn get(&self, name: &str) -> Option<Driver> {
        self.locked().get(name).cloned()
    }

    pub fn list(&self) -> Vec<Driver> {
        self.locked().values().cloned().collect()
    }

    pub fn insert(&self, driver: Driver) {
        self.locked().insert(driver.name().to_owned(), driver);
    }

    pub fn remove(&self, name: &str) {
        self.locked().remove(name);
    }

    /// Returns the lock to hold while a volume is mounted or unmounted, because all pods of the node share the staged
    /// volume.
    pub fn lock_for(&self, volume: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(volume.to_owned()).or_default())
    }

    fn locked(&self) -> parking_lot::MutexGuard<'_, BTreeMap<String, Driver>> {
        self.by_name.lock()
    }
}
