//! `--check`: repeatedly runs a user's command that tests the application. Its runs never overlap.

use crate::profile::Profile;
use anyhow::bail;
use chaos_engine::{Journal, SeriesId};
use rustix::process::{Pid, Signal, kill_process_group};
use std::fmt;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The minimum time from the start of one run to the start of the next.
const INTERVAL: Duration = Duration::from_secs(1);
/// How many trailing bytes of standard error are kept.
const LAST_BYTES: usize = 300;

pub struct Check {
    command: String,
    profile: String,
    patience: Duration,
}

impl Check {
    /// Creates a check. A run that takes longer than `max_outage` (at least one second) is killed.
    pub fn new(profile: &Profile, command: &str, max_outage: Duration) -> Self {
        Self {
            command: command.to_owned(),
            profile: profile.name.clone(),
            patience: max_outage.max(INTERVAL),
        }
    }

    /// # Errors
    /// Fails with the command's last error if the command doesn't succeed within `patience`.
    pub async fn await_success(&self, patience: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + patience;
        while let Err(failure) = self.attempt().await {
            if Instant::now() >= deadline {
                bail!(failure);
            }
            sleep(INTERVAL).await;
        }
        Ok(())
    }

    /// Repeats the check and records each result, until the future is dropped.
    pub async fn repeat(self, journal: Journal, series: SeriesId) {
        loop {
            let (from, next) = (journal.now(), Instant::now() + INTERVAL);
            journal.note(series, from, self.attempt().await.err());
            sleep_until(next).await;
        }
    }

    async fn attempt(&self) -> Result<(), String> {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &self.command])
            .env("TRIREME_PROFILE", &self.profile)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .process_group(0);
        let mut group = Group(
            shell
                .spawn()
                .map_err(|error| format!("failed to start sh: {error}"))?,
        );
        let (errors, mut said) = (group.0.stderr.take(), Vec::new());
        // Wait for the command to exit, not for EOF on its stderr pipe: the command's background processes may keep it
        // open.
        let ended = tokio::select! {
            biased;
            never = keep_end(errors, &mut said) => never,
            ended = timeout(self.patience, group.0.wait()) => ended,
        };
        let outcome = match ended {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(Ok(status)) => status.to_string(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("killed after {:?}", self.patience),
        };
        let said = String::from_utf8_lossy(&said);
        let last = said.lines().rfind(|line| !line.trim().is_empty());
        Err(last.map_or_else(
            || outcome.clone(),
            |line| format!("{outcome}: {}", line.replace(char::is_control, " ")),
        ))
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "check `{}`", self.command.replace(char::is_control, " "))
    }
}

/// Drains the pipe and keeps its last bytes in `end`. Never returns.
async fn keep_end<T>(pipe: Option<ChildStderr>, end: &mut Vec<u8>) -> T {
    if let Some(mut pipe) = pipe {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
            end.extend(&buffer[..length]);
            end.drain(..end.len().saturating_sub(LAST_BYTES));
        }
    }
    std::future::pending().await
}

/// A shell that leads a process group. Dropping this value kills the group if the shell is still running.
struct Group(Child);

impl Drop for Group {
    fn drop(&mut self) {
        // `id` is `None` once the child has been reaped, so this pid can't have been reused.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
            let _gone = kill_process_group(leader, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Check, Duration};

    async fn attempt(command: &str, patience: Duration) -> Result<(), String> {
        let check = Check {
            command: command.to_owned(),
            profile: "blue".to_owned(),
            patience,
        };
        check.attempt().await
    }

    #[tokio::test]
    async fn a_check_succeeds_fails_or_is_killed() {
        let long = Duration::from_secs(30);
        assert_eq!(attempt("test $TRIREME_PROFILE = blue", long).await, Ok(()));
        // The command writes more than a pipe can buffer.
        let failure = attempt("seq 100000 >&2; exit 3", long).await.unwrap_err();
        assert!(failure.starts_with("exit status: 3: "), "{failure}");
        let failure = attempt("sleep 600", Duration::from_millis(50)).await;
        assert_eq!(failure.unwrap_err(), "killed after 50ms");
    }
}
