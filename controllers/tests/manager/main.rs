//! Whole controller managers, on a real API server and on one in memory.

mod apiserver;
mod staleness;
