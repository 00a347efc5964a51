//! RocksDB as an engine, and members that run on it.
// Members on loopback run in real time.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod cluster;
mod conformance;
mod failpoints;
mod foreign_files;
mod kills;
mod long_requests;
mod lost_log;
mod past;
mod room;
