//! A private containerd: its configuration, its process and its images.
//!
//! - It runs in the agent's network namespace with its own root, state and socket.
//! - If it dies, it is started again. Pods aren't affected, because their shims keep running.
//! - When the agent stops, so does containerd. Pods keep running, and the next containerd finds them.
//! - Its warnings and errors go to the agent's log.

mod builtin;
mod configuration;
mod images;
mod importer;
mod predecessor;
pub mod snapshotter;

pub use images::{Preload, import_archive, preload, sync_images};
pub use importer::Importer;

use crate::runtime::{CriRuntime, Runtime as _};
use nodeagent_core::Registries;
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::foreign_files;
use nodeagent_server_host::host::network::{cni_directories, tools};
use nodeagent_server_host::programs::Version;
use nodeagent_server_host::small_pages;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use support::panics;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStderr, Command};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const START_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Delay before a restart: long enough to avoid a busy loop, and short compared with the start of a pod.
const RESTART_DELAY: Duration = Duration::from_millis(200);

pub struct Containerd {
    config: NodeAgentConfig,
    may_lower_scores: bool,
    config_file: PathBuf,
    /// Only an earlier release reads it, after a rollback.
    pid_file: PathBuf,
    hosts_dir: PathBuf,
    registries: watch::Receiver<Registries>,
    socket: PathBuf,
}

impl Containerd {
    /// Prepares containerd's directories, and notes in `config` which of the machine's it uses.
    /// `may_lower_scores` tells whether the agent may lower OOM scores.
    pub fn new(
        config: &mut NodeAgentConfig,
        registries: watch::Receiver<Registries>,
        may_lower_scores: bool,
    ) -> io::Result<Self> {
        let config_file = config.run_dir.join("containerd.toml");
        fs::create_dir_all(&config.run_dir)?;
        let previous = disk::read(&config_file)?.unwrap_or_default();
        // Earlier releases had a log file, which grew without limit on an in-memory file system.
        if configuration::is_of_earlier_release(&previous) {
            disk::remove_file(&config.run_dir.join("containerd.log"))?;
        }
        // An upgraded node keeps its private places until it boots again.
        // A local node that an earlier release has started sees the host's directories.
        if configuration::has_private_namespaces(&previous) {
            config.containerd.shared_cni = None;
            config.containerd.shares_namespaces = false;
        }
        cni_directories::prepare(config)?;
        let pid_file = config.run_dir.join("containerd.pid");
        foreign_files::keep(&pid_file, |old| old.iter().all(u8::is_ascii_digit))?;
        Ok(Self {
            config: config.clone(),
            may_lower_scores,
            config_file,
            pid_file,
            hosts_dir: configuration::hosts_dir(config),
            registries,
            socket: config.runtime_socket(),
        })
    }

