//! The harness of the system tests.
//!
//! Tests run an operator's commands on a [`Machine`]. A [`Lan`] makes machines of namespaces, with or without
//! systemd, and [`debian`] boots them in containers or under QEMU. A [`world::World`] is a local cluster.
//!
//! Needs root. A function that returns no `Result` panics if something fails, which ends the test.

mod backend;
pub mod clients;
mod clock;
mod daemons;
pub mod debian;
mod disk;
pub mod fleets;
pub mod host;
pub mod images;
pub mod isolation;
mod lan;
mod machine;
pub mod nonblocking;
pub mod operations;
pub mod pages;
pub mod paths;
pub mod s3;
mod store_member;
pub mod switch;
pub mod wait;
pub mod world;

pub use clock::Clock;
pub use daemons::Daemons;
pub use disk::Disk;
pub use host::run;
pub use lan::Lan;
pub use machine::{Job, Machine};
pub use store_member::StoreMember;
pub use wait::wait;
