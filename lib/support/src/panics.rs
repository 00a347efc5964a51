//! Keeps a panic within one unit of work: for example a request, a pod worker or a background loop.
//!
//! Invariants:
//! - Inside [`contain`], [`contained`], [`spawn`] and [`supervise`], a panic unwinds to that call.
//!   It is logged and counted.
//! - Once [`install_hook`] has run, any other panic ends the process. The key-value store deliberately
//!   catches no panics: a member that has broken an invariant must not write or vote again. Exiting also
//!   keeps a process from looking healthy after one of its tasks has died.
//! - Values that a panic's message quotes are not logged, because they may be secrets.

use crate::metrics::{Exposition, Labels};
use crate::tasks::BoxFuture;
use parking_lot::Mutex;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::JoinHandle;

/// The delay before a loop restarts. It keeps a loop that panics at once from using a whole CPU
/// and flooding the log.
const RESTART_DELAY: Duration = Duration::from_secs(1);

static COUNTS: Mutex<BTreeMap<&'static str, u64>> = Mutex::new(BTreeMap::new());

thread_local! {
    /// The innermost unit of work that this thread is running.
    static UNIT: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// A unit of work ended with a panic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("internal error: the {unit} panicked")]
pub struct Panicked {
    /// The kind of work, such as `request`. It is also the label of the metric.
    pub unit: &'static str,
}

/// Runs `work` and catches its panic.
///
/// # Errors
/// When `work` panics. The caller must discard or rebuild any state that `work` may have changed in part.
pub fn contain<T>(unit: &'static str, work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let outer = UNIT.replace(Some(unit));
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    UNIT.set(outer);
    result.map_err(|_| {
        let mut counts = COUNTS.lock();
        *counts.entry(unit).or_default() += 1;
        Panicked { unit }
    })
}

/// [`contain`] for a future. Tasks and threads that it spawns are not covered.
pub fn contained<F: Future>(unit: &'static str, work: F) -> Contained<F> {
    Contained { unit, work }
}

/// Spawns a task whose panic ends only that task.
pub fn spawn<F>(unit: &'static str, work: F) -> JoinHandle<Result<F::Output, Panicked>>
where
    F: Future<Output: Send> + Send + 'static,
{
    let work: BoxFuture<'static, F::Output> = Box::pin(work);
    tokio::spawn(contained(unit, work))
}

/// Runs the tasks that hyper and tonic start for a connection, such as its HTTP/2 streams, with [`spawn`].
#[derive(Debug, Clone, Copy)]
pub struct Executor(pub &'static str);

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        spawn(self.0, task);
    }
}

/// Runs a background loop, and starts it again after each panic.
pub async fn supervise<F: Future>(unit: &'static str, mut start: impl FnMut() -> F) -> F::Output {
    loop {
        if let Ok(output) = contained(unit, start()).await {
            return output;
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

pin_project_lite::pin_project! {
    /// The future of [`contained`].
    pub struct Contained<F> {
        unit: &'static str,
        #[pin]
        work: F,
    }
}

impl<F: Future> Future for Contained<F> {
    type Output = Result<F::Output, Panicked>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        contain(this.unit, || this.work.poll(context))?.map(Ok)
    }
}

/// The counter `trireme_panics_total` of this process, in Prometheus' text format.
pub fn metrics() -> String {
    const NAME: &str = "trireme_panics_total";
    let mut all = Exposition::default();
    all.describe(NAME, "Panics that ended a unit of work.");
    for (unit, count) in COUNTS.lock().iter() {
        all.counter(NAME, &Labels::new(&[("unit", unit)]), *count);
    }
    all.into_text()
}

/// Logs every panic, and ends the process if the panic is outside `contain` and its variants.
/// Every long-running component calls this at startup.
pub fn install_hook() {
    panic::set_hook(Box::new(|info| {
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        let reason = without_values(info.payload_as_str().unwrap_or_default());
        let backtrace = std::backtrace::Backtrace::capture();
        if let Some(unit) = UNIT.get() {
            tracing::error!(%location, reason, %backtrace, "the {unit} panicked");
        } else {
            tracing::error!(%location, reason, %backtrace, "a task that can't be restarted panicked; ending the process");
            std::process::abort();
        }
    }));
}

/// Truncates a panic's message before any value that it quotes.
fn without_values(message: &str) -> &str {
    let end = [": ", ";", "\"", "\n", " of `", " slicing `"]
        .iter()
        .filter_map(|mark| message.find(mark))
        .min();
    &message[..end.unwrap_or(message.len())]
}

#[cfg(test)]
mod tests;