    /// Runs containerd until cancelled, and restarts it if it exits.
    /// `ready` is called once, when it first serves the CRI.
    ///
    /// # Errors
    /// When it cannot be started at all.
    pub async fn supervise(&self, cancel: CancellationToken, ready: impl FnOnce()) -> io::Result<()> {
        predecessor::stop(&self.config.containerd.program, &self.config_file, &self.socket).await?;
        let mut registries = self.registries.clone();
        let mut settings = registries.borrow_and_update().clone();
        configuration::write_hosts(&self.hosts_dir, &settings)?;
        let mut child = self.start(&settings).await?;
        ready();
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => {
                    stop(&mut child).await;
                    return Ok(());
                }
                status = child.wait() => {
                    tracing::warn!(?status, "containerd exited; restarting it");
                    sleep(RESTART_DELAY).await;
                }
                Ok(()) = registries.changed() => {
                    let before = std::mem::replace(&mut settings, registries.borrow_and_update().clone());
                    if let Err(error) = configuration::write_hosts(&self.hosts_dir, &settings) {
                        tracing::error!(%error, "failed to write the settings for registries");
                    }
                    if before.proxy_variables() == settings.proxy_variables() {
                        continue;
                    }
                    tracing::info!("restarting containerd because its proxy settings have changed");
                    stop(&mut child).await;
                }
            }
            match self.start(&settings).await {
                Ok(next) => child = next,
                Err(error) => tracing::error!(%error, "failed to start containerd"),
            }
        }
    }

    /// Writes the configuration. The installed version and the drop-in files may have changed
    /// since the last start.
    async fn configure(&self) -> io::Result<()> {
        let own = &self.config.containerd;
        let printed = tools::run_command(Command::new(&own.program).arg("--version"), "").await?;
        let version = Version::find(&printed.output).unwrap_or(configuration::OLDEST);
        let imports = configuration::imports(own, version)?;
        let text = configuration::text(&self.config, version, &imports, self.may_lower_scores);
        configuration::write(&self.config_file, &text)
    }

    async fn start(&self, registries: &Registries) -> io::Result<Child> {
        self.configure().await?;
        let mut command = Command::new(&self.config.containerd.program);
        for (name, value) in registries.proxy_variables() {
            command.env(name, value).env_remove(name.to_lowercase());
        }
        command
            .arg("--config")
            .arg(&self.config_file)
            // Unset this variable, or systemd would mistake containerd's readiness and stop
            // notifications for the agent's.
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            // Use a separate process group, so that a signal to the agent's group doesn't stop
            // containerd first.
            .process_group(0);
        let mut child = small_pages::as_inherited(|| command.spawn())?;
        let log = child.stderr.take().expect("it is piped");
        let log = support::spawn(panics::contained("containerd log", forward(log)));
        if let Some(pid) = child.id() {
            disk::write(&self.pid_file, pid.to_string().as_bytes(), 0o644)?;
        }
        let runtime = CriRuntime::new(&self.socket);
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if runtime.health().await.is_ok() {
                return Ok(child);
            }
            if let Some(status) = child.try_wait()? {
                let last_line = tokio::time::timeout(STOP_TIMEOUT, log).await;
                let last_line = last_line
                    .ok()
                    .and_then(|ended| ended.ok()?.ok())
                    .unwrap_or_default();
                return Err(io::Error::other(format!(
                    "containerd exited during startup ({status}): {last_line}"
                )));
            }
            if Instant::now() > deadline {
                stop(&mut child).await;
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "timed out waiting for containerd to serve the CRI",
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Copies containerd's log to the agent's log until the stream ends. Returns the last line.
async fn forward(log: ChildStderr) -> String {
    let mut lines = BufReader::new(log).split(b'\n');
    let mut last = String::new();
    while let Ok(Some(line)) = lines.next_segment().await {
        last = String::from_utf8_lossy(&line).into_owned();
        // Log each line at a lower level than its own, because shims ignore the configured log level, and
        // containerd warns about every container that exits.
        if last.split(' ').nth(1) == Some("level=info") {
            tracing::debug!("containerd: {last}");
        } else {
            tracing::info!("containerd: {last}");
        }
    }
    last
}

async fn stop(child: &mut Child) {
    if let Some(pid) = child.id() {
        signal(pid, rustix::process::Signal::TERM);
    }
    if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        // This only fails if the process has already exited.
        let _ = child.kill().await;
    }
}

fn signal(pid: u32, signal: rustix::process::Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw) {
        // The process may already have exited.
        let _ = rustix::process::kill_process(pid, signal);
    }
}

#[cfg(test)]
mod tests {
    use super::{Containerd, NodeAgentConfig, Registries, fs, watch};

    #[test]
    fn an_upgraded_node_keeps_its_private_places_until_it_boots_again() {
        let dir = tempfile::tempdir().unwrap();
        let shares = || {
            let mut config = NodeAgentConfig::new("n", [10, 0, 0, 1].into(), "/d".into(), dir.path().into());
            config.containerd.shares_namespaces = true;
            Containerd::new(&mut config, watch::channel(Registries::default()).1, true).unwrap();
            config.containerd.shares_namespaces
        };
        assert!(shares());
        fs::write(
            dir.path().join("containerd.toml"),
            "  netns_mounts_under_state_dir = true\n",
        )
        .unwrap();
        assert!(!shares());
    }
}
