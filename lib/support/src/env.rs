//! Everything outside the process that a component may access, as a single value.

use crate::shortcut::Shortcuts;
use crate::{Descriptors, InjectedBug, MachineFaults, Network, Random, SystemClock, TokioNetwork, WallClock};
use std::sync::Arc;

/// Everything that a component gets from outside: network, randomness, wall clock.
/// Cheap to clone, and passed to every constructor.
#[derive(Clone)]
pub struct Env {
    pub net: Arc<dyn Network>,
    /// All listeners accept their connections through this budget.
    pub descriptors: Descriptors,
    pub random: Random,
    pub clock: Arc<dyn WallClock>,
    /// Components that share these send their requests to each other through memory.
    pub shortcuts: Option<Arc<Shortcuts>>,
    /// The components of one process share these, if they are to hand their work over together.
    pub machine_faults: Option<Arc<MachineFaults>>,
    /// A deliberate bug that a simulation test is expected to detect.
    /// Otherwise, this is [`InjectedBug::NONE`].
    pub injected_bug: InjectedBug,
}

impl Env {
    /// Returns the real environment: OS sockets, an OS-seeded random generator and the system clock.
    pub fn production() -> Self {
        Self {
            net: Arc::new(TokioNetwork),
            descriptors: Descriptors::for_process(),
            random: Random::from_os(),
            clock: Arc::new(SystemClock),
            shortcuts: None,
            machine_faults: None,
            injected_bug: InjectedBug::NONE,
        }
    }
}

impl std::fmt::Debug for Env {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Env")
    }
}
