//! A server with 2 GiB of memory and a disk of 1 GiB, and its simulated nodes.

use crate::client::{Client, Protocol, User};
use crate::process::{Memory, memory_mib};
use anyhow::{Context as _, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use test_harness::Daemons;
use test_harness::isolation::ADDRESS;

const SERVER: &str = "server";

pub struct Server {
    binary: PathBuf,
    cgroup: PathBuf,
    daemons: Daemons,
}

impl Server {
    /// Prepares the machine. The process must have network and mount namespaces of its own.
    pub fn create(binary: &Path) -> anyhow::Result<Self> {
        let (parent, limit) = match Path::new("/sys/fs/cgroup/memory") {
            v1 if v1.is_dir() => (v1, "memory.limit_in_bytes"),
            _ => (Path::new("/sys/fs/cgroup"), "memory.max"),
        };
        let server = Self {
            binary: binary.to_owned(),
            cgroup: parent.join(format!("trireme-flood-{}", std::process::id())),
            daemons: Daemons::temporary(&std::env::temp_dir())?,
        };
        // With the local routes, this process also answers at the addresses of simulated pods.
        // The second is more specific than the server's route, which rejects them.
        let script = format!(
            "mkdir \"$1\" data; echo 2G > \"$1/{limit}\"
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
        let script = format!(
            "echo 0 > \"$1/cgroup.procs\"
             exec \"$0\" server --pki pki --address {ADDRESS} --data data/server --name m1 --member m1={ADDRESS}"
        );
        self.daemons.spawn(SERVER, "sh", self.shell(&script).get_args())
    }

    pub fn start_nodes(&mut self) -> anyhow::Result<()> {
        let line = format!("simulated-nodes --count 2 --server {ADDRESS}:6443 --pki pki --address {ADDRESS}");
        self.daemons.spawn("nodes", &self.binary, line.split(' '))
    }

    pub fn client(&self, user: User<'_>) -> anyhow::Result<Client> {
        let pki = self.daemons.directory().join("pki");
        Client::new(&format!("{ADDRESS}:6443"), Protocol::Http1, &pki, user)
    }

    /// Returns the peak of the resident memory since the last start, in MiB. Fails if the server has exited.
    pub fn peak_memory(&mut self) -> anyhow::Result<f64> {
        self.daemons.check()?;
        let pid = self.daemons.pid(SERVER).context("the server doesn't run")?;
        Ok(memory_mib(&[pid], Memory::Peak)?.floor())
    }

    /// Returns the free space of the disk, in MiB.
    pub fn free_disk(&self) -> anyhow::Result<u64> {
        let found = rustix::fs::statvfs(self.daemons.directory().join("data"))?;
        Ok((found.f_bavail * found.f_frsize) >> 20)
    }

    pub fn print_log(&self) {
        eprintln!("{}", self.daemons.log_tail(SERVER));
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command
            .args(["-ec", script])
            .args([&self.binary, &self.cgroup])
            .current_dir(self.daemons.directory());
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.daemons.kill();
        let _reported_by_the_shell = self.shell("set +e; umount data; rmdir \"$1\"").status();
    }
}
