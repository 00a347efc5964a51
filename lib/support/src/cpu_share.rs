//! Limits how much of a thread's time one party's work takes.
//!
//! A runtime can't interrupt a task, so taking turns isn't fair if one party's turns are long. That party has
//! to rest instead. Simulated time stands still during a poll, so nothing ever rests in a simulation.

use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Shorter polls are free. For those, taking turns is enough.
const LONG_POLL_THRESHOLD: Duration = Duration::from_millis(5);
/// The share of this much idle time can be spent at once.
const BURST_WINDOW: Duration = Duration::from_secs(1);
/// A poll also seems long if the process was paused, so a rest has a limit.
const MAX_THROTTLE_DELAY: Duration = Duration::from_secs(1);

/// One party's share of the CPU time.
pub struct CpuShare {
    threads: f64,
    /// Until when the share is spent.
    spent_until: Mutex<Option<Instant>>,
    line: tokio::sync::Mutex<()>,
}

impl CpuShare {
    /// Creates a share of this many threads, such as 0.25. The number must be positive.
    pub fn new(threads: f64) -> Self {
        Self {
            threads,
            spent_until: Mutex::default(),
            line: tokio::sync::Mutex::default(),
        }
    }

    /// Waits until earlier work is paid for, and then runs `work` and charges its long polls.
    /// Callers start in the order of their arrival.
    pub async fn run<F: Future + Unpin>(&self, mut work: F) -> F::Output {
        self.throttle().await;
        poll_fn(|context| {
            let began = Instant::now();
            let polled = Pin::new(&mut work).poll(context);
            self.charge(began);
            polled
        })
        .await
    }

    /// Whether a new share would behave the same.
    pub fn is_unspent(&self) -> bool {
        self.spent_until
            .lock()
            .is_none_or(|until| until.elapsed() >= BURST_WINDOW)
    }

    async fn throttle(&self) {
        if self.is_unspent() {
            return;
        }
        let _first = self.line.lock().await;
        let until = *self.spent_until.lock();
        if let Some(until) = until.filter(|until| *until > Instant::now()) {
            sleep_until(until).await;
        }
    }

    fn charge(&self, began: Instant) {
        let took = began.elapsed();
        if took >= LONG_POLL_THRESHOLD {
            let mut until = self.spent_until.lock();
            let from = (*until).max(began.checked_sub(BURST_WINDOW)).unwrap_or(began);
            *until = Some((from + took.div_f64(self.threads)).min(began + took + MAX_THROTTLE_DELAY));
        }
    }
}
