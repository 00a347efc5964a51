//! Machines for tests. Each is a set of namespaces (network, mounts, host name) with its own copy
//! of the program and its own directories such as `/etc/trireme`. Tests run the same commands on
//! them as operators do.
//!
//! Needs root and the packages that `cargo xtask setup` installs. All functions panic if something fails,
//! which ends the test.

mod booted;
mod daemons;
mod disk;
mod host;
pub mod isolation;
mod lan;
mod machine;
pub mod nonblocking;
pub mod operations;
mod processes;
pub mod s3;
mod store_member;

pub use booted::Booted;
pub use daemons::Daemons;
pub use disk::Disk;
pub use host::run;
pub use lan::Lan;
pub use machine::{Machine, poll_interval, wait};
pub use store_member::StoreMember;
