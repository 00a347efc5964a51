//! The processes of a run. Each machine has its own, and starts them with the same commands at every boot.

use crate::places::Places;
use anyhow::{Context as _, anyhow};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};

/// Sets the host name of the machine and then runs the program.
const IN_PLACE: &str = "echo \"$0\" > /proc/sys/kernel/hostname && exec setpriv --pdeathsig KILL \"$@\"";

/// A command line.
#[derive(Debug, Clone)]
pub struct Launch {
    /// The name of the log file.
    pub name: String,
    pub program: OsString,
    pub words: Vec<OsString>,
}

/// A process that has ended by itself.
#[derive(Debug)]
pub struct Ended {
    pub place: usize,
    pub what: String,
}

/// All processes. They are killed when this is dropped or when this program dies.
pub struct Processes<'p> {
    places: &'p Places,
    /// The commands of each machine.
    launches: Vec<Vec<Launch>>,
    /// The running processes of each machine.
    children: Vec<Vec<Option<Child>>>,
}

impl Drop for Processes<'_> {
    fn drop(&mut self) {
        for place in 0..self.children.len() {
            // Nothing can be done about a failure here.
            let _ = self.kill(place);
        }
    }
}

impl<'p> Processes<'p> {
    /// Starts all processes. `launches` has an entry for each machine.
    ///
    /// # Errors
    /// When a process can't be started.
    pub fn start(places: &'p Places, launches: Vec<Vec<Launch>>) -> anyhow::Result<Self> {
        let mut all = Self {
            places,
            children: launches
                .iter()
                .map(|here| here.iter().map(|_| None).collect())
                .collect(),
            launches,
        };
        for place in 0..all.launches.len() {
            all.boot(place)?;
        }
        Ok(all)
    }

    /// Starts all processes of a machine that aren't running, with the same commands as always.
    ///
    /// # Errors
    /// When a process can't be started.
    pub fn boot(&mut self, place: usize) -> anyhow::Result<()> {
        let host = self.places.names()[place];
        for (launch, child) in self.launches[place].iter().zip(&mut self.children[place]) {
            if child.is_some() {
                continue;
            }
            let mut log = OpenOptions::new();
            let log = log
                .create(true)
                .append(true)
                .open(self.places.log(&launch.name))?;
            let started = Command::new("ip")
                .args([
                    "netns", "exec", host, "unshare", "--uts", "sh", "-c", IN_PLACE, host,
                ])
                .arg(&launch.program)
                .args(&launch.words)
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log)
                .spawn();
            *child = Some(started.with_context(|| format!("starting {}", launch.name))?);
        }
        Ok(())
    }

    /// Whether any process runs on the machine.
    pub fn has(&self, place: usize) -> bool {
        self.children[place].iter().any(Option::is_some)
    }

    /// Sends a signal to all processes of a machine.
    ///
    /// # Errors
    /// Fails if a system call fails.
    pub fn signal(&self, place: usize, signal: Signal) -> anyhow::Result<()> {
        for child in self.children[place].iter().flatten() {
            let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
            let pid = pid.ok_or_else(|| anyhow!("a process has an id"))?;
            kill_process(pid, signal)
                .with_context(|| format!("{signal:?} to {}", self.places.names()[place]))?;
        }
        Ok(())
    }

    /// Kills all processes of a machine, and waits until they have ended.
    ///
    /// # Errors
    /// Fails if a system call fails.
    pub fn kill(&mut self, place: usize) -> anyhow::Result<()> {
        let mut killed: Vec<Child> = self.children[place].iter_mut().filter_map(Option::take).collect();
        for child in &mut killed {
            child.kill()?;
        }
        for child in &mut killed {
            child.wait()?;
        }
        Ok(())
    }

    /// The processes that have ended by themselves since the last call.
    ///
    /// # Errors
    /// Fails if a system call fails.
    pub fn ended(&mut self) -> anyhow::Result<Vec<Ended>> {
        let mut ended = Vec::new();
        for (place, children) in self.children.iter_mut().enumerate() {
            for (launch, child) in self.launches[place].iter().zip(children.iter_mut()) {
                let Some(status) = child.as_mut().map(Child::try_wait).transpose()?.flatten() else {
                    continue;
                };
                *child = None;
                let how = match status.signal() {
                    Some(signal) => format!("by signal {signal}"),
                    None => status.to_string(),
                };
                ended.push(Ended {
                    place,
                    what: format!("{} ended {how}", launch.name),
                });
            }
        }
        Ok(ended)
    }
}
