//! The state and the Raft log on the simulated disk, through the crate's public interface.

mod bounded_read;
mod counts;
mod decoders;
mod model;
mod pieces;
mod raft_log;
mod scripts;
mod simulated_disk;
mod snapshots;
