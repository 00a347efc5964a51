//! The process in the container that attends one command of a client, and the client's end of its streams.
//!
//! The engine's `exec` passes on no signals, and leaves its process running when the client disappears.
//! So the command has an `exec` of its own for its standard streams, and the attendant does all else.
//!
//! The process of that `exec` is the command's parent. Over a socket, it gets the signals for the command and
//! reports its exit code. If the connection ends for any reason, the command gets SIGTERM.
//!
//! Paths are relative to the working directory, which is the container's root.

use crate::needs::Needs;
use crate::record::{self, JOBS, Sandbox};
use crate::wire::{self, Contents, Entry, Job, Request};
use crate::{container, relay};
use anyhow::{Context as _, anyhow, bail};
use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read as _, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Output, Stdio};
use std::time::SystemTime;
use tokio::signal::unix::{SignalKind, signal};

const JOB: &str = "job";
const SOCKET: &str = "socket";
const COPIES: &str = "files";
/// The exit code with which `trireme` rejects a command line.
const USAGE_ERROR: i32 = 2;

/// The client's end. The attendant ends when this is dropped.
pub struct Attendant {
    pub id: String,
    /// The directory in the container that stands for the client's root.
    pub root: PathBuf,
    pub input: ChildStdin,
    pub output: BufReader<ChildStdout>,
    process: Child,
}

impl Attendant {
    pub fn start(sandbox: &Sandbox) -> anyhow::Result<Self> {
        let id = format!("{:08x}", record::random());
        let mut command = container::exec(sandbox, &["--interactive"], &["attend", &id])?;
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        // In a group of its own, it survives Ctrl-C.
        let mut process = command
            .process_group(0)
            .spawn()
            .context("failed to start the engine")?;
        let streams = process.stdin.take().zip(process.stdout.take());
        let (input, output) = streams.context("the child process has no streams")?;
        let mut attendant = Self {
            id,
            root: PathBuf::new(),
            input,
            output: BufReader::new(output),
            process,
        };
        match attendant.call(&Request::Greet) {
            Ok(root) => Ok(Self { root, ..attendant }),
            Err(error) => {
                drop((attendant.input, attendant.output));
                let ended = attendant.process.wait_with_output()?;
                let said = String::from_utf8_lossy(&ended.stderr);
                Err(said.lines().next().map_or(error, |line| anyhow!("{line}")))
            }
        }
    }

    pub fn call<T: DeserializeOwned>(&mut self, request: &Request) -> anyhow::Result<T> {
        wire::send(&mut self.input, request)?;
        wire::receive_reply(&mut self.output)
    }

    /// Waits until the attendant has removed its files, or the container has ended.
    pub fn end(mut self) {
        drop((self.input, self.output));
        let _is_gone = self.process.wait();
    }

    /// Waits until the container ends.
    pub fn outlive(mut self) {
        let _is_gone = self.output.read(&mut [0]);
        self.end();
    }
}

/// The attendant's own end.
struct Desk {
    directory: PathBuf,
    /// The files in the directory of copies that the client has as they are.
    known: BTreeMap<PathBuf, SystemTime>,
    /// The socket of the prepared job, and the connection of its parent.
    listener: Option<UnixListener>,
    parent: Option<UnixStream>,
}

/// Answers requests until standard input ends. A command that still runs then gets SIGTERM.
pub fn attend(id: &str) -> anyhow::Result<()> {
    let mut desk = Desk {
        directory: directory(id)?,
        known: BTreeMap::new(),
        listener: None,
        parent: None,
    };
    record::private_directory(&desk.directory.join(COPIES))?;
    let (mut input, mut output) = (io::stdin().lock(), io::stdout().lock());
    let mut outcome = Ok(());
    while outcome.is_ok()
        && let Ok(request) = wire::receive(&mut input)
    {
        outcome = desk.answer(request, &mut input, &mut output);
    }
    desk.hang_up();
    #[cfg(target_os = "linux")]
    disk::remove_tree(&desk.directory)?;
    outcome
}

