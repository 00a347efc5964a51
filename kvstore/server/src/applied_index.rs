//! The applied index, and the tasks that wait for it to advance.
//!
//! A waiter is woken once, when its own index is reached. A thousand waiters therefore cost a thousand
//! wake-ups, where a broadcast would wake all of them for every batch.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

/// Waiters by the index that they wait for, then by arrival.
type Waiters = BTreeMap<(u64, u64), oneshot::Sender<()>>;

/// The index of the last applied entry.
pub struct AppliedIndex {
    index: AtomicU64,
    waiters: Mutex<(u64, Waiters)>,
}

impl AppliedIndex {
    pub fn new(index: u64) -> Self {
        Self {
            index: AtomicU64::new(index),
            waiters: Mutex::default(),
        }
    }

    pub fn get(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    /// Reports that everything up to `index` is applied. The index can go back when the state is replaced.
    pub fn advance(&self, index: u64) {
        let mut waiters = self.waiters.lock();
        // Update the index under the lock, so that a task can't see the old index and register
        // after the wake-up.
        self.index.store(index, Ordering::Release);
        let later = waiters.1.split_off(&(index + 1, 0));
        let reached = std::mem::replace(&mut waiters.1, later);
        drop(waiters);
        for waiter in reached.into_values() {
            // The waiter may be gone.
            let _ = waiter.send(());
        }
    }

    /// Returns when `index` is applied.
    pub async fn wait(&self, index: u64) {
        if self.get() >= index {
            return;
        }
        let woken = {
            let mut waiters = self.waiters.lock();
            if self.get() >= index {
                return;
            }
            let (waiter, woken) = oneshot::channel();
            let number = waiters.0;
            waiters.0 += 1;
            waiters.1.insert((index, number), waiter);
            woken
        };
        // This can't fail: `self` owns the sender, and only drops it after sending.
        let _ = woken.await;
    }
}
