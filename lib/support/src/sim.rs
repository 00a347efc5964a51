//! The simulated environment: turmoil TCP, a simulated wall clock, and a trace that proves determinism.
//!
//! Rules that make one seed always give the same trace:
//! - tokio must be built with `tokio_unstable`. Otherwise, `select!` and the order of wake-ups use the
//!   operating system's randomness.
//! - A process runs only one simulation, because tokio's task ids are global and determine the
//!   order of drops in a crash.
//! - Bytes on the wire must not depend on the operating system's randomness.
//!   So simulated clusters use plain TCP, except on [`TLS_PORT`].

#[cfg(not(tokio_unstable))]
compile_error!("deterministic simulation needs `--cfg tokio_unstable` (see .cargo/config.toml)");

mod clock;
mod network;
mod trace;

pub use clock::{SimClock, Skew};
pub use network::{SimNetwork, TLS_PORT};
pub use trace::{Trace, TraceSummary};

use crate::{Descriptors, Env, InjectedBug, Random};
use std::sync::Arc;

/// The environment of one simulated process. `seed` determines all its randomness.
/// Derive it from the simulation's seed, the host and its restart count.
pub fn sim_env(seed: u64, trace: &Trace) -> Env {
    Env {
        net: Arc::new(SimNetwork::new(trace.clone())),
        descriptors: Descriptors::with_limit(4096),
        random: Random::seeded(seed),
        clock: Arc::new(SimClock::default()),
        shortcuts: None,
        machine_faults: None,
        injected_bug: InjectedBug::NONE,
    }
}
