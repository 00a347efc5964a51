//! The harness of the system tests.
//!
//! Tests run an operator's commands on a [`Machine`]. A [`Lan`] makes machines of namespaces, with or without
//! systemd, and [`debian`] boots them in containers or under QEMU. A [`world::World`] is a local cluster.
//!
//! Needs root. A function that returns no `Result` panics if something fails, which ends the test.

mod backend;
pub mod clients;
pub mod debian;
mod disk;
pub mod fleets;
pub mod host;
pub mod images;
mod lan;
mod machine;
pub mod operations;
pub mod pages;
pub mod paths;
mod processes;
pub mod s3;
pub mod switch;
pub mod wait;
pub mod world;

pub use disk::Disk;
pub use host::run;
pub use lan::Lan;
pub use machine::{Job, Machine};
pub use wait::wait;
