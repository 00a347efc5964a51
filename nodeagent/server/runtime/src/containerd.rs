//! A private containerd: its configuration, its process and its images.
//!
//! - It runs in the agent's network namespace with its own root, state and socket.
//! - If it dies, it is started again. Pods aren't affected, because their shims keep running.
//! - It outlives the agent, because it drains the containers' output and notes their exit codes. The next
//!   agent adopts it if it works, and if nothing has changed that it reads at its start.
//! - Its warnings and errors go to the agent's log.

mod adoption;
mod builtin;
mod configuration;
mod images;
mod importer;
mod predecessor;
pub mod se_linux;
pub mod snapshotter;
mod without_cgroups;

pub use images::{Preload, import_archive, preload, sync_images};
pub use importer::Importer;

use crate::migrations;
use crate::runtime::{CriRuntime, Runtime as _};
use nodeagent_core::Registries;
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::daemon::{Daemon, Process, Revision};
use nodeagent_server_host::foreign_files;
use nodeagent_server_host::host::NodeHost;
use nodeagent_server_host::host::network::{cni_directories, tools};
use nodeagent_server_host::programs::{self, Version};
use nodeagent_server_host::small_pages;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Delay before a restart: long enough to avoid a busy loop, and short compared with the start of a pod.
const RESTART_DELAY: Duration = Duration::from_millis(200);

/// The variables that containerd or Go's library reads have one of these in their names.
const VARIABLES: [&str; 5] = ["TMPDIR", "_PROXY", "SSL_CERT_", "CONTAINERD_", "GODEBUG"];
/// The machine's trusted certificates, which containerd reads only once.
const TRUST_STORES: [&str; 3] = [
    "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
];
const PID_FILE: &str = "containerd.pid";
const DATABASE: &str = "io.containerd.metadata.v1.bolt/meta.db";

fn daemon(data_dir: &Path) -> Daemon {
    Daemon::new("containerd", data_dir)
}

/// Stops the private containerd of a node that now uses the machine's runtime.
pub async fn stop(data_dir: &Path) -> io::Result<()> {
    for process in daemon(data_dir).find()? {
        process.stop().await;
    }
    Ok(())
}

/// Keeps the program of a running containerd that is of a later line than the configured one. An earlier line
/// can't take over its shims, so the node changes at its next boot.
pub async fn keep_later_program(config: &mut NodeAgentConfig) -> io::Result<()> {
    let line = async |program: &Path| {
        let version = Version::find(&print_version(program).await.ok()?)?;
        Some((version.0, version.1))
    };
    for process in daemon(&config.data_dir).find()? {
        let Ok(link) = fs::read_link(format!("/proc/{}/exe", process.pid())) else {
            continue;
        };
        // An update of its package may have replaced the file.
        let running = PathBuf::from(link.to_string_lossy().trim_end_matches(" (deleted)"));
        let configured = &config.containerd.program;
        let is_configured =
            programs::find(&configured.to_string_lossy()).is_some_and(|found| found == running);
        if !is_configured && line(&running).await > line(configured).await {
            tracing::info!(program = %running.display(), "keeping a later containerd until the next boot");
            config.containerd.program = running;
        }
    }
    Ok(())
}

async fn print_version(program: &Path) -> io::Result<String> {
    let mut command = tokio::process::Command::new(program);
    Ok(tools::run_command(command.arg("--version"), "").await?.output)
}

/// Makes the next agent restart the private containerd instead of adopting it.
pub async fn distrust(config: &NodeAgentConfig, host: &dyn NodeHost) {
    if config.external_runtime.is_none()
        && let Err(error) = host.remove_tree(&config.run_dir.join(PID_FILE)).await
    {
        tracing::warn!(%error, "failed to remove containerd's PID file");
    }
}

pub struct Containerd {
    config: NodeAgentConfig,
    may_lower_scores: bool,
    config_file: PathBuf,
    /// It names the process that the next agent may adopt.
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
        migrations::remove_log(&config_file)?;
        cni_directories::prepare(config)?;
        let pid_file = config.run_dir.join(PID_FILE);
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

    /// Returns an earlier agent's containerd if that can stay, and stops any other.
    ///
    /// # Errors
    /// When the configuration is invalid or can't be written, another program has the socket, or a running
    /// containerd can't be examined.
    pub async fn adopt(&self) -> io::Result<Option<Process>> {
        let settings = self.registries.borrow().clone();
        let revision = self.configure(&settings).await?;
        let mut adopted = None;
        for mut process in daemon(&self.config.data_dir).find()? {
            let pid = process.pid();
            let is_current = process.has(&revision);
            if is_current && self.works(&mut process).await? {
                tracing::info!(pid, "adopted the running containerd");
                adopted = Some(process);
            } else {
                self.check_configuration().await?;
                let why = if is_current {
                    "it doesn't work"
                } else {
                    "its program or settings have changed"
                };
                tracing::info!(pid, "restarting containerd because {why}");
                process.stop().await;
            }
        }
        if adopted.is_none() {
            predecessor::stop(&self.config.containerd.program, &self.config_file, &self.socket).await?;
        }
        Ok(adopted)
    }

    /// A mistake in a drop-in file must not cost the pods the containerd that they have.
    async fn check_configuration(&self) -> io::Result<()> {
        let mut command = tokio::process::Command::new(&self.config.containerd.program);
        command
            .arg("--config")
            .arg(&self.config_file)
            .args(["config", "dump"]);
        let outcome = tools::run_command(&mut command, "").await?;
        if outcome.success {
            Ok(())
        } else {
            Err(io::Error::other(format!(
                "its configuration is invalid: {}",
                outcome.errors.trim()
            )))
        }
    }

