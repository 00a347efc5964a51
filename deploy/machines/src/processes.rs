//! Finds and stops the processes that `init`, `join`, `import`, `restore` or `server rejoin` have
//! started on this machine.
//!
//! In a local cluster, machines are namespaces, so other machines' processes are visible too.
//! Only processes in our own network and mount namespaces count, and none of another user.

use crate::cli::operations::{Backup, Command as Operation, Kubeadm, Server};
use crate::cli::{AnyCommand, Cli, Command as Bootstrap};
use crate::systemd::{self, LAST_LINES};
use clap::{CommandFactory as _, Parser as _};
use rustix::fs::Mode;
use std::ffi::OsString;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trireme_config::machine::{Part, config};
use trireme_config::{aliases, config_file};
use trireme_host::files::is_same_file;
use trireme_host::process::{self, Identity};

/// Time for the server and the agent to shut down gracefully.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(40);
const LAST_BYTES: u64 = 16 << 10;
/// The commands that may run a machine's server and agent as child processes.
const SUPERVISING: [&[&str]; 5] = [
    &["init"],
    &["join"],
    &["backup", "restore"],
    &["kubeadm", "import"],
    &["server", "rejoin"],
];

/// A process of this program.
#[derive(Debug, Clone)]
pub struct Running {
    pub identity: Identity,
    words: Vec<String>,
}

impl Running {
    fn from_pid(pid: i32) -> Option<Self> {
        let words = support::process::arguments(pid.cast_unsigned()).ok()?;
        Some(Self {
            identity: Identity::from_pid(pid)?,
            words: words
                .into_iter()
                .map(|word| word.into_string().ok())
                .collect::<Option<_>>()?,
        })
    }

    /// Returns the path `/proc/PID/exe`, through which the running binary can be read even after
    /// its file was replaced.
    pub fn image(&self) -> PathBuf {
        self.entry("exe")
    }

    /// Returns the path of the binary from which the process was started, and would be restarted.
    pub fn program(&self) -> Option<PathBuf> {
        let path = std::fs::read_link(self.image()).ok()?;
        let path = path.to_string_lossy();
        Some(path.strip_suffix(" (deleted)").unwrap_or(&path).into())
    }

    /// Whether the process runs the very file that this one does.
    pub fn is_this_program(&self) -> bool {
        is_same_file(&self.image(), Path::new("/proc/self/exe"))
    }

    /// Returns the last lines of the process's standard error, if that goes to a file.
    pub fn log_tail(&self) -> Option<String> {
        let log = self.entry("fd/2");
        let size = log.metadata().ok().filter(|found| found.is_file())?.len();
        let mut file = std::fs::File::open(log).ok()?;
        let mut end = Vec::new();
        file.seek(SeekFrom::Start(size.saturating_sub(LAST_BYTES))).ok()?;
        file.take(LAST_BYTES).read_to_end(&mut end).ok()?;
        let text = String::from_utf8_lossy(&end);
        let lines: Vec<&str> = text.lines().collect();
        Some(lines[lines.len().saturating_sub(LAST_LINES)..].join("\n"))
    }

    fn entry(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.identity.pid).into()
    }

    fn parent(&self) -> Option<i32> {
        self.identity.parent().map(|parent| parent.pid)
    }

    /// Whether this is a child between `fork` and `exec`, which still has its parent's command line.
    /// Once pids have wrapped around, it is listed before its parent.
    fn is_fork(&self) -> bool {
        let parent = self.parent().and_then(Self::from_pid);
        parent.is_some_and(|parent| parent.words == self.words)
    }

    /// Any user can start a process with a server's command line, also with a program that runs as root. `upgrade`
    /// would then keep that program as the previous binary, and replace it.
    fn is_trusted(&self) -> bool {
        let (Ok(process), Ok(program)) = (self.entry("").metadata(), self.image().metadata()) else {
            return false;
        };
        let own = rustix::process::geteuid().as_raw();
        [0, own].contains(&process.uid()) && !Mode::from_raw_mode(program.mode()).contains(Mode::SUID)
    }

    fn is_here(&self) -> bool {
        ["ns/net", "ns/mnt"].iter().all(|namespace| {
            let own = std::fs::read_link(format!("/proc/self/{namespace}")).ok();
            own.is_some() && own == std::fs::read_link(self.entry(namespace)).ok()
        })
    }

    /// Returns the process's command line, with an alias replaced by the command's name.
    fn command_line(&self) -> Vec<OsString> {
        aliases::resolve(self.words.iter().map(OsString::from).collect())
    }

    /// Returns the process's `--config` file if it runs `part`.
    fn config_of(&self, part: Part) -> Option<PathBuf> {
        match &self.command_line()[..] {
            [_, run, role, flag, file] if run == "run" && role == part.role() && flag == "--config" => {
                Some(file.into())
            }
            _ => None,
        }
    }

    /// Only the command's name is compared, because the process may run a release with other flags.
    fn is_supervising(&self) -> bool {
        let words = self.command_line();
        let is_named = |name: &&[&str]| words.iter().skip(1).take(name.len()).eq(*name);
        SUPERVISING.iter().any(is_named)
    }

    /// Returns the process's PKI directory if it is a command that may supervise a machine.
    fn supervised(&self) -> Option<PathBuf> {
        if !self.is_supervising() || !self.program()?.file_name()?.to_str()?.starts_with("trireme") {
            return None;
        }
        let words = self.command_line();
        // Fall back to the plain arguments, because the command's `--config` file may be gone.
        let words = config_file::expand(&Cli::command(), words.clone()).unwrap_or(words);
        let directories = match Cli::try_parse_from(words).ok()?.command {
            AnyCommand::Bootstrap(Bootstrap::Init(init)) => init.machine.directories,
            AnyCommand::Bootstrap(Bootstrap::Join(join)) => join.machine.directories,
            AnyCommand::Operations(Operation::Backup(Backup::Restore(restore))) => {
                restore.machine.directories
            }
            AnyCommand::Operations(Operation::Kubeadm(Kubeadm::Import(import))) => import.directories,
            AnyCommand::Operations(Operation::Server(Server::Rejoin { directories })) => directories,
            _ => return None,
        };
        Some(directories.pki)
    }
}

