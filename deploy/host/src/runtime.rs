//! The tokio runtimes of commands.

use anyhow::Context as _;
use tokio::runtime::{Builder, Runtime};

/// Commands mostly wait, so one thread is enough.
///
/// # Errors
/// When the runtime can't be started.
pub fn single_threaded() -> anyhow::Result<Runtime> {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .context("starting the runtime")
}

/// With several threads, because this process may found and run a store.
///
/// # Errors
/// When its threads can't be started.
pub fn multi_threaded() -> anyhow::Result<Runtime> {
    let runtime = Builder::new_multi_thread().enable_all().build();
    runtime.context("starting the runtime")
}
