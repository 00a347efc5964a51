//! Measures Trireme against etcd and Kubernetes, or against another build.
//! `docs/performance.md` has the method.
//!
//! - The client speaks only the public protocols, and sends the same requests to both sides.
//! - Every round starts new servers, and only one side runs at a time.
//! - A failed request or a missing event fails the run, so that no figure counts errors as work.

mod bench;
mod client;
mod isolation;
mod plane;
mod process;
mod servers;

pub use bench::Options;
pub use client::{Client, Connection};
pub use isolation::{ADDRESS, isolate};
pub use plane::{Parts, Plane};
pub use servers::{Programs, Servers, Setup, output};
