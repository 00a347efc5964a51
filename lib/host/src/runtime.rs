//! Builds tokio runtimes for commands.

use anyhow::Context as _;
use std::time::Duration;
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
    let mut builder = Builder::new_multi_thread();
    // With the LIFO slot, a connection's task would run after every response, which defeats write coalescing.
    #[cfg(tokio_unstable)]
    builder.disable_lifo_slot();
    let runtime = builder.enable_all().build();
    runtime.context("failed to start the async runtime")
}

/// Builds the runtime of a node agent, which leaves the machine to its pods.
/// Each thread keeps memory of its own.
pub fn for_agent() -> anyhow::Result<Runtime> {
    // Blocking threads take turns. With tokio's 10 s, the periodic checks would keep all threads
    // of a burst alive.
    const THREAD_IDLE_TIMEOUT: Duration = Duration::from_millis(600);
    let runtime = Builder::new_multi_thread()
        .thread_keep_alive(THREAD_IDLE_TIMEOUT)
        .enable_all()
        .build();
    runtime.context("failed to start the async runtime")
}
