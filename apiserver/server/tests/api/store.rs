//! The store of a test's API servers: our own, or Debian's etcd.

use crate::cluster::{DEADLINE, eventually};
use kvstore_server::{DataDir, Member, MemberConfig};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use support::{Env, Network as _, TokioNetwork};
use tempfile::TempDir;
use test_ports::free_port;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A single member waits for up to one election timeout before it serves, and can't lose an election.
const TIMERS_OF_ONE: [&str; 2] = ["--heartbeat-interval=20", "--election-timeout=100"];

pub enum Store {
    /// A member in this process, with its data in memory.
    Own {
        address: String,
        _running: DropGuard,
    },
    Etcd(Etcd),
}

impl Store {
    pub async fn start_own() -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let data = DataDir::Simulated(Default::default(), Duration::ZERO);
        let config = MemberConfig::single("one", data, &address);
        let member = Member::new(config, Env::production()).expect("a store");
        let ready = member.ready();
        let stop = CancellationToken::new();
        tokio::select! {
            () = ready.cancelled() => Self::Own { address, _running: stop.drop_guard() },
            ended = tokio::spawn(member.run(stop.clone())) => panic!("the store has ended: {ended:?}"),
        }
    }

    /// The first endpoint is always down, so every server has to fail over.
    /// An empty store is used only if a majority of the endpoints respond.
    pub fn endpoints(&self) -> Vec<String> {
        let (Self::Etcd(Etcd { address, .. }) | Self::Own { address, .. }) = self;
        let by_name = address.replace("127.0.0.1", "localhost");
        vec!["127.0.0.1:1".to_owned(), address.clone(), by_name]
    }
}

/// Debian's etcd on a free port, with its own data directory.
pub struct Etcd {
    child: Child,
    pub address: String,
    peer: u16,
    directory: TempDir,
    /// Its data directory, below the test's directory.
    data: &'static str,
}

impl Etcd {
    pub async fn start() -> Self {
        Self::start_with(free_port(), &TIMERS_OF_ONE).await
    }

    /// A member with etcd's default timers, which it needs to [`grow`](Self::grow).
    pub async fn start_first_of_several() -> Self {
        Self::start_with(free_port(), &[]).await
    }

    async fn start_with(peer: u16, flags: &[&str]) -> Self {
        let directory = TempDir::new().expect("a folder");
        let address = format!("127.0.0.1:{}", free_port());
        let data = "data";
        let child = Self::spawn(&directory.path().join(data), &address, peer, flags);
        let etcd = Self {
            child,
            address,
            peer,
            directory,
            data,
        };
        etcd.listening().await;
        etcd
    }

    /// One more member of the same store, which begins as `default`.
    pub async fn grow(&self) -> Self {
        let peer = free_port();
        let url = format!("http://127.0.0.1:{peer}");
        self.etcdctl(&["member", "add", "second", &format!("--peer-urls={url}")]);
        let all = format!("default=http://127.0.0.1:{},second={url}", self.peer);
        let joins = [
            "--name=second",
            "--initial-cluster-state=existing",
            &format!("--initial-cluster={all}"),
        ];
        Self::start_with(peer, &joins).await
    }

    /// Removes the member that is called `name`, as soon as the store lets it go.
    pub async fn remove(&self, name: &str) {
        let members = self.try_etcdctl(&["member", "list"]).expect("a list");
        let line = members.lines().find(|line| line.contains(&format!(", {name},")));
        let id = line.and_then(|line| line.split(',').next()).expect("a member");
        let deadline = Instant::now() + DEADLINE;
        while let Err(rejection) = self.try_etcdctl(&["member", "remove", id]) {
            assert!(Instant::now() < deadline, "{rejection}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    fn spawn(data: &Path, address: &str, peer: u16, more: &[&str]) -> Child {
        let client_url = format!("http://{address}");
        let peer_url = format!("http://127.0.0.1:{peer}");
        Command::new("etcd")
            .arg("--data-dir")
            .arg(data)
            .args([
                "--listen-client-urls",
                &client_url,
                "--advertise-client-urls",
                &client_url,
            ])
            .args([
                "--listen-peer-urls",
                &peer_url,
                "--initial-advertise-peer-urls",
                &peer_url,
            ])
            .args(["--initial-cluster", &format!("default={peer_url}")])
            // The writes of a killed process stay in the page cache.
            .arg("--unsafe-no-fsync")
            .args(more)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("etcd is installed")
    }

    async fn listening(&self) {
        eventually(async || Ok(TokioNetwork.connect(&self.address).await?)).await;
    }

    /// Kills the process, as in a crash.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Restarts the process with its data.
    pub async fn restart(&mut self) {
        self.restart_with(&[]).await;
    }

    pub async fn restart_with(&mut self, flags: &[&str]) {
        let data = self.directory.path().join(self.data);
        self.child = Self::spawn(&data, &self.address, self.peer, &[&TIMERS_OF_ONE, flags].concat());
        self.listening().await;
    }

    /// Saves a snapshot.
    pub fn save(&self) {
        let file = self.directory.path().join("snapshot");
        self.etcdctl(&["snapshot", "save", &file.display().to_string()]);
    }

    /// Restores the snapshot as a new cluster, as an operator would.
    pub async fn restore(&mut self) {
        self.restore_as("restored").await;
    }

    /// Restores the snapshot. With etcd's default token, `etcd-cluster`, the store keeps its cluster ID.
    pub async fn restore_as(&mut self, token: &str) {
        self.kill();
        self.data = "restored";
        let file = self.directory.path().join("snapshot");
        let data = self.directory.path().join(self.data);
        let peer = format!("http://127.0.0.1:{}", self.peer);
        self.etcdctl(&[
            "snapshot",
            "restore",
            &file.display().to_string(),
            "--data-dir",
            &data.display().to_string(),
            "--initial-cluster",
            &format!("default={peer}"),
            "--initial-advertise-peer-urls",
            &peer,
            "--initial-cluster-token",
            token,
        ]);
        self.restart().await;
    }

    pub fn etcdctl(&self, args: &[&str]) {
        self.try_etcdctl(args).expect("done");
    }

    /// The output of the command, or why it failed.
    pub fn try_etcdctl(&self, args: &[&str]) -> Result<String, String> {
        let done = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &self.address])
            .args(args)
            .output()
            .expect("etcdctl is installed");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if done.status.success() {
            Ok(text(&done.stdout))
        } else {
            Err(text(&done.stderr))
        }
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
    }
}
