//! Disks that fail: at every single call of an engine, under a killed process, with damaged files.
//!
//! After each failure, the store is reopened and checked: it must contain everything that was acknowledged, and its
//! contents must be a prefix of what was written.

// The children here are processes in real time.
#![allow(clippy::disallowed_methods)]

#[path = "failpoints/conversion.rs"]
mod conversion;
#[path = "failpoints/damage.rs"]
mod damage;
#[path = "failpoints/faulty.rs"]
mod faulty;
#[path = "failpoints/kill.rs"]
mod kill;
#[path = "failpoints/sweep.rs"]
mod sweep;
#[path = "failpoints/workload.rs"]
mod workload;
