//! The Debian package on stock Debian machines. Each scenario starts with new disks.
//!
//! `cargo xtask vm` builds the image and the package, and names them in the environment.

mod declared;
mod faults;
mod inventory;
mod kubeadm;
mod maintenance;
mod report;
mod scenarios;
mod setup;
mod workload;