fn all() -> impl Iterator<Item = Running> {
    let own = i32::try_from(std::process::id()).unwrap_or_default();
    process::pids()
        .filter(move |pid| *pid != own)
        .filter_map(Running::from_pid)
}

/// Returns the wanted processes of this machine.
fn here(is_wanted: &dyn Fn(&Running) -> bool) -> impl Iterator<Item = Running> {
    // `is_here` comes last, because it also rejects a fork that ended before its parent was read.
    all().filter(move |process| {
        is_wanted(process) && process.is_trusted() && !process.is_fork() && process.is_here()
    })
}

/// Finds the process that runs `part` with this PKI directory.
pub fn for_part(pki: &Path, part: Part) -> Option<Running> {
    let file = config(pki, part);
    let runs_part = |process: &Running| process.config_of(part).as_ref() == Some(&file);
    // Also ask systemd, because settings such as `PrivateTmp` give a unit its own mount namespace.
    let unit_process = || Running::from_pid(systemd::main_pid(pki, part)?).filter(runs_part);
    here(&runs_part).next().or_else(unit_process)
}

/// Finds the child process of `supervisor` that runs `part`, in any namespace.
pub fn below(supervisor: Identity, part: Part) -> Option<Running> {
    all().find(|process| process.config_of(part).is_some() && process.parent() == Some(supervisor.pid))
}

/// Finds the command that runs the machine's parts in the foreground, even while they fail to start.
pub fn supervisor(pki: &Path) -> Option<Running> {
    let parts = [Part::Server, Part::Agent].into_iter();
    let mut parents = parts.filter_map(|part| Running::from_pid(for_part(pki, part)?.parent()?));
    parents
        .find(Running::is_supervising)
        .or_else(|| here(&|process| process.supervised().as_deref() == Some(pki)).next())
}

/// Stops the machine's server and agent, and the supervisor that would restart them. Pods keep running.
pub async fn stop(pki: &Path) -> anyhow::Result<()> {
    if let Some(supervisor) = supervisor(pki) {
        process::end(&[supervisor.identity], STOP_TIMEOUT).await?;
    }
    for part in [Part::Agent, Part::Server] {
        if systemd::program(pki, part).is_some() {
            systemd::stop(part)?;
        }
        if let Some(running) = for_part(pki, part) {
            process::end(&[running.identity], STOP_TIMEOUT).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Running, all, here};
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    #[test]
    fn as_root_no_process_of_another_user_is_found() {
        use std::os::unix::process::CommandExt as _;
        let script = format!("echo; read line; : other {}", std::process::id());
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).uid(65534).current_dir("/");
        let mut shell = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        shell.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let runs_script = |process: &Running| process.words.contains(&script);
        assert_eq!(all().filter(runs_script).count(), 1);
        assert_eq!(here(&runs_script).count(), 0);
        shell.wait().unwrap();
    }

    #[test]
    fn a_forked_child_is_not_taken_for_its_parent() {
        let script = format!("(echo; read line); : {}", std::process::id());
        let mut shell = Command::new("sh")
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        shell.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let runs_script = |process: &Running| process.words.contains(&script);
        assert_eq!(all().filter(runs_script).count(), 2);
        let found: Vec<i32> = here(&runs_script).map(|process| process.identity.pid).collect();
        assert_eq!(found, [shell.id() as i32]);
        // This closes the input, which ends both.
        shell.wait().unwrap();
    }
}
