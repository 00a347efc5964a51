//! Machines for tests. Each is a set of namespaces (network, mounts, host name) with its own copy
//! of the program and its own directories such as `/etc/trireme`. Tests run the same commands on
//! them as operators do.
//!
//! Needs root and the packages that `cargo xtask setup` installs. All functions panic if something fails,
//! which ends the test.

mod booted;
mod disk;
pub mod fleets;
mod host;
pub mod images;
mod lan;
mod machine;
pub mod operations;
pub mod paths;
mod processes;
pub mod s3;
pub mod world;

pub use booted::Booted;
pub use disk::Disk;
pub use host::run;
pub use lan::Lan;
pub use machine::{Machine, poll_interval, wait};
