//! The programs of a side, and their processes during a round.

use crate::bench::workers::until;
use anyhow::{Context as _, bail};
use results::{Side, version_of};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub enum Programs {
    Trireme(PathBuf),
    Upstream {
        etcd: PathBuf,
        /// The other programs of Kubernetes are in its directory.
        kube_apiserver: Option<PathBuf>,
    },
}

/// What a round starts its servers from. The paths of programs are absolute.
pub struct Setup<'a> {
    pub side: &'a Programs,
    /// The build that creates keys and certificates for upstream's programs.
    pub trireme: &'a Path,
    /// The parent of the servers' temporary directory.
    pub directory: &'a Path,
}

/// Processes that run in a temporary directory. Dropping them kills them and removes it.
pub struct Servers {
    directory: tempfile::TempDir,
    children: Vec<(String, Child)>,
}

impl Programs {
    pub fn describe(&self) -> anyhow::Result<Side> {
        Ok(match self {
            Self::Trireme(binary) => Side::trireme(binary)?,
            Self::Upstream {
                etcd,
                kube_apiserver: None,
            } => Side {
                name: "etcd".to_owned(),
                version: version_of(etcd)?,
            },
            Self::Upstream {
                etcd,
                kube_apiserver: Some(server),
            } => Side {
                name: "Kubernetes".to_owned(),
                version: format!("{} with etcd {}", version_of(server)?, version_of(etcd)?),
            },
        })
    }
}

impl Servers {
    pub fn new(parent: &Path) -> anyhow::Result<Self> {
        let directory = tempfile::TempDir::with_prefix_in("trireme-bench-", parent)?;
        Ok(Self {
            directory,
            children: Vec::new(),
        })
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn pids(&self) -> Vec<u32> {
        self.children.iter().map(|(_, child)| child.id()).collect()
    }

    pub fn spawn(&mut self, name: &str, command: &mut Command) -> anyhow::Result<()> {
        let log = File::create(self.log(name))?;
        command
            .current_dir(self.directory())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = command
            .spawn()
            .with_context(|| format!("failed to start {}", command.get_program().display()))?;
        self.children.push((name.to_owned(), child));
        Ok(())
    }

    /// Starts a store member for each client port. Its peers reach it at the next port.
    pub fn spawn_store(&mut self, side: &Programs, ports: &[u16]) -> anyhow::Result<()> {
        ports
            .iter()
            .try_for_each(|port| self.spawn_member(side, ports, *port))
    }

    /// Starts one of those members.
    pub fn spawn_member(&mut self, side: &Programs, ports: &[u16], port: u16) -> anyhow::Result<()> {
        let members = Vec::from_iter(ports.iter().map(|port| format!("store-{port}={}", url(port + 1))));
        let (program, role) = match side {
            Programs::Trireme(binary) => (binary, Some("kvstore")),
            Programs::Upstream { etcd, .. } => (etcd, None),
        };
        let name = format!("store-{port}");
        let client = url(port);
        let peer = url(port + 1);
        let mut member = Command::new(program);
        member
            .args(role)
            .args(["--name", &name, "--data-dir", &name])
            .args([
                "--listen-client-urls",
                &client,
                "--advertise-client-urls",
                &client,
            ])
            .args([
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
            ])
            .args(["--initial-cluster", &members.join(",")])
            .args(["--quota-backend-bytes", "17000000000"]);
        self.spawn(&name, &mut member)
    }

    /// Repeats `probe` until it succeeds. Fails at once if a process has exited.
    pub async fn ready<T>(&mut self, probe: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
        until("the servers", async || match self.check() {
            Ok(()) => probe().await.map(Ok),
            Err(exited) => Ok(Err(exited)),
        })
        .await?
    }

    /// Fails with the end of its log if a process has exited.
    pub fn check(&mut self) -> anyhow::Result<()> {
        for index in 0..self.children.len() {
            if let Some(status) = self.children[index].1.try_wait()? {
                let (name, _) = self.children.remove(index);
                let log = std::fs::read(self.log(&name))?;
                let end = String::from_utf8_lossy(&log[log.len().saturating_sub(2000)..]);
                bail!("{name} has exited ({status}):\n{end}");
            }
        }
        Ok(())
    }

    pub fn kill(&mut self) {
        for (_, mut child) in self.children.drain(..).rev() {
            let _gone = child.kill().and_then(|()| child.wait());
        }
    }

    fn log(&self, name: &str) -> PathBuf {
        self.directory().join(format!("{name}.log"))
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // A server that has exited is the likely reason why the round ends.
        if let Err(exited) = self.check() {
            eprintln!("{exited:#}");
        }
        self.kill();
    }
}

pub fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// Runs a program to its end, and returns what it has printed.
pub async fn output(command: &mut tokio::process::Command) -> anyhow::Result<String> {
    let output = command.kill_on_drop(true).output().await;
    let shown = command.as_std();
    let output = output.with_context(|| format!("failed to start {shown:?}"))?;
    if !output.status.success() {
        bail!("{shown:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?)
}
