//! Tests that controllers reach the same state as in an undisturbed run, without duplicates, although they
//! have outdated views, crash between two writes and lose responses. The idea is Sieve's (OSDI 2022), with
//! its three perturbations: stale views, missed intermediate states, and crashes in the middle of a plan.
//!
//! One seed determines everything. As with the real runner, a controller's views never go back between two
//! crashes, and show everything that it has certainly written. After a crash, views may be older than earlier
//! writes, which is worse than what the runner allows.
//!
//! These tests cover the plans and the executor alone.
//! `tests/manager/staleness` tests whole controllers with runner, caches and elections in the same way.

mod cluster;
mod scenarios;