/// Runs the job of an attendant, and exits with its code. Returns only if that fails.
pub fn run(id: &str) -> anyhow::Result<()> {
    let directory = directory(id)?;
    // Most engines have made this process the leader of a session.
    let _leads_already = rustix::process::setpgid(None, None);
    // The attendant withdraws the job before it looks for this connection, so no signal is lost.
    let mut attendant = UnixStream::connect(socket(&directory)?).context("the command was interrupted")?;
    let job = fs::read(directory.join(JOB)).context("the command was interrupted")?;
    let mut signals = BufReader::new(attendant.try_clone()?);
    let runtime = relay::runtime()?;
    let started = command(serde_json::from_slice(&job)?).spawn();
    let mut child = started.context("failed to start trireme")?;
    // The signals of the group are the command's to handle.
    let _entered = runtime.enter();
    let _caught = [SignalKind::interrupt(), SignalKind::quit(), SignalKind::hangup()].map(signal);
    let pid = Pid::from_child(&child);
    std::thread::spawn(move || {
        while let Ok(number) = wire::receive(&mut signals) {
            // A terminal signals the whole group.
            let _has_ended = match Signal::from_named_raw(number) {
                Some(Signal::TERM) | None => kill_process(pid, Signal::TERM),
                Some(signal) => kill_process_group(getpid(), signal),
            };
        }
        kill_process(pid, Signal::TERM)
    });
    let status = child.wait().context("failed to wait for trireme")?;
    let _nobody_waits = wire::send(&mut attendant, &status.code());
    std::process::exit(status.code().unwrap_or(128 + status.signal().unwrap_or(0)))
}

impl Desk {
    fn answer(
        &mut self,
        request: Request,
        input: &mut impl BufRead,
        output: &mut impl Write,
    ) -> anyhow::Result<()> {
        match request {
            Request::Greet => wire::reply(output, Ok(self.directory.join(COPIES))),
            Request::Directory(path) => wire::reply(output, record::private_directory(&self.copy_of(&path))),
            Request::File(entry) => {
                let mut content = input.take(entry.bytes);
                let stored = self.store(&entry, &mut content);
                io::copy(&mut content, &mut io::sink())?;
                wire::reply(output, stored)
            }
            Request::Ask(job) => wire::reply(output, ask(job)),
            Request::Prepare(job) => {
                wire::reply(output, self.prepare(&job).context("failed to save the command"))
            }
            Request::Signal(number) => {
                if let Some(parent) = self.parent()? {
                    let _has_ended = wire::send(parent, &number);
                }
                Ok(())
            }
            Request::Collect => {
                let code = self.exit_code()?;
                self.hang_up();
                wire::reply(output, Ok(code))?;
                match code {
                    Some(_) => self.send_written(output),
                    None => Ok(()),
                }
            }
            Request::Listen(port, target) => {
                let listening = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(|listener| {
                    std::thread::spawn(move || relay::directly(listener, target));
                });
                wire::reply(output, listening.context("failed to listen in the container"))
            }
            Request::Describe => wire::reply(output, Contents::read(Path::new("."))),
        }
    }

    fn copy_of(&self, path: &Path) -> PathBuf {
        self.directory
            .join(COPIES)
            .join(path.strip_prefix("/").unwrap_or(path))
    }

    fn store(&mut self, entry: &Entry, content: &mut impl io::Read) -> anyhow::Result<()> {
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(entry.mode);
        let mut file = options.open(self.copy_of(&entry.path))?;
        wire::copy(entry, content, &mut file)?;
        // A later write then changes the time, however coarse the clock is.
        file.set_modified(SystemTime::UNIX_EPOCH)?;
        self.known.insert(entry.path.clone(), SystemTime::UNIX_EPOCH);
        Ok(())
    }

    fn send_written(&mut self, output: &mut impl Write) -> anyhow::Result<()> {
        let mut written = Vec::new();
        let mut outcome = self.find_written(Path::new("/"), &mut written);
        for entry in written {
            match File::open(self.copy_of(&entry.path)) {
                Ok(mut file) => {
                    wire::reply(output, Ok(Some(&entry)))?;
                    // This failure ends the attendant. The client would take a reply for the rest of the file.
                    wire::copy(&entry, &mut file, output)?;
                }
                Err(error) => {
                    outcome = Err(error).context(format!("failed to read {}", entry.path.display()))
                }
            }
        }
        wire::reply(output, outcome.map(|()| None::<Entry>))
    }

