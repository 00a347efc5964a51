//! Proves the verdicts of `trireme chaos`: what is broken on purpose must fail for the right reason, and its
//! repaired twin must pass. `cargo xtask verdicts` runs these tests. They need root.

#![allow(clippy::unwrap_used, reason = "a test")]

mod applications;
mod case;
mod clusters;
mod operators;
mod patroni;
mod published;

use test_harness::{fleets, images, world};
