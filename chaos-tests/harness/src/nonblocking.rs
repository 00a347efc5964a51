//! Waits that don't block a thread, for programs whose clients keep running meanwhile.

use anyhow::{Context as _, anyhow, bail};
use std::time::Duration;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

/// It allows for a first start on a slow, busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs a program to its end, and returns what it has printed.
pub async fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.kill_on_drop(true).output().await;
    let shown = command.as_std();
    let output = output.with_context(|| format!("failed to start {shown:?}"))?;
    if !output.status.success() {
        bail!("{shown:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Repeats `probe` until it succeeds.
pub async fn until<T>(what: &str, mut probe: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut last = anyhow!("no response");
    let attempts = async {
        loop {
            match probe().await {
                Ok(value) => return value,
                Err(error) => last = error,
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let outcome = timeout(TIMEOUT, attempts).await;
    outcome.map_err(|_| last.context(format!("timed out waiting for {what}")))
}

/// Runs `work`. A signal drops it, which removes its servers and their data.
pub async fn interruptible(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        outcome = work => outcome,
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
    }
}
