//! Timeouts of clients and observers, which grow with the latency and the disk speed of a simulation.
//!
//! A process runs one world, so there is one value for the process. With real processes, it stays zero.

use crate::environment::Environment;
use std::sync::OnceLock;
use std::time::Duration;

static SLACK: OnceLock<Duration> = OnceLock::new();

pub(crate) fn adapt_to(environment: &Environment) {
    SLACK.get_or_init(|| environment.slack());
}

/// The limit for something that may take `on_a_lan` and consists of about this many `writes` in a row.
pub fn patience(on_a_lan: Duration, writes: u32) -> Duration {
    on_a_lan + SLACK.get().copied().unwrap_or_default() * writes
}
