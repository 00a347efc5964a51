//! A server with 2 GiB of memory and a disk of 1 GiB, and its simulated nodes.

use crate::client::{ADDRESS, Client, ENDPOINT};
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use support::tls::{ClientTls, Identity};

pub struct Server {
    binary: PathBuf,
    directory: tempfile::TempDir,
    cgroup: PathBuf,
    process: Option<Child>,
    nodes: Option<Child>,
}

impl Server {
    /// Prepares the machine. The process must have network and mount namespaces of its own.
    pub fn create(binary: &Path) -> anyhow::Result<Self> {
        let (parent, limit) = match Path::new("/sys/fs/cgroup/memory") {
            v1 if v1.is_dir() => (v1, "memory.limit_in_bytes"),
            _ => (Path::new("/sys/fs/cgroup"), "memory.max"),
        };
        let server = Self {
            binary: binary.canonicalize().context("failed to find the binary")?,
            directory: tempfile::tempdir()?,
            cgroup: parent.join(format!("trireme-flood-{}", std::process::id())),
            process: None,
            nodes: None,
        };
        // With the local routes, this process also answers at the addresses of simulated pods.
        // The second is more specific than the server's route, which rejects them.
        let script = format!(
            "mkdir \"$1\" data; echo 2G > \"$1/{limit}\"
             ip link set lo up; ip address add {ADDRESS}/32 dev lo
             ip route add local default dev lo; ip route add local 10.244.0.0/17 dev lo
             truncate -s 1G disk; mkfs.ext4 -q -m0 disk; mount -o loop disk data
             \"$0\" keys --pki pki --address {ADDRESS} > /dev/null"
        );
        ensure!(
            server.shell(&script).status()?.success(),
            "failed to prepare the machine"
        );
        Ok(server)
    }

    /// Starts the server. One that runs is killed first.
    pub fn start(&mut self) -> anyhow::Result<()> {
        kill(self.process.take());
        let script = format!(
            "echo 0 > \"$1/cgroup.procs\"
             exec \"$0\" server --pki pki --address {ADDRESS} --data data/server --name m1 --member m1={ADDRESS} >> log 2>&1"
        );
        self.process = Some(self.shell(&script).spawn()?);
        Ok(())
    }

    pub fn start_nodes(&mut self) -> anyhow::Result<()> {
        let script = format!(
            "exec \"$0\" simulated-nodes --count 2 --server {ENDPOINT} --pki pki --address {ADDRESS} > nodes 2>&1"
        );
        self.nodes = Some(self.shell(&script).spawn()?);
        Ok(())
    }

    /// Returns a client of the token's user, or else of the administrator.
    pub fn client(&self, token: Option<String>) -> anyhow::Result<Client> {
        let read = |name| fs::read_to_string(self.directory.path().join("pki").join(name));
        let admin = Identity {
            cert_pem: read("admin.crt")?,
            key_pem: read("admin.key")?,
        };
        let tls = ClientTls::with_alpn(
            &read("ca.crt")?,
            token.is_none().then_some(&admin),
            &[b"http/1.1"],
        )?;
        Ok(Client::new(tls, token))
    }

    /// Returns the peak of the resident memory since the last start, in MiB. Fails if the server has exited.
    pub fn peak_memory(&mut self) -> anyhow::Result<u64> {
        let process = self.process.as_mut().context("the server wasn't started")?;
        if let Some(status) = process.try_wait()? {
            anyhow::bail!("the server has exited: {status}");
        }
        let status = fs::read_to_string(format!("/proc/{}/status", process.id()))?;
        let peak = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
        Ok(peak.context("the server is exiting")?.parse::<u64>()? >> 10)
    }

    /// Returns the free space of the disk, in MiB.
    pub fn free_disk(&self) -> anyhow::Result<u64> {
        let found = rustix::fs::statvfs(self.directory.path().join("data"))?;
        Ok((found.f_bavail * found.f_frsize) >> 20)
    }

    pub fn print_log(&self) -> std::io::Result<()> {
        self.shell("tail -n 20 log >&2").status().map(drop)
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command
            .args(["-ec", script])
            .args([&self.binary, &self.cgroup])
            .current_dir(&self.directory);
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        kill(self.process.take());
        kill(self.nodes.take());
        let _reported_by_the_shell = self.shell("set +e; umount data; rmdir \"$1\"").status();
    }
}

fn kill(child: Option<Child>) {
    if let Some(mut child) = child {
        let _gone = child.kill().and_then(|()| child.wait());
    }
}
