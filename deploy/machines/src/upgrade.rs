//! `trireme upgrade`: installs another release. Each machine is ready before the next one is restarted.
//!
//! - On a machine that was set up by `init` or `join`: only this machine ([`machine`]).
//! - For a local cluster: all machines (in the crate `trireme-local`).
//! - A machine is only stopped while the others can do without it. Pods keep running.
//! - A machine on which the release doesn't start returns to the previous one, and no further machine is changed.

pub mod crashes;
pub mod machine;
pub mod release;
mod service;
mod turns;

use std::time::Duration;
use trireme_host::steps::Waiting;

pub use turns::offer_to_nodes;

/// If a machine isn't ready by then, the upgrade stops and the remaining machines aren't changed.
pub const PATIENCE: Duration = Duration::from_secs(180);
/// How long a cluster may take to become healthy again.
pub const TURN: Duration = Duration::from_secs(1800);

/// Repeats `attempt` until it succeeds, and reports what it waits for.
async fn until(
    patience: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut waiting = Waiting::new(patience);
    while let Err(reason) = attempt().await {
        waiting.because(&format!("{reason:#}")).await?;
    }
    Ok(())
}
