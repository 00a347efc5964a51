//! Builds tokio runtimes for commands.

use anyhow::Context as _;
use tokio::runtime::{Builder, Runtime};

/// Builds a current-thread runtime, which is enough for commands that mostly wait.
pub fn single_threaded() -> anyhow::Result<Runtime> {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .context("failed to start the async runtime")
}

/// Builds a multi-threaded runtime, for commands that may bootstrap and run a store.
pub fn multi_threaded() -> anyhow::Result<Runtime> {
    let runtime = Builder::new_multi_thread().enable_all().build();
    runtime.context("failed to start the async runtime")
}
