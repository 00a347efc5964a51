//! Whole control planes as real `trireme` processes, machine by machine, in every topology.
//!
//! Users, watchers, observer and invariants are those of the simulated clusters. This module adds what only
//! real processes can show: whether acknowledged writes are in the store's history, how long no scheduler or
//! controller works after each fault, and what stock `kubectl` reports in the meantime.
//!
//! Nodes are agents inside this program with a simulated container runtime. Faults only hit the machines of
//! the control plane.

mod acting;
mod beats;
mod checks;
mod figures;
mod founding;
mod keys;
mod kubectl;
mod machines;
mod nodes;
mod prepare;
mod world;
mod writers;

pub use world::{Plan, run};

/// The namespace of the probe workloads (see `beats`). The observer ignores it.
const NAMESPACE: &str = "beats";
/// The address of `trireme balancer`, through which `kubectl` reaches several API servers.
const BALANCER: &str = "127.0.0.1:6443";

/// What users record during a run, and the checks read afterwards.
type Shared<T> = std::sync::Arc<parking_lot::Mutex<T>>;
