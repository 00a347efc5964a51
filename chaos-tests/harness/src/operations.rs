//! Administrative tasks on a cluster under load, with the commands of the manual, on machines
//! made of namespaces.
//!
//! The load is stock `kubectl` behind `trireme balancer`, so each counted error is one that a user would have
//! seen. At the end, every acknowledged write must exist.

mod released;
mod releases;
mod report;
mod tasks;

pub use released::grow_released;
pub use releases::upgrade_from;
pub use report::Report;
pub use tasks::day_two;
