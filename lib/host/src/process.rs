//! Starts, finds and stops the background processes of a cluster.
//!
//! - A process is identified by its pid *and* its start time, so that a reused pid isn't mistaken for it.
//!   Signals are sent through a pidfd, and the start time is checked after the pidfd is opened.
//! - Processes are never selected by name. The remaining processes of a node (runtime, shims, containers) are
//!   found by their network namespace and their parents.
//! - Each process has one log file, which is rotated when it is large.

use crate::files;
use anyhow::{Context as _, bail};
use rustix::process::{
    Pid, PidfdFlags, Resource, Signal, getrlimit, pidfd_open, pidfd_send_signal, setrlimit,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::time::Instant;

/// A log that exceeds this size is rotated to `.log.1` when its process starts.
const LOG_LIMIT_BYTES: u64 = 32 << 20;
/// The limit on open files that the systemd units also set.
const OPEN_FILES: u64 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Identifies a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Identity {
    pub pid: i32,
    /// Start time in clock ticks since boot: field 22 of `/proc/PID/stat`.
    start_time: u64,
}

impl Identity {
    /// Identifies the process that currently has this pid. Returns `None` if there is none, or only a zombie.
    pub fn from_pid(pid: i32) -> Option<Self> {
        let stat = Stat::read(pid)?;
        (!stat.ended).then_some(Self {
            pid,
            start_time: stat.start_time,
        })
    }

    pub fn is_alive(self) -> bool {
        Self::from_pid(self.pid) == Some(self)
    }

    /// Whether the process is suspended, as by SIGSTOP.
    pub fn is_stopped(self) -> bool {
        Stat::read(self.pid).is_some_and(|stat| stat.start_time == self.start_time && stat.stopped)
    }

    pub fn parent(self) -> Option<Self> {
        let stat = Stat::read(self.pid).filter(|stat| stat.start_time == self.start_time)?;
        Self::from_pid(stat.parent)
    }

    /// Sends `signal`. Does nothing if the process has exited.
    pub fn signal(self, signal: Signal) {
        if let Some(fd) = self.open() {
            // Ignore the error, because the process may exit between the check and the signal.
            let _gone = pidfd_send_signal(&fd, signal);
        }
    }

    /// Opens a pidfd for this process. The identity is checked afterwards, so the pidfd can't
    /// refer to a reused pid.
    fn open(self) -> Option<OwnedFd> {
        let fd = pidfd_open(Pid::from_raw(self.pid)?, PidfdFlags::empty()).ok()?;
        self.is_alive().then_some(fd)
    }
}

/// The fields of `/proc/PID/stat` that this module uses (proc_pid_stat(5)).
struct Stat {
    parent: i32,
    group: u32,
    start_time: u64,
    /// Whether all threads have exited, but the process hasn't been reaped yet.
    ended: bool,
    stopped: bool,
}

impl Stat {
    fn read(pid: i32) -> Option<Self> {
        Self::parse(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        // The command name may contain spaces and parentheses, so split at the last `)`.
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let state = *fields.first()?;
        // The state is that of the main thread. The others keep the process's files, locks and
        // ports until they exit.
        let threads: u32 = fields.get(17)?.parse().ok()?;
        Some(Self {
            ended: matches!(state, "Z" | "X") && threads <= 1,
            stopped: state == "T",
            parent: fields.get(1)?.parse().ok()?,
            // A process that is being reaped has -1.
            group: fields.get(2)?.parse().unwrap_or(0),
            start_time: fields.get(19)?.parse().ok()?,
        })
    }
}

/// Whether a process of this process group is still running.
pub fn is_group_alive(group: u32) -> bool {
    pids()
        .filter_map(Stat::read)
        .any(|stat| stat.group == group && !stat.ended)
}

/// How to start a process.
pub struct Launch<'a> {
    /// Name of the process, also used for its record file and log file.
    pub name: &'a str,
    /// Arguments for `nsenter` that select the namespaces to enter.
    pub entrance: Vec<String>,
    pub program: &'a Path,
    pub args: Vec<String>,
    /// Environment variables to set in addition to the inherited ones.
    pub environment: Vec<(&'static str, String)>,
}

/// The background processes of one local cluster.
pub struct Processes {
    records: PathBuf,
    logs: PathBuf,
}

impl Processes {
    pub fn new(run_directory: &Path, logs: &Path) -> Self {
        Self {
            records: run_directory.join("processes"),
            logs: logs.to_owned(),
        }
    }

    /// Returns the named process if it is running.
    pub fn find(&self, name: &str) -> Option<Identity> {
        let text = std::fs::read_to_string(self.record(name)).ok()?;
        serde_json::from_str::<Identity>(&text)
            .ok()
            .filter(|identity| identity.is_alive())
    }

    pub fn log(&self, name: &str) -> PathBuf {
        self.logs.join(format!("{name}.log"))
    }

    /// Starts the process unless it is already running. It keeps running after this command exits.
    pub fn start(&self, launch: &Launch<'_>) -> anyhow::Result<Identity> {
        if let Some(running) = self.find(launch.name) {
            return Ok(running);
        }
        files::private_directory(&self.records)?;
        files::private_directory(&self.logs)?;
        let log = self.open_log(launch.name)?;
        allow_many_open_files();
        // setsid and nsenter both exec the next program, so the pid stays the same.
        // `ip netns exec` isn't used, because it would also change the mount namespace and hide the cgroups.
        let mut command = Command::new("setsid");
        if !launch.entrance.is_empty() {
            command.arg("nsenter").args(&launch.entrance).arg("--");
        }
        let child = command
            .arg(launch.program)
            .args(&launch.args)
            .envs(launch.environment.iter().map(|(name, value)| (name, value)))
            // This variable selects a cluster for the user's commands.
            // Processes inside the cluster must not inherit it.
            .env_remove("TRIREME_PROFILE")
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("failed to start {}", launch.name))?;
        let pid = i32::try_from(child.id()).context("the process id is out of range")?;
        let Some(identity) = Identity::from_pid(pid) else {
            bail!(
                "{} exited right after its start{}",
                launch.name,
                self.log_tail(launch.name)
            );
        };
        let record = serde_json::to_vec(&identity)?;
        files::write(&self.record(launch.name), &record, files::PUBLIC)?;
        Ok(identity)
    }

    /// Sends SIGTERM to the process without waiting for it to exit.
    pub fn ask_to_stop(&self, name: &str) {
        if let Some(identity) = self.find(name) {
            identity.signal(Signal::TERM);
        }
    }

    /// Sends SIGTERM, and SIGKILL after `time_limit`. Returns when the process is gone.
    ///
    /// # Errors
    /// Fails if the process survives SIGKILL.
    pub async fn stop(&self, name: &str, time_limit: Duration) -> anyhow::Result<()> {
        if let Some(identity) = self.find(name) {
            end(&[identity], time_limit)
                .await
                .with_context(|| format!("failed to stop {name}"))?;
        }
        match std::fs::remove_file(self.record(name)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).with_context(|| format!("failed to remove the pid file of {name}"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the last lines of the process's log, formatted for an error message.
    pub fn log_tail(&self, name: &str) -> String {
        let log = self.log(name);
        match std::fs::read(&log) {
            Ok(bytes) => {
                let text = String::from_utf8_lossy(&bytes);
                let lines: Vec<&str> = text.lines().collect();
                let from = lines.len().saturating_sub(15);
                format!(
                    "\n--- last lines of {}\n{}\n---",
                    log.display(),
                    lines[from..].join("\n")
                )
            }
            Err(_) => format!(" (no log at {})", log.display()),
        }
    }

    fn open_log(&self, name: &str) -> anyhow::Result<File> {
        let path = self.log(name);
        if path
            .metadata()
            .is_ok_and(|metadata| metadata.len() > LOG_LIMIT_BYTES)
        {
            std::fs::rename(&path, path.with_extension("log.1"))?;
        }
        File::options()
            .create(true)
            .append(true)
            .mode(files::SECRET)
            .open(&path)
            .with_context(|| format!("failed to open {}", path.display()))
    }

    fn record(&self, name: &str) -> PathBuf {
        self.records.join(format!("{name}.json"))
    }
}

/// Raises the limit on open files of this process and its future children, as far as the hard limit allows.
/// A shell's usual 1,024 are too few for a server, which has a connection to each node.
pub fn allow_many_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    let most = limit.maximum.map_or(OPEN_FILES, |hard| hard.min(OPEN_FILES));
    limit.current = limit.current.map(|current| current.max(most));
    // After a failure, the old limit holds.
    let _refused = setrlimit(Resource::Nofile, limit);
}

/// Terminates processes: sends SIGTERM, and SIGKILL after `time_limit`.
///
/// # Errors
/// Fails in the same cases as [`kill`].
pub async fn end(processes: &[Identity], time_limit: Duration) -> anyhow::Result<()> {
    for process in processes {
        process.signal(Signal::TERM);
    }
    if gone(processes, time_limit).await {
        return Ok(());
    }
    kill(processes).await
}

/// Kills processes, and waits until they are gone.
///
/// # Errors
/// Fails if a process still exists after five seconds, which means that it is stuck in the kernel.
pub async fn kill(processes: &[Identity]) -> anyhow::Result<()> {
    for process in processes {
        process.signal(Signal::KILL);
    }
    if !gone(processes, Duration::from_secs(5)).await {
        let left: Vec<i32> = processes.iter().filter(|p| p.is_alive()).map(|p| p.pid).collect();
        bail!("processes {left:?} didn't exit");
    }
    Ok(())
}

async fn gone(processes: &[Identity], time_limit: Duration) -> bool {
    let deadline = Instant::now() + time_limit;
    while processes.iter().any(|process| process.is_alive()) {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

/// Returns every process in the named network namespace and all their descendants: a node's agent, its
/// container runtime, the shims and the containers.
pub fn namespace_processes(namespace: &str) -> Vec<Identity> {
    let Ok(inode) = std::fs::metadata(format!("/run/netns/{namespace}")).map(|m| m.ino()) else {
        return Vec::new();
    };
    let parents = parents();
    let inside: BTreeSet<i32> = parents
        .keys()
        .copied()
        .filter(|pid| std::fs::metadata(format!("/proc/{pid}/ns/net")).is_ok_and(|m| m.ino() == inode))
        .collect();
    // Exclude this process, which may itself run inside the namespace.
    let own = i32::try_from(std::process::id()).unwrap_or_default();
    with_descendants(inside, &parents)
        .into_iter()
        .filter(|pid| *pid != own)
        .filter_map(Identity::from_pid)
        .collect()
}

/// Returns the descendants of each of these processes, at one moment. A process that has exited has none.
pub fn descendants(ancestors: &[Identity]) -> Vec<Vec<Identity>> {
    let parents = parents();
    let of = |ancestor: &Identity| {
        let family = with_descendants(
            ancestor
                .is_alive()
                .then_some(ancestor.pid)
                .into_iter()
                .collect::<BTreeSet<_>>(),
            &parents,
        );
        family
            .into_iter()
            .filter(|pid| *pid != ancestor.pid)
            .filter_map(Identity::from_pid)
            .collect()
    };
    ancestors.iter().map(of).collect()
}

fn parents() -> BTreeMap<i32, i32> {
    pids()
        .filter_map(|pid| Some((pid, Stat::read(pid)?.parent)))
        .collect()
}

fn with_descendants(mut set: BTreeSet<i32>, parents: &BTreeMap<i32, i32>) -> BTreeSet<i32> {
    loop {
        let children: Vec<i32> = parents
            .iter()
            .filter(|(pid, parent)| set.contains(parent) && !set.contains(pid))
            .map(|(pid, _)| *pid)
            .collect();
        if children.is_empty() {
            return set;
        }
        set.extend(children);
    }
}

/// Returns the ids of all processes.
pub fn pids() -> impl Iterator<Item = i32> {
    std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::{Identity, Stat, end, with_descendants};
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    #[test]
    fn a_name_with_blanks_and_parentheses_does_not_shift_the_fields() {
        let fields: Vec<String> = (3..=52).map(|n| n.to_string()).collect();
        let stat = Stat::parse(&format!("1 (a) b) S 77 {}", fields[2..].join(" "))).expect("a stat line");
        assert_eq!((stat.parent, stat.start_time, stat.ended), (77, 22, false));
    }

    #[test]
    fn a_zombie_has_ended_only_with_its_last_thread() {
        let ended = |threads: u32| {
            let line = format!("1 (a) Z {}{threads} 0 22", "0 ".repeat(16));
            Stat::parse(&line).expect("a stat line").ended
        };
        assert_eq!([1, 2].map(ended), [true, false]);
    }

    #[test]
    fn a_pid_with_another_start_time_is_not_ours() {
        let mut identity = Identity::from_pid(std::process::id() as i32).expect("we run");
        assert!(identity.is_alive());
        identity.start_time += 1;
        assert!(!identity.is_alive());
    }

    #[test]
    fn grandchildren_belong_to_the_family() {
        let parents = BTreeMap::from([(2, 1), (3, 2), (4, 3), (5, 1)]);
        assert_eq!(
            with_descendants(BTreeSet::from([2]), &parents),
            BTreeSet::from([2, 3, 4])
        );
    }

    #[tokio::test]
    async fn a_process_that_ignores_requests_is_ended_all_the_same() {
        let mut child = std::process::Command::new("sh")
            .args(["-c", "trap '' TERM; while :; do sleep 0.1; done"])
            .spawn()
            .expect("a shell");
        let identity = Identity::from_pid(child.id() as i32).expect("it runs");
        end(&[identity], Duration::from_millis(300)).await.expect("ended");
        assert!(!identity.is_alive());
        child.wait().expect("collected");
    }
}
