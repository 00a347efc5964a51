//! Distinguishes a crash loop from a slow start by watching processes instead of using a deadline.

use anyhow::{Context as _, ensure};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use trireme_host::process::Identity;

/// The server or agent is restarted 2 s after it exits. So if no process is seen for this long, either the
/// process exits too quickly to be seen, or nothing restarts it.
const RESTART_TIMEOUT: Duration = Duration::from_secs(15);
/// Number of exits that count as a crash loop. A single exit may have a transient cause.
const ENDS: u32 = 2;
/// A process that runs for this long counts as stable.
pub const STABLE_PERIOD: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns only if the process that `find` looks up keeps exiting, or never appears.
pub async fn noticed(find: impl Fn() -> Option<Identity>) -> anyhow::Error {
    let mut ended = 0;
    let mut seen = Instant::now();
    loop {
        if let Some(process) = find() {
            while process.is_alive() {
                sleep(POLL_INTERVAL).await;
            }
            (ended, seen) = (ended + 1, Instant::now());
        }
        if ended == ENDS {
            return anyhow::anyhow!("the process has ended {ENDS} times");
        }
        if seen.elapsed() >= RESTART_TIMEOUT {
            return anyhow::anyhow!("the process exits right after its start, or nothing restarts it");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Checks that a running process stays alive. A broken release may only crash once its control
/// loops have work to do.
///
/// # Errors
/// Fails if the process isn't running, or exits within [`STABLE_PERIOD`].
pub async fn outlasts(process: Option<Identity>) -> anyhow::Result<()> {
    let process = process.context("the process isn't running")?;
    sleep(STABLE_PERIOD).await;
    ensure!(process.is_alive(), "the process has ended");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{RESTART_TIMEOUT, noticed, outlasts};
    use tokio::time::timeout;
    use trireme_host::process::Identity;

    #[tokio::test(start_paused = true)]
    async fn only_a_process_that_ends_or_is_absent_counts() {
        let own = Identity::from_pid(std::process::id() as i32);
        assert!(timeout(RESTART_TIMEOUT * 20, noticed(|| own)).await.is_err());
        assert!(
            noticed(|| None)
                .await
                .to_string()
                .contains("right after its start")
        );

        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .spawn()
            .expect("started");
        let gone = Identity::from_pid(child.id() as i32);
        child.kill().expect("it runs");
        child.wait().expect("collected");
        assert!(noticed(|| gone).await.to_string().contains("2 times"));
        assert!(outlasts(own).await.is_ok());
        assert!(outlasts(gone).await.is_err());
    }
}
