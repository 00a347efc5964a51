//! The load client: benchmarks against a peer, large clusters, and floods of one tenant.
//! It speaks only the public protocols. `README.md` has the methods.

pub mod bench;
mod client;
pub mod floods;
mod metrics;
mod plane;
mod process;
mod programs;
pub mod scale;
mod statistics;
mod status;

pub use client::Client;
pub use plane::{Parts, Plane};
pub use programs::{Programs, Setup, existing};
