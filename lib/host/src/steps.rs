//! Prints one line for each step, with the time that it took.

use anyhow::{Context as _, bail};
use std::future::Future;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After this time, a step prints what it is waiting for.
const PROGRESS_DELAY: Duration = Duration::from_secs(10);
/// Pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Whether a step has begun its line, and will end it.
static IS_LINE_OPEN: AtomicBool = AtomicBool::new(false);

/// Prints a command's progress. Steps must not overlap, because each keeps its output line open.
pub struct Steps {
    start: Instant,
    is_quiet: bool,
    has_told: AtomicBool,
}

impl Steps {
    pub fn begin(title: &str) -> Self {
        println!("{title}");
        Self {
            start: Instant::now(),
            is_quiet: false,
            has_told: AtomicBool::new(false),
        }
    }

    /// Like [`Self::begin`], but only the title and the final message are printed.
    pub fn begin_quietly(title: &str) -> Self {
        Self {
            is_quiet: true,
            ..Self::begin(title)
        }
    }

    /// Runs `body` as a step, and prints its name and duration.
    ///
    /// # Errors
    /// Returns the error of `body`, with the step's name as context.
    pub async fn step<T>(
        &self,
        what: &str,
        body: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        if !self.is_quiet {
            print!("  {what} ... ");
            // If the terminal is gone, the work continues without output.
            let _closed_output = std::io::stdout().flush();
        }
        self.has_told.store(false, Ordering::Relaxed);
        let start = Instant::now();
        let was_open = IS_LINE_OPEN.fetch_or(!self.is_quiet, Ordering::Relaxed);
        let result = body.await;
        IS_LINE_OPEN.store(was_open, Ordering::Relaxed);
        if !self.is_quiet {
            let verdict = if result.is_ok() { "" } else { "FAILED after " };
            println!("{verdict}{:.1} s", start.elapsed().as_secs_f64());
        }
        result.with_context(|| format!("{what} failed"))
    }

    /// Prints what holds up the current step, once.
    pub fn tell(&self, reason: &str) {
        if !self.has_told.swap(true, Ordering::Relaxed) {
            print_waiting(reason);
        }
    }

    /// Prints the final message with the total elapsed time.
    pub fn finish(&self, message: &str) {
        println!("{message} ({:.1} s)", self.start.elapsed().as_secs_f64());
    }
}

fn print_waiting(reason: &str) {
    if !IS_LINE_OPEN.load(Ordering::Relaxed) {
        println!("  waiting: {reason}");
        return;
    }
    print!("\n    waiting: {reason} ... ");
    let _closed_output = std::io::stdout().flush();
}

/// Retries `attempt` until it succeeds or `time_limit` expires, and prints what it is waiting for.
pub async fn until<T>(
    time_limit: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut waiting = Waiting::new(time_limit);
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(reason) => waiting.because(&format!("{reason:#}")).await?,
        }
    }
}

/// Paces a retry loop. Once the loop has run for a while, prints why it is still waiting, and prints again
/// whenever that reason changes.
pub struct Waiting {
    start: Instant,
    time_limit: Duration,
    told: String,
}

impl Waiting {
    pub fn new(time_limit: Duration) -> Self {
        Self {
            start: Instant::now(),
            time_limit,
            told: String::new(),
        }
    }

    /// Waits until the next attempt.
    ///
    /// # Errors
    /// Fails if the timeout has expired. The message includes `reason`.
    pub async fn because(&mut self, reason: &str) -> anyhow::Result<()> {
        if self.start.elapsed() >= self.time_limit {
            bail!("timed out after {} s: {reason}", self.time_limit.as_secs());
        }
        if self.start.elapsed() >= PROGRESS_DELAY && self.told != reason {
            print_waiting(reason);
            reason.clone_into(&mut self.told);
        }
        sleep(RETRY_DELAY).await;
        Ok(())
    }
}
