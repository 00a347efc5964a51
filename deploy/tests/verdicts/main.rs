//! Proves the verdicts of `trireme chaos`: what is broken on purpose must fail for the right reason, and its
//! repaired twin must pass. `cargo xtask verdicts` runs these tests. They need root.

#![allow(clippy::unwrap_used, reason = "a test")]

mod applications;
mod case;
mod clusters;
#[path = "../e2e/chaos/fleets.rs"]
mod fleets;
#[allow(dead_code, reason = "shared with the end-to-end tests")]
#[path = "../e2e/images.rs"]
mod images;
mod operators;
mod patroni;
#[allow(dead_code, reason = "shared with the end-to-end tests")]
#[path = "../e2e/world.rs"]
mod world;
