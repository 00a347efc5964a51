//! What one component has found out about its machine, for the elections of the others in its process.

use std::sync::atomic::{AtomicBool, Ordering};

/// The scheduler and the controllers can't notice these faults themselves, because they only talk to the API
/// server in their own process.
#[derive(Debug, Default)]
pub struct MachineFaults {
    has_lossy_link: AtomicBool,
    has_wrong_clock: AtomicBool,
}

impl MachineFaults {
    /// Whether the process's store member has found that this machine loses packets.
    pub fn has_lossy_link(&self) -> bool {
        self.has_lossy_link.load(Ordering::Relaxed)
    }

    pub fn set_lossy_link(&self, is_lossy: bool) {
        self.has_lossy_link.store(is_lossy, Ordering::Relaxed);
    }

    /// Whether the process's API server has found that this machine's clock differs from most others.
    pub fn has_wrong_clock(&self) -> bool {
        self.has_wrong_clock.load(Ordering::Relaxed)
    }

    pub fn set_wrong_clock(&self, is_wrong: bool) {
        self.has_wrong_clock.store(is_wrong, Ordering::Relaxed);
    }
}
