//! The storage engines and the Raft log, through the crate's public interface.

mod bounded_read;
mod conformance;
mod counts;
mod decoders;
mod failpoints;
mod foreign_files;
mod lost_log;
mod model;
mod past;
mod raft_log;
mod scripts;
mod snapshots;