    /// Whether the process serves our socket from our data, which an operator may have moved away.
    async fn works(&self, process: &mut Process) -> io::Result<bool> {
        let pid = process.pid();
        let runtime = CriRuntime::new(&self.socket);
        let noted = predecessor::unless_exhausted(fs::read_to_string(&self.pid_file))?;
        let is_in_place = noted == Some(pid.to_string())
            && predecessor::has_open(pid, &self.config.runtime_dir().join(DATABASE))?
            && predecessor::listener(&self.socket).await? == Some(pid);
        if !is_in_place {
            return Ok(false);
        }
        Ok(tokio::select! {
            biased;
            _ = process.exited() => false,
            serves = adoption::serves(|| runtime.health(), || runtime.list_pods()) => serves,
        })
    }

    /// Keeps containerd running until dropped, and leaves it running then.
    /// `ready` is called once, when it first serves the CRI.
    ///
    /// # Errors
    /// When it cannot be started at all.
    pub async fn supervise(&self, adopted: Option<Process>, ready: impl FnOnce()) -> io::Result<!> {
        let mut registries = self.registries.clone();
        let mut settings = registries.borrow_and_update().clone();
        configuration::write_hosts(&self.hosts_dir, &settings)?;
        let mut process = match adopted {
            Some(process) => process,
            None => self.start(&settings).await?,
        };
        ready();
        loop {
            tokio::select! {
                biased;
                exit = process.exited() => tracing::warn!("restarting containerd, which exited {exit}"),
                Ok(()) = registries.changed() => {
                    let before = std::mem::replace(&mut settings, registries.borrow_and_update().clone());
                    if let Err(error) = configuration::write_hosts(&self.hosts_dir, &settings) {
                        tracing::error!(%error, "failed to write the settings for registries");
                    }
                    if before.proxy_variables() == settings.proxy_variables() {
                        continue;
                    }
                    tracing::info!("restarting containerd because its proxy settings have changed");
                    process.stop().await;
                }
            }
            process = loop {
                sleep(RESTART_DELAY).await;
                match self.start(&settings).await {
                    Ok(next) => break next,
                    Err(error) => tracing::error!(%error, "failed to start containerd"),
                }
            };
        }
    }

    /// Writes the configuration. The installed version and the drop-in files may have changed
    /// since the last start. Returns the revision of a containerd that starts now.
    async fn configure(&self, registries: &Registries) -> io::Result<Revision> {
        let own = &self.config.containerd;
        let printed = print_version(&own.program).await?;
        let version = Version::find(&printed).unwrap_or(configuration::OLDEST);
        let imports = configuration::imports(own, version)?;
        let text = configuration::text(&self.config, version, &imports, self.may_lower_scores);
        configuration::write(&self.config_file, &text)?;
        if !nodeagent_server_host::host::Cgroups::are_available() {
            without_cgroups::write(&self.config)?;
        }

        let program = programs::find(&own.program.to_string_lossy()).unwrap_or_else(|| own.program.clone());
        let mut revision = surroundings()?.with(printed).with_file(program).with(text);
        for (name, value) in registries.proxy_variables() {
            revision = revision.with(name).with(value);
        }
        let drop_ins = own.drop_ins.iter().flat_map(fs::read_dir).flatten().flatten();
        let drop_ins: BTreeSet<_> = drop_ins.map(|entry| entry.path()).collect();
        Ok(drop_ins.into_iter().fold(revision, Revision::with_file))
    }

    async fn start(&self, registries: &Registries) -> io::Result<Process> {
        let revision = self.configure(registries).await?;
        let mut command = Command::new(&self.config.containerd.program);
        for (name, value) in registries.proxy_variables() {
            command.env(name, value).env_remove(name.to_lowercase());
        }
        command
            .arg("--config")
            .arg(&self.config_file)
            .stdout(Stdio::null());
        let mut process =
            small_pages::as_inherited(|| daemon(&self.config.data_dir).start(command, &revision))?;
        self.note_pid(process.pid());
        let runtime = CriRuntime::new(&self.socket);
        let serving = async {
            let deadline = Instant::now() + START_TIMEOUT;
            while runtime.health().await.is_err() {
                if Instant::now() > deadline {
                    return false;
                }
                sleep(POLL_INTERVAL).await;
            }
            true
        };
        tokio::select! {
            biased;
            exit = process.exited() => Err(io::Error::other(format!("containerd exited during startup {exit}"))),
            serves = serving => {
                if serves {
                    return Ok(process);
                }
                process.stop().await;
                Err(io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for containerd to serve the CRI"))
            }
        }
    }

    fn note_pid(&self, pid: u32) {
        if let Err(error) = disk::write(&self.pid_file, pid.to_string().as_bytes(), 0o644) {
            tracing::warn!(%error, "failed to write containerd's PID file");
        }
    }
}

/// Returns what containerd gets from the agent's process and from the machine.
fn surroundings() -> io::Result<Revision> {
    let mounts = fs::read_link("/proc/thread-self/ns/mnt")?;
    let mut revision = Revision::default()
        .with(mounts.as_os_str().as_encoded_bytes())
        .with(fs::read("/proc/self/limits")?);
    for (name, value) in std::env::vars_os().collect::<BTreeSet<_>>() {
        let name = name.to_string_lossy().to_uppercase();
        if name == "PATH" || VARIABLES.iter().any(|part| name.contains(part)) {
            revision = revision.with(name).with(value.as_encoded_bytes());
        }
    }
    Ok(TRUST_STORES.into_iter().fold(revision, Revision::with_file))
}
