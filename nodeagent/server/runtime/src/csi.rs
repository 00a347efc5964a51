//! The CSI drivers on this node. Each is a separate program, usually in a pod, that serves a unix socket.

mod driver;

pub use driver::Driver;

use futures::future::BoxFuture;
use nodeagent_server_host::locks::NamedLocks;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// How long a volume waits for the first scan of the plugins' sockets.
const FIRST_SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// The registered CSI drivers.
#[derive(Default)]
pub struct CsiDrivers {
    by_name: Mutex<BTreeMap<String, Driver>>,
    /// Held while a volume is mounted or unmounted, because all pods of the node share the staged volume.
    pub locks: NamedLocks,
    /// The volumes that the last pod has given up since all records were last readable.
    pub released: Mutex<BTreeSet<String>>,
    /// The volumes that this run of the agent has staged, and not begun to unstage.
    pub staged: Mutex<BTreeSet<String>>,
    /// Notified when a volume without pods may still be staged.
    pub unstage_due: Notify,
    pub(crate) registered: Notify,
    /// Cancelled once the drivers that ran before this agent have had the time to register.
    pub(crate) scanned: CancellationToken,
    has_new_limit: AtomicBool,
}

impl CsiDrivers {
    pub fn get(&self, name: &str) -> Option<Driver> {
        self.by_name.lock().get(name).cloned()
    }

    /// Like `get`, but an agent that has just started doesn't take a driver for absent before it has looked.
    pub fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<Driver>> {
        Box::pin(async move {
            if let Some(driver) = self.get(name) {
                return Some(driver);
            }
            tokio::time::timeout(FIRST_SCAN_TIMEOUT, self.scanned.cancelled())
                .await
                .ok()?;
            self.get(name)
        })
    }

    pub fn list(&self) -> Vec<Driver> {
        self.by_name.lock().values().cloned().collect()
    }

    pub(crate) fn insert(&self, driver: Driver) {
        let prefix = format!("kubernetes.io/csi/{}^", driver.name());
        self.by_name.lock().insert(driver.name().to_owned(), driver);
        // A driver's FUSE mounts end with its process. Staging is idempotent, so the next pod repeats it.
        self.staged.lock().retain(|volume| !volume.starts_with(&prefix));
        self.registered.notify_one();
        self.unstage_due.notify_one();
    }

    /// Asks a driver for its limit of volumes. The plugin watcher writes it to the CSINode.
    pub fn update_limit<'a>(&'a self, name: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(driver) = self.get(name) else { return };
            match driver.limit().await {
                Ok(limit) if limit == driver.listed.allocatable => {}
                Ok(limit) => {
                    if let Some(driver) = self.by_name.lock().get_mut(name) {
                        driver.listed.allocatable = limit;
                    }
                    self.has_new_limit.store(true, Ordering::Relaxed);
                }
                Err(error) => {
                    tracing::warn!(driver = name, %error, "failed to get the volume limit of a CSI driver")
                }
            }
        })
    }

    /// Whether a driver's limit of volumes has changed since the last call.
    pub(crate) fn take_new_limit(&self) -> bool {
        self.has_new_limit.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn remove(&self, name: &str) {
        self.by_name.lock().remove(name);
    }
}
