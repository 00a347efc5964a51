//! Tests backups to and from Debian's etcd, and between Trireme members.
// These stores run in real time, outside of any simulation.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod content;
mod from_etcd;
mod ours;
mod stores;
mod to_etcd;