    fn find_written(&mut self, directory: &Path, written: &mut Vec<Entry>) -> anyhow::Result<()> {
        for copy in record::entries(&self.copy_of(directory))? {
            let path = directory.join(copy.file_name().unwrap_or_default());
            let found = copy.symlink_metadata()?;
            let time = found.modified()?;
            if found.is_dir() {
                self.find_written(&path, written)?;
            } else if found.is_file() && self.known.insert(path.clone(), time) != Some(time) {
                written.push(Entry {
                    path,
                    mode: found.mode() & 0o777,
                    bytes: found.len(),
                });
            }
        }
        Ok(())
    }

    fn prepare(&mut self, job: &Job) -> anyhow::Result<()> {
        self.hang_up();
        let socket = socket(&self.directory)?;
        disk::remove_file(&socket)?;
        let listener = self.listener.insert(UnixListener::bind(socket)?);
        listener.set_nonblocking(true)?;
        Ok(fs::write(self.directory.join(JOB), serde_json::to_vec(job)?)?)
    }

    /// Returns the connection of the job's parent. If there is none yet, the job won't start.
    fn parent(&mut self) -> anyhow::Result<Option<&mut UnixStream>> {
        disk::remove_file(&self.directory.join(JOB))?;
        if let Some(listener) = self.listener.take() {
            match listener.accept() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                accepted => self.parent = Some(accepted?.0),
            }
        }
        Ok(self.parent.as_mut())
    }

    /// The job has no exit code if it was killed or never started, or if it outlives the engine's process.
    fn exit_code(&mut self) -> anyhow::Result<Option<u8>> {
        let Some(parent) = self.parent()? else {
            return Ok(None);
        };
        parent.set_nonblocking(true)?;
        Ok(wire::receive(&mut BufReader::new(parent)).unwrap_or(None))
    }

    fn hang_up(&mut self) {
        (self.listener, self.parent) = (None, None);
    }
}

fn ask(job: Job) -> anyhow::Result<Option<Needs>> {
    let asked = command(job).env(Needs::QUERY, "1").stdin(Stdio::null()).output();
    needs(&asked.context("failed to start trireme")?)
}

/// Returns `None` only if the parser has rejected the command line or printed help, which needs no files.
fn needs(answer: &Output) -> anyhow::Result<Option<Needs>> {
    let said = String::from_utf8_lossy(&answer.stderr);
    match (
        answer.status.code(),
        answer.stdout.first(),
        said.trim().strip_prefix("trireme: "),
    ) {
        (Some(0), Some(b'{'), _) => {
            serde_json::from_slice(&answer.stdout).context("failed to read the needs of the command")
        }
        (Some(0), Some(_), _) | (Some(USAGE_ERROR), ..) => Ok(None),
        (Some(1), _, Some(reason)) => bail!("{reason}"),
        _ => bail!(
            "the container's trireme failed to read the command line ({}): {}",
            answer.status,
            said.trim()
        ),
    }
}

fn command(job: Job) -> Command {
    let mut command = Command::new("trireme");
    command.args(job.arguments).env_clear();
    command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.envs(job.environment);
    if job.directory.is_dir() {
        command.current_dir(job.directory);
    }
    command
}

fn directory(id: &str) -> anyhow::Result<PathBuf> {
    let id = u32::from_str_radix(id, 16).context("invalid id of a command")?;
    Ok(std::env::current_dir()?.join(JOBS).join(format!("{id:08x}")))
}

/// The path is relative, because that of a socket must be short.
fn socket(directory: &Path) -> anyhow::Result<PathBuf> {
    Ok(directory.strip_prefix(std::env::current_dir()?)?.join(SOCKET))
}

#[cfg(test)]
mod tests {
    use super::{Command, needs};

    #[test]
    fn a_crash_is_neither_help_nor_an_invalid_command_line() {
        for (script, expected) in [
            (r#"echo '{"words": ["up"], "paths": []}'"#, "Ok(Some("),
            ("echo Usage", "Ok(None)"),
            ("exit 2", "Ok(None)"),
            ("echo 'trireme: in a.yaml' >&2; exit 1", r#"Err("in a.yaml")"#),
            (r#"echo '{"words": ['"#, "failed to read the needs"),
            ("echo panicked >&2; exit 101", "101): panicked"),
            ("echo Usage; kill -KILL $$", "SIGKILL"),
            ("true", "failed to read the command line"),
        ] {
            let answer = Command::new("/bin/sh").args(["-c", script]).output().unwrap();
            let found = format!("{:?}", needs(&answer).map_err(|error| error.to_string()));
            assert!(found.contains(expected), "{script}: {found}");
        }
    }
}
