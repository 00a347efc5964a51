//! `trireme init` and `trireme join` on several machines, as an operator types them.
//!
//! A machine here is a set of namespaces (see `test-harness`).
//! Needs root, and what `cargo xtask setup` installs; without them these tests fail.

mod bucket;
mod changes;
mod clocks;
mod converging;
mod damage;
mod day_two;
mod declared;
mod external_store;
mod founding;
mod keeping;
mod keys;
mod layouts;
mod local_faults;
mod migration;
mod migration_steps;
mod network;
mod no_anonymous;
mod pages;
mod restoring;
mod revocation;
mod sequences;
mod shipping;
mod skew;
mod stacked;
mod survivors;
mod systemd;
mod topology;
#[cfg(feature = "vm")]
mod vm;
mod writer;
