//! Runs a machine's server and agent as child processes, and supervises them as systemd would.

pub use nodeagent_server::ShutdownNotice;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, getppid, kill_process, set_parent_process_death_signal};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use trireme_config::machine::{Directories, Part};
use trireme_roles::member::REMOVED;

/// Delay before a restart. It equals `RestartSec` in the systemd units.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// How long to wait before SIGKILL. A server stops in several stages, each with its own timeout.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Environment variable that makes a child exit with its parent. It contains the parent's process id.
pub(crate) const PARENT: &str = "TRIREME_PARENT";

/// The running child processes.
pub struct Children(Vec<Running>);

struct Running {
    stop: CancellationToken,
    ended: CancellationToken,
}

impl Children {
    /// Starts the server and agent processes in `parts`.
    /// Until [`Children::stop`] is called, any that exits is restarted.
    pub fn start(directories: &Directories, parts: &[Part]) -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("failed to find the path of the running executable")?;
        let proxy = crate::proxy::variables(directories)?;
        let supervise = |part: &Part| {
            let running = Running {
                stop: CancellationToken::new(),
                ended: CancellationToken::new(),
            };
            let mut command = Command::new(&program);
            command
                .args([part.role(), "--config"])
                .arg(directories.config(*part))
                .envs(&proxy)
                .env(PARENT, std::process::id().to_string())
                .stdin(Stdio::null());
            let stop = running.stop.clone();
            let guard = running.ended.clone().drop_guard();
            let part = *part;
            let agent_run = directories.agent_run.clone();
            support::spawn(async move {
                supervise(part, command, &agent_run, stop).await;
                drop(guard);
            });
            running
        };
        Ok(Self(parts.iter().map(supervise).collect()))
    }

    /// Stops the child processes in the reverse order of their start.
    pub async fn stop(self) {
        for part in self.0.iter().rev() {
            part.stop.cancel();
            part.ended.cancelled().await;
        }
    }

    /// Returns a check of whether a child process has exited for good, because the cluster has removed it.
    pub(crate) fn is_any_removed(&self) -> impl Fn() -> bool + use<> {
        let ended: Vec<_> = self.0.iter().map(|part| part.ended.clone()).collect();
        move || ended.iter().any(CancellationToken::is_cancelled)
    }

    /// Waits until all child processes have exited and won't be restarted.
    pub async fn ended(&self) {
        for part in &self.0 {
            part.ended.cancelled().await;
        }
    }
}

async fn supervise(part: Part, mut command: Command, agent_run: &Path, stop: CancellationToken) {
    loop {
        let ended = match command.spawn() {
            Ok(mut child) => tokio::select! {
                biased;
                () = stop.cancelled() => return end(&mut child, agent_run).await,
                ended = child.wait() => ended,
            },
            Err(error) => Err(error),
        };
        if ended.as_ref().ok().and_then(ExitStatus::code) == Some(i32::from(REMOVED)) {
            eprintln!(
                "trireme {}: removed from the cluster; it is not started again",
                part.role()
            );
            return;
        }
        match ended {
            Ok(status) => eprintln!("trireme {}: ended ({status}), starting it again", part.role()),
            Err(error) => eprintln!("trireme {}: {error}, trying again", part.role()),
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = sleep(RESTART_DELAY) => {}
        }
    }
}

async fn end(child: &mut Child, agent_run: &Path) {
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
        // Ignore the error, because the child may have just exited.
        let _gone = kill_process(pid, Signal::TERM);
    }
    while timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        // In a shutdown, the agent waits for its pods. Whoever gave the notice limits that time.
        if !ShutdownNotice::is_given(agent_run) {
            let _gone = child.kill().await;
            return;
        }
    }
}

/// Makes a child of [`Children`] receive SIGTERM when its parent exits for any reason.
/// Every process calls this first.
///
/// # Errors
/// Fails if the parent has already exited.
pub fn follow_parent() -> anyhow::Result<()> {
    let Some(parent) = std::env::var(PARENT).ok().and_then(|pid| pid.parse::<i32>().ok()) else {
        return Ok(());
    };
    set_parent_process_death_signal(Some(Signal::TERM))
        .context("failed to request SIGTERM for when the parent process exits")?;
    anyhow::ensure!(
        getppid()
            .map(Pid::as_raw_nonzero)
            .is_some_and(|pid| pid.get() == parent),
        "the process that started this one has ended"
    );
    Ok(())
}
