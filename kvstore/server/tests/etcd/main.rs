//! Tests members through etcd's client API, on loopback and in a simulation.
// Members on loopback run in real time.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod auth;
mod contests;
mod corruption;
mod differential;
mod endpoints;
mod etcdctl;
mod expiry;
mod failovers;
mod gateway;
mod gateway_differential;
mod large_requests;
mod linearizability;
mod membership;
mod range_stream;
mod regressions;
mod simulation;
mod transport;
mod upkeep;
mod watching;

use kvstore_tests::{harness, http_client, trio};

// The C library's allocator is slower.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
