//! `trireme upgrade`: installs another release. Each machine is ready before the next one is restarted.
//!
//! - On a machine that was set up by `init` or `join`, it upgrades only that machine ([`machine`]).
//! - For a local cluster, it upgrades all machines (see the crate `trireme-local`).
//! - It refuses while a machine runs a release that is too old to run beside the new one (`skew`).
//! - A machine is only stopped while the cluster can tolerate its loss. Pods keep running.
//! - If the release doesn't start on a machine, that machine rolls back, and no further machine is changed.

pub mod crashes;
pub(crate) mod download;
pub mod host;
pub mod machine;
pub mod release;
mod restarts;
mod service;
pub(crate) mod skew;

use std::time::Duration;

pub(crate) use restarts::restart_server;

/// How long a machine may take to become ready. After that, the upgrade stops and the remaining
/// machines aren't changed.
pub const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a machine waits for its turn, and for the cluster to become healthy again.
pub const TURN_TIMEOUT: Duration = Duration::from_secs(1800);
