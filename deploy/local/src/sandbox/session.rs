//! A command's stay in a user's own namespaces: opens them, runs the command there, and closes them if
//! nothing needs them.

use super::wire::{self, Greeting, Job, ToHolder, ToSupervisor};
use super::{mounts, namespaces, supervisor};
use anyhow::{Context as _, bail};
use chaos_runner::interrupts::Interrupts;
use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;
use trireme_host::files;
use trireme_launcher::{Contents, HOLDER, INSIDE, Kind, Needs, SUPERVISOR, Sandbox, Streams, take_turn};

pub struct Session {
    sandbox: Sandbox,
    greeting: Greeting,
    presence: File,
}

impl Session {
    /// Opens the sandbox. If it doesn't exist, creates one of the kind `new`.
    pub async fn begin(name: &str, new: Option<Kind>, needs: &Needs) -> anyhow::Result<Self> {
        let _turn = take_turn()?;
        let (sandbox, is_new) = Sandbox::find_or_create(name, new)?;
        if let Err(error) = open(&sandbox, needs) {
            if is_new {
                sandbox.forget()?;
            }
            return Err(error);
        }
        Ok(Self {
            presence: sandbox.enter()?,
            greeting: wire::call(&sandbox, SUPERVISOR, &ToSupervisor::Greet).await?.0,
            sandbox,
        })
    }

    /// Prints what the cluster can't do in this sandbox.
    pub fn warn(&self) {
        for warning in &self.greeting.warnings {
            eprintln!("warning: {warning}");
        }
    }

    /// Runs `trireme` inside, and returns its exit code.
    pub async fn run(&self, arguments: Vec<OsString>, [input, output]: Streams<'_>) -> anyhow::Result<u8> {
        let job = self.job(arguments)?;
        let mut stream = wire::connect(&self.sandbox, HOLDER)?;
        let errors = std::io::stderr();
        wire::send(&mut stream, &ToHolder::Run(job), &[input, output, errors.as_fd()]).await?;
        pass_signals(&mut stream).await?;
        let reply = wire::receive_reply(&mut stream).await;
        let (code, _) =
            reply.with_context(|| format!("failed to run the command in cluster `{}`", self.sandbox.name))?;
        Ok(code)
    }

    fn job(&self, arguments: Vec<OsString>) -> anyhow::Result<Job> {
        let mut environment = namespaces::environment();
        // containerd would keep files there, but a logout removes this directory.
        environment.retain(|(name, _)| name != "XDG_RUNTIME_DIR");
        environment.extend([
            (
                INSIDE.into(),
                format!("127.0.0.1:{}", self.greeting.api_port).into(),
            ),
            // With this variable, containerd and the agent don't try to load AppArmor profiles.
            ("container".into(), "trireme".into()),
        ]);
        Ok(Job {
            program: std::env::current_exe()?.into(),
            arguments,
            environment,
            directory: std::env::current_dir().unwrap_or_default().into(),
        })
    }

    /// Closes the sandbox unless its cluster runs. Other sessions keep it open, except after a deletion.
    pub async fn end(self, has_deleted: bool) -> anyhow::Result<()> {
        let _turn = take_turn()?;
        let is_last = self.presence.try_lock().is_ok();
        // The next session must not find this one's lock when it gets its turn.
        drop(self.presence);
        let sandbox = &self.sandbox;
        if !(is_last || has_deleted) || !wire::is_supervised(sandbox) {
            return Ok(());
        }
        let (contents, _): (Contents, _) = wire::call(sandbox, HOLDER, &ToHolder::Describe).await?;
        if contents.is_running {
            return Ok(());
        }
        wire::call::<()>(sandbox, SUPERVISOR, &ToSupervisor::Close).await?;
        if !contents.has_files {
            sandbox.forget()?;
        }
        Ok(())
    }
}

/// Starts the supervisor, unless it runs.
fn open(sandbox: &Sandbox, needs: &Needs) -> anyhow::Result<()> {
    needs.files()?.iter().try_for_each(|file| mounts::admit(file))?;
    if wire::is_supervised(sandbox) {
        return Ok(());
    }
    let mut command = Command::new("setsid");
    command.arg(std::env::current_exe()?);
    command
        .args(["enclosure", "keep", &sandbox.name])
        .current_dir("/");
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let started = command.stderr(files::create_secret(&sandbox.log())?).spawn();
    let mut child = started.context("failed to start setsid")?;
    if supervisor::read_line(&mut child)? != wire::READY {
        child.wait()?;
        let log = files::read(&sandbox.log())?;
        let said: Vec<_> = log
            .lines()
            .map(|line| line.trim_start_matches("trireme: "))
            .collect();
        bail!(
            "failed to start the user namespace of cluster `{}`: {}",
            sandbox.name,
            said.join("\n")
        );
    }
    Ok(())
}

/// Sends this process's signals to the command, until the holder replies.
async fn pass_signals(stream: &mut UnixStream) -> anyhow::Result<()> {
    let mut interrupts = Interrupts::catch()?;
    loop {
        let has_reply = || Ok(rustix::net::recv(&*stream, &mut [0], rustix::net::RecvFlags::PEEK).map(drop)?);
        let kind = tokio::select! {
            _ = stream.async_io(Interest::READABLE, has_reply) => return Ok(()),
            kind = interrupts.next() => kind,
        };
        let _has_ended = stream.write_u8(u8::try_from(kind.as_raw_value())?).await;
    }
}
