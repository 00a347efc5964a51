//! What components run on: the injectable environment, tasks and their panic boundaries.
//!
//! Invariants:
//! - Components open sockets, read the wall clock and use randomness only through [`Env`].
//!   In production, it is [`Env::production`]; under turmoil, the simulated world provides its own.
//! - Monotonic time is `tokio::time::Instant`, which the simulation pauses and advances.
//! - This crate depends on no component, and contains nothing specific to Kubernetes.

mod backoff;
mod clock;
mod cpu_share;
mod descriptors;
mod env;
mod hand_over;
mod injected_bug;
pub mod ip;
mod machine_faults;
pub mod memory;
pub mod metrics;
mod net;
pub mod panics;
mod private_directory;
pub mod process;
mod random;
mod shared_call;
pub mod shortcut;
#[cfg(feature = "simulation")]
pub mod sim;
mod stopping;
mod tasks;
pub mod ticks;
mod write_coalescing;

pub use backoff::Backoff;
pub use clock::{SystemClock, WallClock, clock_offset};
pub use cpu_share::CpuShare;
pub use descriptors::{Accepted, Descriptors, ExtraDescriptor, ShareUsed, Slot, Traffic};
pub use env::Env;
pub use hand_over::{Fitness, HandOver, Standstill};
pub use injected_bug::{Bug, InjectedBug};
pub use machine_faults::MachineFaults;
pub use net::{BlackholeNetwork, BoxedIo, Io, Listener, Network, TokioNetwork};
pub use private_directory::private_directory;
pub use random::Random;
pub use shared_call::SharedCall;
pub use stopping::shutdown_signal;
pub use tasks::{BoxFuture, TaskSet, spawn};
pub use write_coalescing::CoalescedStream;
