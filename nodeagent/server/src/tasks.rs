//! Ways to start work whose panic doesn't end the agent. See [`support::panics`].

use std::io;
use support::panics;
use tracing::Instrument as _;

/// Runs the tasks that hyper and tonic start for a connection.
pub(crate) const EXECUTOR: panics::Executor = panics::Executor("connection");

/// Runs a background loop, and starts it again after each panic. Its log lines name the `unit`.
pub(crate) fn supervise<F: Future>(
    unit: &'static str,
    start: impl FnMut() -> F,
) -> impl Future<Output = F::Output> {
    // A span of the highest level is enabled under every log filter.
    panics::supervise(unit, start).instrument(tracing::error_span!(parent: None, "task", unit))
}

/// Like [`supervise`], with a clone of `input` for each start.
pub(crate) async fn supervised<I: Clone, F: Future<Output = ()>>(
    unit: &'static str,
    input: I,
    start: impl Fn(I) -> F,
) -> anyhow::Result<()> {
    supervise(unit, move || start(input.clone())).await;
    Ok(())
}

/// Runs file work off the async threads, because trees may be large and disks slow.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking_as("file operation", work).await
}

/// Like [`blocking`], for other kinds of work. A panic is counted under `unit`.
pub(crate) async fn blocking_as<T: Send + 'static>(
    unit: &'static str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let done = tokio::task::spawn_blocking(move || panics::contain(unit, work));
    done.await?.map_err(io::Error::other)?
}
