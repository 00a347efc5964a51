//! Examines a containerd that already runs, and stops one without the mark of a daemon, which a person may have started.
//! The kernel tells which process that is, so no file has to be intact.

use super::POLL_INTERVAL;
use nodeagent_server_host::daemon::visible;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};
use tokio::time::{Instant, sleep};

const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops every containerd of this node that runs with the file `config`.
///
/// # Errors
/// When another program listens on `socket`, which a new containerd would replace.
pub(super) async fn stop(program: &Path, config: &Path, socket: &Path) -> io::Result<()> {
    let mut found = started_here(program, config)?;
    if let Some(pid) = listener(socket).await? {
        // A process that is ending has no arguments. One in another PID namespace has the number 0.
        if pid == 0 || (!uses(pid, config)? && !arguments(pid)?.is_empty()) {
            return Err(io::Error::other(format!(
                "process {pid} listens on {}, and isn't this agent's containerd; stop it, or choose another run directory",
                socket.display()
            )));
        }
        found.push(pid);
    }
    for pid in found {
        if uses(pid, config)? {
            tracing::info!(pid, "stopping the containerd of an earlier agent");
            signal(pid, Signal::TERM);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while uses(pid, config)? {
            if Instant::now() > deadline {
                signal(pid, Signal::KILL);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

fn signal(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // The process may already have exited.
        let _ = kill_process(pid, signal);
    }
}

/// Whether the process has the file open that is now at `path`.
pub(super) fn has_open(pid: u32, path: &Path) -> io::Result<bool> {
    let Some(path) = unless_exhausted(path.canonicalize())? else {
        return Ok(false);
    };
    for file in visible(fs::read_dir(format!("/proc/{pid}/fd")))?
        .into_iter()
        .flatten()
    {
        if visible(file.and_then(|file| fs::read_link(file.path())))?.as_ref() == Some(&path) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) async fn listener(socket: &Path) -> io::Result<Option<u32>> {
    let stream = unless_exhausted(tokio::net::UnixStream::connect(socket).await)?;
    Ok(stream.and_then(|stream| stream.peer_cred().ok()?.pid()?.try_into().ok()))
}

/// Takes the result of opening one of containerd's files. A missing or damaged one is `None`, which a restart
/// mends. The agent's own lack of descriptors or memory says nothing about containerd, and stays an error.
pub(super) fn unless_exhausted<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    opened
        .map(Some)
        .or_else(|error| match Errno::from_io_error(&error) {
            Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS) => Err(error),
            _ => Ok(None),
        })
}

/// Also finds a containerd that doesn't listen. That of another node on this machine may have the same
/// arguments, but has another network namespace.
fn started_here(program: &Path, config: &Path) -> io::Result<Vec<u32>> {
    let network = fs::read_link("/proc/thread-self/ns/net")?;
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        if let Ok(pid) = entry?.file_name().to_string_lossy().parse::<u32>()
            && visible(fs::read_link(format!("/proc/{pid}/ns/net")))?.as_ref() == Some(&network)
            && let [name, _flag, file] = &arguments(pid)?[..]
            && (name == program || name.ends_with("containerd"))
            && file == config
        {
            found.push(pid);
        }
    }
    Ok(found)
}

/// Whether the process runs with this configuration file. The PID alone may have been reused.
fn uses(pid: u32, config: &Path) -> io::Result<bool> {
    Ok(arguments(pid)?.iter().any(|word| word == config))
}

/// A process that has ended has no arguments.
fn arguments(pid: u32) -> io::Result<Vec<PathBuf>> {
    let words = support::process::arguments(pid).map_err(|error| {
        io::Error::other(format!(
            "failed to read the arguments of process {pid}, which may be a running containerd: {error}"
        ))
    })?;
    Ok(words.into_iter().map(PathBuf::from).collect())
}

#[cfg(test)]
mod tests {
    use super::{Errno, has_open, stop, unless_exhausted};
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Stdio;
    use tokio::io::AsyncReadExt as _;

    #[test]
    fn only_a_missing_or_damaged_file_counts_against_containerd() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(has_open(std::process::id(), file.path()).unwrap());
        assert!(!has_open(u32::MAX, file.path()).unwrap());
        assert!(!has_open(std::process::id(), &file.path().join("moved")).unwrap());
        unless_exhausted::<()>(Err(Errno::MFILE.into())).unwrap_err();
    }

    #[tokio::test]
    async fn a_silent_predecessor_is_stopped_and_other_programs_are_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("containerd.toml");
        let socket = dir.path().join("containerd.sock");
        std::fs::write(&config, "echo; read line").unwrap();
        let mut children = Vec::new();
        for (name, signal) in [("containerd", Some(15)), ("editor", None)] {
            let mut command = tokio::process::Command::new("sh");
            command
                .arg0(name)
                .arg("-e")
                .arg(&config)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped());
            let mut child = command.spawn().unwrap();
            child.stdout.take().unwrap().read_u8().await.unwrap();
            children.push((child, signal));
        }
        stop("containerd".as_ref(), &config, &socket).await.unwrap();
        for (mut child, signal) in children {
            // Waiting closes the input, which ends a script that still runs.
            assert_eq!(child.wait().await.unwrap().signal(), signal);
        }
        let _foreign = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        stop("containerd".as_ref(), &config, &socket).await.unwrap_err();
    }
}
