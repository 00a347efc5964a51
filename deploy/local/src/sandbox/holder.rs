//! The process inside a user's namespaces, which runs commands and opens sockets for those outside.

use super::wire::{self, Job, SOCKETS_INSIDE, ToHolder};
use anyhow::{Context as _, anyhow};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use trireme_host::process;
use trireme_host::runtime::single_threaded;
use trireme_launcher::{Contents, HOLDER};

/// The arguments for `sh` that make it the first process, followed by the holder's program.
/// As it waits for the holder, the shell also reaps orphans.
pub const INIT: [&str; 2] = ["-c", "\"$0\" enclosure hold; exit"];
/// A fault may drop the packets of a connection that its client has long given up.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

pub fn hold() -> anyhow::Result<()> {
    process::allow_many_open_files();
    std::thread::spawn(|| {
        let _ended = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
    single_threaded()?.block_on(async {
        let path = Path::new(SOCKETS_INSIDE).join(HOLDER);
        let listener =
            UnixListener::bind(&path).with_context(|| format!("failed to listen on {}", path.display()))?;
        println!("{}", wire::READY);
        loop {
            let (stream, _) = listener.accept().await.context("failed to accept a request")?;
            tokio::spawn(answer(stream));
        }
    })
}

async fn answer(mut stream: UnixStream) -> anyhow::Result<()> {
    let socket = match wire::receive(&mut stream).await? {
        (ToHolder::Run(job), streams) => {
            let code = run(job, streams, &mut stream).await;
            return wire::reply(&mut stream, code, &[]).await;
        }
        (ToHolder::Describe, _) => {
            return wire::reply(&mut stream, Contents::read(Path::new("/")), &[]).await;
        }
        (ToHolder::Dial(target), _) => {
            let dial = async {
                anyhow::Ok(
                    timeout(CONNECT_TIMEOUT, TcpStream::connect(target))
                        .await??
                        .into_std()?,
                )
            };
            dial.await.map(OwnedFd::from)
        }
        (ToHolder::Listen(port), _) => {
            let listen =
                async { anyhow::Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?.into_std()?) };
            listen.await.map(OwnedFd::from)
        }
    };
    match socket {
        Ok(socket) => wire::reply(&mut stream, Ok(()), &[socket.as_fd()]).await,
        Err(error) => wire::reply::<()>(&mut stream, Err(error), &[]).await,
    }
}

/// Runs a command and passes its caller's signals on. If the caller disappears, the command gets SIGTERM.
async fn run(job: Job, streams: Vec<OwnedFd>, caller: &mut UnixStream) -> anyhow::Result<u8> {
    let mut child = start(job, streams)?;
    let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    let pid = pid.context("the command has no process id")?;
    let mut is_attended = true;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status.context("failed to wait for the command")?,
            number = caller.read_u8(), if is_attended => {
                is_attended = number.is_ok();
                // The child isn't reaped yet, so the pid is still its own.
                // A terminal signals the whole group.
                let _ended = match number.ok().and_then(|number| Signal::from_named_raw(number.into())) {
                    Some(Signal::TERM) | None => kill_process(pid, Signal::TERM),
                    Some(signal) => kill_process_group(pid, signal),
                };
            }
        }
    };
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

fn start(job: Job, streams: Vec<OwnedFd>) -> anyhow::Result<Child> {
    let [input, output, errors] =
        <[OwnedFd; 3]>::try_from(streams).map_err(|_| anyhow!("the command has no streams"))?;
    let mut command = Command::new(&job.program);
    command.args(job.arguments).env_clear();
    command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.envs(job.environment);
    let directory = Some(Path::new(&job.directory)).filter(|directory| directory.is_dir());
    command
        .current_dir(directory.unwrap_or(Path::new("/")))
        .process_group(0);
    let started = command.stdin(input).stdout(output).stderr(errors).spawn();
    started.with_context(|| format!("failed to start {}", job.program.display()))
}
