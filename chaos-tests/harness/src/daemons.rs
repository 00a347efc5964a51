//! Child processes with names and logs.

use crate::host::Daemon;
use crate::nonblocking::until;
use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const LOG_TAIL_BYTES: usize = 2000;

/// They are killed when this is dropped, or when the thread that started them ends.
pub struct Daemons {
    directory: PathBuf,
    temporary: Option<TempDir>,
    children: Vec<(String, Daemon)>,
}

impl Daemons {
    /// The logs stay in `directory`.
    pub fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            temporary: None,
            children: Vec::new(),
        }
    }

    /// The processes work and log in a new directory, which is removed after them.
    pub fn temporary(parent: &Path) -> anyhow::Result<Self> {
        let directory = TempDir::with_prefix_in("trireme-", parent)?;
        let mut daemons = Self::new(directory.path());
        daemons.temporary = Some(directory);
        Ok(daemons)
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// In the order of their starts.
    pub fn pids(&self) -> Vec<u32> {
        self.children.iter().map(|(_, child)| child.0.id()).collect()
    }

    /// A process counts until it is killed, or its exit has been reported.
    pub fn pid(&self, name: &str) -> Option<u32> {
        let (_, child) = self.children.iter().find(|(known, _)| known == name)?;
        Some(child.0.id())
    }

    /// Starts a process. One of the same name is killed first.
    pub fn spawn(
        &mut self,
        name: &str,
        program: impl AsRef<OsStr>,
        args: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> anyhow::Result<()> {
        self.children.retain(|(known, _)| known != name);
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(program).args(args);
        if let Some(directory) = &self.temporary {
            command.current_dir(directory);
        }
        let child = Daemon::spawn(&mut command, &self.log(name))?;
        self.children.push((name.to_owned(), child));
        Ok(())
    }

    /// Repeats `probe` until it succeeds. Fails at once if a process has exited.
    pub async fn ready<T>(&mut self, probe: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
        until("the servers", async || match self.check() {
            Ok(()) => probe().await.map(Ok),
            Err(exited) => Ok(Err(exited)),
        })
        .await?
    }

    /// Fails with the end of its log if a process has exited. Each exit is reported once.
    pub fn check(&mut self) -> anyhow::Result<()> {
        for index in 0..self.children.len() {
            if let Some(status) = self.children[index].1.0.try_wait()? {
                let (name, _) = self.children.remove(index);
                bail!("{name} has exited ({status}):\n{}", self.log_tail(&name));
            }
        }
        Ok(())
    }

    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        self.children.iter().try_for_each(|(name, child)| {
            kill_process(Pid::from_child(&child.0), signal)
                .with_context(|| format!("failed to signal {name}"))
        })
    }

    /// Asks all to stop, and waits until they have.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::TERM)?;
        for (name, child) in &mut self.children {
            until(name, async || child.0.try_wait()?.context("it doesn't stop")).await?;
        }
        self.children.clear();
        Ok(())
    }

    /// Kills all at once, and waits until they have ended.
    pub fn kill(&mut self) {
        let _repeated_by_the_drop = self.signal(Signal::KILL);
        self.children.clear();
    }

    pub fn log(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.log"))
    }

    pub fn log_tail(&self, name: &str) -> String {
        let log = std::fs::read(self.log(name)).unwrap_or_default();
        String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned()
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        // A process that has exited is the likely reason why the run ends.
        if let Err(exited) = self.check() {
            eprintln!("{exited:#}");
        }
        self.kill();
    }
}
