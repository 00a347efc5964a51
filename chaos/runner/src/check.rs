//! Runs a user's commands: `--check` and `--invariant` again and again, but never twice at once,
//! and others once.

use crate::cli::CANT_TELL;
use anyhow::bail;
use chaos_engine::{Journal, SeriesId, Source};
use rustix::process::{Pid, Signal, kill_process_group};
use std::fmt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use trireme_host::process::is_group_alive;

/// The minimum time from the start of one run to the start of the next.
const INTERVAL: Duration = Duration::from_secs(1);
const INVARIANT_INTERVAL: Duration = Duration::from_millis(500);
const INVARIANT_TIMEOUT: Duration = Duration::from_secs(30);
/// How many trailing bytes of standard error are kept.
const LAST_BYTES: usize = 300;

pub struct Check {
    pub source: Source,
    command: String,
    profile: String,
    time_limit: Duration,
}

/// Why a user's command has failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("failed to start sh: {0}")]
    Spawn(std::io::Error),
    #[error("{exit}: {last_line}")]
    Failed { exit: Exit, last_line: String },
    #[error(transparent)]
    FailedSilently(Exit),
}

/// How a failed command has ended.
#[derive(Debug, thiserror::Error)]
pub enum Exit {
    #[error("{0}")]
    Status(ExitStatus),
    #[error("killed after {0:?}")]
    Killed(Duration),
    #[error(transparent)]
    Unknown(std::io::Error),
}

impl CommandError {
    /// Whether an invariant that ends like this has said nothing about the application.
    fn is_inconclusive(&self) -> bool {
        match self {
            Self::Failed { exit, .. } | Self::FailedSilently(exit) => match exit {
                Exit::Status(status) => status.code() == Some(CANT_TELL),
                Exit::Killed(_) | Exit::Unknown(_) => true,
            },
            Self::Spawn(_) => true,
        }
    }
}

impl Check {
    /// Creates a check. A run that takes longer than `max_outage` (at least one second) is killed.
    pub fn new(profile: &str, command: &str, max_outage: Duration) -> Self {
        Self {
            source: Source::Application,
            command: command.to_owned(),
            profile: profile.to_owned(),
            time_limit: max_outage.max(INTERVAL),
        }
    }

    pub fn invariant(profile: &str, command: &str) -> Self {
        Self {
            source: Source::Invariant,
            ..Self::new(profile, command, INVARIANT_TIMEOUT)
        }
    }

    /// # Errors
    /// Fails with the command's last error if the command doesn't succeed within `time_limit`.
    pub async fn await_success(&self, time_limit: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + time_limit;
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
        let interval = if self.source == Source::Invariant {
            INVARIANT_INTERVAL
        } else {
            INTERVAL
        };
        let mut has_failed = false;
        loop {
            let from = journal.now();
            let next = Instant::now() + interval;
            match self.attempt().await {
                Err(error) if self.source == Source::Invariant && error.is_inconclusive() => {
                    journal.note_inconclusive(series, from, error.to_string());
                }
                Err(error) => {
                    if self.source == Source::Invariant && !std::mem::replace(&mut has_failed, true) {
                        journal.tell(&format!("{self} has failed ({error})"));
                    }
                    journal.note(series, from, Some(error.to_string()));
                }
                Ok(()) => journal.note(series, from, None),
            }
            sleep_until(next).await;
        }
    }

    async fn attempt(&self) -> Result<(), CommandError> {
        let mut shell = shell(&self.command);
        shell.env("TRIREME_PROFILE", &self.profile);
        run(shell, self.time_limit).await
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.source == Source::Invariant {
            "invariant"
        } else {
            "check"
        };
        write!(f, "{word} `{}`", self.command.replace(char::is_control, " "))
    }
}

/// Returns a shell that runs `command` in a process group of its own, and whose output is discarded.
pub fn shell(command: &str) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .process_group(0);
    shell
}

/// Runs a [`shell`], and kills it after `time_limit`. The error has its status and the last line of its
/// standard error.
pub async fn run(mut shell: Command, time_limit: Duration) -> Result<(), CommandError> {
    let spawned = shell.stderr(Stdio::piped()).spawn();
    let mut group = Group(spawned.map_err(CommandError::Spawn)?);
    let errors = group.0.stderr.take();
    let mut said = Vec::new();
    // Wait for the command to exit, not for EOF on its stderr pipe: the command's background
    // processes may keep it open.
    let ended = tokio::select! {
        biased;
        never = keep_end(errors, &mut said) => never,
        ended = timeout(time_limit, group.0.wait()) => ended,
    };
    let exit = match ended {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => Exit::Status(status),
        Ok(Err(error)) => Exit::Unknown(error),
        Err(_) => Exit::Killed(time_limit),
    };
    let said = String::from_utf8_lossy(&said);
    let last = said.lines().rfind(|line| !line.trim().is_empty());
    Err(match last {
        Some(line) => CommandError::Failed {
            exit,
            last_line: line.replace(char::is_control, " "),
        },
        None => CommandError::FailedSilently(exit),
    })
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
pub struct Group(pub Child);

impl Group {
    pub fn signal(&self, signal: Signal) {
        // `id` is `None` once the child has been reaped, so this pid can't have been reused.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
            let _gone = kill_process_group(leader, signal);
        }
    }

    /// Waits until all processes of the shell have exited.
    /// The shell isn't reaped before them, so that they can still be signalled as its group.
    pub async fn ended(&mut self) {
        let Some(leader) = self.0.id() else { return };
        while is_group_alive(leader) {
            sleep(Duration::from_millis(20)).await;
        }
        let _reaped = self.0.wait().await;
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use super::{Check, Duration};

    async fn attempt(command: &str, time_limit: Duration) -> Result<(), String> {
        let check = Check {
            source: chaos_engine::Source::Application,
            command: command.to_owned(),
            profile: "blue".to_owned(),
            time_limit,
        };
        check.attempt().await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn only_its_exit_code_or_its_timeout_makes_an_invariant_inconclusive() {
        for (command, milliseconds, cant_tell) in [
            ("exit 75", 30_000, true),
            ("exit 1", 30_000, false),
            ("sleep 600", 50, true),
        ] {
            let ran = super::run(super::shell(command), Duration::from_millis(milliseconds)).await;
            assert_eq!(ran.unwrap_err().is_inconclusive(), cant_tell, "{command}");
        }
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
