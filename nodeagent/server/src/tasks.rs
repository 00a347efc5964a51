//! Ways to start work whose panic doesn't end the agent. See [`support::panics`].

use std::io;
use support::panics;

/// Runs the tasks that hyper and tonic start for a connection.
pub(crate) const EXECUTOR: panics::Executor = panics::Executor("connection");

/// Runs a background loop, and starts it again with a clone of `input` after each panic.
pub(crate) async fn supervised<I: Clone, F: Future<Output = ()>>(
    unit: &'static str,
    input: I,
    start: impl Fn(I) -> F,
) -> anyhow::Result<()> {
    panics::supervise(unit, move || start(input.clone())).await;
    Ok(())
}

/// Runs file work off the async threads, because trees may be large and disks slow.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let done = tokio::task::spawn_blocking(|| panics::contain("file operation", work));
    done.await?.map_err(io::Error::other)?
}
