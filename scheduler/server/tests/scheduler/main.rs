//! Whole schedulers, on a real API server and on one in memory.

mod cluster;
mod staleness;
