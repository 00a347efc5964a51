//! The server's background loops. Each is restarted after a panic and stops with the server.

use futures::future::BoxFuture;
use std::sync::Arc;
use support::panics::supervise;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) struct Background<'a> {
    pub tasks: &'a TaskTracker,
    pub cancel: &'a CancellationToken,
}

impl Background<'_> {
    /// Spawns a background loop. `unit` names it in the log and in the panic metric.
    pub(crate) fn run<S, F>(
        &self,
        unit: &'static str,
        shared: &Arc<S>,
        start: impl Fn(Arc<S>) -> F + Send + 'static,
    ) where
        S: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let shared = Arc::clone(shared);
        // With the boxes, the supervision and the task are compiled once for all loops.
        self.spawn(unit, Box::new(move || Box::pin(start(Arc::clone(&shared)))));
    }

    fn spawn(&self, unit: &'static str, start: Box<dyn Fn() -> BoxFuture<'static, ()> + Send>) {
        let cancel = self.cancel.clone();
        let work = supervise(unit, start);
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = cancel.cancelled() => {}
                () = work => {}
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Background, CancellationToken, TaskTracker};
    use std::sync::atomic::{AtomicU8, Ordering};

    #[tokio::test(start_paused = true)]
    async fn a_loop_starts_again_after_a_panic_and_ends_with_the_server() {
        let tasks = &TaskTracker::new();
        let cancel = &CancellationToken::new();
        let starts = Arc::new(AtomicU8::new(0));
        let stop = cancel.clone();
        Background { tasks, cancel }.run("test loop", &starts, move |starts| {
            let cancel = stop.clone();
            async move {
                assert!(
                    starts.fetch_add(1, Ordering::Relaxed) > 0,
                    "the first start fails"
                );
                cancel.cancel();
                std::future::pending().await
            }
        });
        tasks.close();
        tasks.wait().await;
        assert_eq!(starts.load(Ordering::Relaxed), 2);
    }
}
