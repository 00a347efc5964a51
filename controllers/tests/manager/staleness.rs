//! Runs whole controller managers with stale caches, crashes between two writes, lost responses and
//! partitions. Two candidates compete for one lease on an in-memory API server (see `test_api`). Each
//! controller has an invariant that holds at every write, and a final state that it must reach.
//!
//! A seed determines everything: `TRIREME_SEEDS=60..600` runs other seeds than the first 60.

mod built_in;
mod disruption;
mod endpoints;
mod expiry;
mod garbage;
mod load;
mod namespaces;
mod nodes;
mod scene;
mod schedules;
mod storage;
mod workloads;
