//! Clients in a closed loop, and the events that their writes cause.

use anyhow::{Context as _, ensure};
use results::Figures;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long a run waits without any progress before it fails.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// The figures of one round of one side, by what was measured.
pub type Rows = Vec<(String, Figures)>;

/// A client that starts its next operation when the last one has ended.
pub trait Worker: Send + 'static {
    /// The operations of all workers are numbered from zero.
    fn operate(&mut self, number: usize) -> impl Future<Output = anyhow::Result<()>> + Send;
}

#[derive(Clone, Copy)]
pub enum Length {
    Seconds(u64),
    Operations(usize),
}

/// Runs the workers, and returns the latency of every operation. The first error ends them all.
pub async fn drive(
    workers: impl IntoIterator<Item = impl Worker>,
    length: Length,
) -> anyhow::Result<Vec<Duration>> {
    let started = Instant::now();
    let next = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for mut worker in workers {
        let next = next.clone();
        tasks.spawn(async move {
            let mut latencies = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let sent = Instant::now();
                let is_over = match length {
                    Length::Seconds(seconds) => (sent - started).as_secs() >= seconds,
                    Length::Operations(count) => number >= count,
                };
                if is_over {
                    return anyhow::Ok(latencies);
                }
                timeout(PATIENCE, worker.operate(number))
                    .await
                    .context("a request got no response")??;
                latencies.push(sent.elapsed());
            }
        });
    }
    let mut latencies = Vec::new();
    while let Some(ended) = tasks.join_next().await {
        latencies.extend(ended??);
    }
    Ok(latencies)
}

/// Background tasks that report events, each with its delay. Dropping this ends them.
#[derive(Default)]
pub struct Events {
    log: EventLog,
    tasks: JoinSet<anyhow::Result<!>>,
}

#[derive(Clone, Default)]
pub struct EventLog(watch::Sender<Vec<Duration>>);

impl EventLog {
    pub fn record(&self, delays: impl IntoIterator<Item = Duration>) {
        self.0.send_if_modified(|all| {
            let before = all.len();
            all.extend(delays);
            all.len() > before
        });
    }

    /// Returns the delays so far, and begins to count from zero.
    pub fn take(&self) -> Vec<Duration> {
        self.0.send_replace(Vec::new())
    }
}

impl Events {
    pub fn log(&self) -> EventLog {
        self.log.clone()
    }

    pub fn spawn(&mut self, task: impl Future<Output = anyhow::Result<!>> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Waits until the log has `count` events. Fails if a task has failed.
    pub async fn reach(&mut self, count: usize) -> anyhow::Result<()> {
        let mut log = self.log.0.subscribe();
        loop {
            let seen = log.borrow_and_update().len();
            tokio::select! {
                biased;
                Some(ended) = self.tasks.join_next() => match ended?? {},
                () = std::future::ready(()), if seen >= count => return Ok(()),
                changed = timeout(PATIENCE, log.changed()) => {
                    changed.with_context(|| format!("only {seen} of {count} events arrived"))??;
                }
            }
        }
    }

    /// Waits for exactly `count` events, and takes them from the log.
    pub async fn take(&mut self, count: usize) -> anyhow::Result<Vec<Duration>> {
        self.reach(count).await?;
        let delays = self.log.take();
        ensure!(
            delays.len() == count,
            "{} events arrived instead of {count}",
            delays.len()
        );
        Ok(delays)
    }
}

/// Returns the time in nanoseconds. Writers put it into what they write, so that watchers know the delay.
pub fn stamp() -> u64 {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    EPOCH.elapsed().as_nanos() as u64
}

pub fn since(earlier: u64) -> Duration {
    Duration::from_nanos(stamp().saturating_sub(earlier))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FailsAt(usize);

    impl Worker for FailsAt {
        async fn operate(&mut self, number: usize) -> anyhow::Result<()> {
            ensure!(number != self.0);
            Ok(())
        }
    }

    #[tokio::test]
    async fn workers_share_the_operations_and_one_error_fails_the_load() {
        let run = |count| drive([FailsAt(7), FailsAt(7)], Length::Operations(count));
        assert_eq!(run(7).await.unwrap().len(), 7);
        assert!(run(8).await.is_err());
    }

    #[tokio::test]
    async fn a_surplus_event_or_a_failed_watch_is_an_error() {
        let mut events = Events::default();
        events.log().record([Duration::ZERO; 2]);
        assert_eq!(events.take(2).await.unwrap().len(), 2);
        events.log().record([Duration::ZERO; 2]);
        assert!(events.take(1).await.is_err());
        events.spawn(async { Err(anyhow::anyhow!("ended")) });
        assert_eq!(events.take(1).await.unwrap_err().to_string(), "ended");
    }
}
