//! A cluster under load: processes that can be measured, killed and started again.

use super::load;
use super::member;
use proto::etcdserverpb::StatusRequest;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use std::os::linux::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use support::Env;
use test_ports::free_address;

/// Which store a cluster runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Etcd,
    Ours,
}

/// The resource usage of processes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// Seconds of user and system time.
    pub processor: f64,
    /// The bytes written to disk by all processes.
    pub written: f64,
    /// The number of context switches.
    pub switches: f64,
}

impl std::ops::Sub for Usage {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        Self {
            processor: self.processor - before.processor,
            written: self.written - before.written,
            switches: self.switches - before.switches,
        }
    }
}

impl std::iter::Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(usages: I) -> Self {
        usages.fold(Self::default(), |sum, usage| Self {
            processor: sum.processor + usage.processor,
            written: sum.written + usage.written,
            switches: sum.switches + usage.switches,
        })
    }
}

fn usage_of(process: u32) -> Usage {
    let read = |file: &str| std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default();
    let stat = read("stat");
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
    let ticks = |at: usize| fields.get(at).and_then(|f| f.parse::<f64>().ok()).unwrap_or(0.0);
    let threads = std::fs::read_dir(format!("/proc/{process}/task"));
    let threads = threads.into_iter().flatten().flatten();
    let switches = threads.map(|thread| {
        let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
        sum_of(&status, "voluntary_ctxt_switches:") + sum_of(&status, "nonvoluntary_ctxt_switches:")
    });
    Usage {
        // Fields 14 and 15 of `/proc/PID/stat` are user and system time, in ticks of 1/100 s.
        processor: (ticks(11) + ticks(12)) / 100.0,
        written: 0.0,
        switches: switches.sum(),
    }
}

/// The bytes that were ever written to the disk of `dir`, recent writes included. A process's own counter would also
/// count the unchanged parts of large pages.
fn written_to(dir: &Path) -> f64 {
    let synced = Command::new("sync").arg("--file-system").arg(dir).status();
    assert!(synced.is_ok_and(|status| status.success()), "sync fails");
    let device = std::fs::metadata(dir).unwrap().st_dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let counters =
        std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).unwrap_or_default();
    // The 7th counter is the number of sectors written. The kernel always counts in sectors of 512 bytes here.
    let sectors = counters
        .split_whitespace()
        .nth(6)
        .and_then(|n| n.parse::<f64>().ok());
    sectors.unwrap_or(f64::NAN) * 512.0
}

/// The number after `name` at the start of a line.
fn sum_of(text: &str, name: &str) -> f64 {
    let numbers = text
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
    numbers.sum()
}

/// Splits the CPUs into one set for the members and one for the clients; `None` if there are too few CPUs.
fn processors() -> Option<(String, String)> {
    let all = std::thread::available_parallelism().map_or(1, usize::from);
    let half = all / 2;
    (all >= 4).then(|| (format!("{half}-{}", all - 1), format!("0-{}", half - 1)))
}

/// Keeps this process and its threads off the processors of the members.
pub fn leave_processors_to_members() {
    if let Some((_, clients)) = processors() {
        let pid = std::process::id().to_string();
        let status = Command::new("taskset")
            .args(["-a", "-p", "-c", &clients, &pid])
            .status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "taskset is part of util-linux"
        );
    }
}

/// A command that runs on the processors of the members.
fn on_their_processors(program: &std::ffi::OsStr) -> Command {
    match processors() {
        Some((members, _)) => {
            let mut command = Command::new("taskset");
            command.args(["-c", &members]).arg(program);
            command
        }
        None => Command::new(program),
    }
}

struct Place {
    name: String,
    dir: PathBuf,
    client: String,
    peer: String,
}

pub struct Contender {
    pub kind: Kind,
    dir: tempfile::TempDir,
    places: Vec<Place>,
    children: Vec<Option<Child>>,
}

impl Drop for Contender {
    fn drop(&mut self) {
        for child in self.children.iter_mut().flatten() {
            // Ignore the error: the process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Contender {
    /// Starts members and waits until they accept writes.
    pub async fn start(kind: Kind, members: usize) -> Self {
        // Use the build directory, which is on a real disk. `/tmp` may be in memory.
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let places: Vec<Place> = (1..=members)
            .map(|number| Place {
                name: format!("m{number}"),
                dir: dir.path().join(format!("m{number}")),
                client: free_address(),
                peer: free_address(),
            })
            .collect();
        let mut contender = Self {
            kind,
            dir,
            children: places.iter().map(|_| None).collect(),
            places,
        };
        for member in 0..members {
            contender.start_member(member);
        }
        contender.ready().await;
        contender
    }

    pub fn start_member(&mut self, member: usize) {
        let place = &self.places[member];
        let mut command = match self.kind {
            Kind::Etcd => {
                let (client, peer) = (
                    format!("http://{}", place.client),
                    format!("http://{}", place.peer),
                );
                let cluster: Vec<String> = self
                    .places
                    .iter()
                    .map(|place| format!("{}=http://{}", place.name, place.peer))
                    .collect();
                let mut command =
                    on_their_processors(&std::env::var_os("ETCD").unwrap_or_else(|| "etcd".into()));
                command
                    .env("ETCD_UNSUPPORTED_ARCH", std::env::consts::ARCH)
                    .args(["--name", &place.name, "--log-level", "error"])
                    .args(["--quota-backend-bytes", "17179869184"])
                    .arg("--data-dir")
                    .arg(&place.dir)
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
                    .args(["--initial-cluster", &cluster.join(",")]);
                command
            }
            Kind::Ours => {
                let mut command = on_their_processors(std::env::current_exe().unwrap().as_os_str());
                command
                    .env("TRIREME_LOG", "warn")
                    .args([member::COMMAND, &place.name])
                    .arg(&place.dir)
                    .arg(&place.client);
                if self.places.len() > 1 {
                    for place in &self.places {
                        command.arg(format!("{}={}", place.name, place.peer));
                    }
                } else {
                    command.arg(format!("{}=", place.name));
                }
                command
            }
        };
        let child = command
            .stdout(Stdio::null())
            .stderr(if std::env::var_os("BENCH_LOGS").is_some() {
                Stdio::inherit()
            } else {
                Stdio::null()
            })
            .spawn()
            .expect("the member starts (Debian's etcd-server has etcd; ETCD names another program)");
        self.children[member] = Some(child);
    }

    pub fn kill_member(&mut self, member: usize) {
        let mut child = self.children[member].take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub fn members(&self) -> usize {
        self.places.len()
    }

    pub fn address(&self, member: usize) -> &str {
        &self.places[member].client
    }

    /// Client addresses of the members that run.
    pub fn addresses(&self) -> Vec<String> {
        let running = self.places.iter().zip(&self.children);
        running
            .filter(|(_, child)| child.is_some())
            .map(|(place, _)| place.client.clone())
            .collect()
    }

    /// Waits until every member accepts a write.
    pub async fn ready(&self) {
        for address in self.addresses() {
            let deadline = Instant::now() + Duration::from_secs(120);
            while load::client(&address).put(load::put_request(0, 8)).await.is_err() {
                assert!(Instant::now() < deadline, "{address} doesn't answer");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    pub async fn leader(&self) -> usize {
        loop {
            for (member, place) in self.places.iter().enumerate() {
                if self.children[member].is_none() {
                    continue;
                }
                let channel = support::grpc_channel(&Env::production(), &place.client, None);
                if let Ok(status) = MaintenanceClient::new(channel).status(StatusRequest {}).await {
                    let status = status.into_inner();
                    if status
                        .header
                        .is_some_and(|header| header.member_id == status.leader)
                    {
                        return member;
                    }
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn pids(&self) -> impl Iterator<Item = u32> + '_ {
        self.children.iter().flatten().map(Child::id)
    }

    /// The resource usage of all members so far.
    pub fn usage(&self) -> Usage {
        let mut usage: Usage = self.pids().map(usage_of).sum();
        usage.written = written_to(self.dir.path());
        usage
    }

    /// Resident memory of all members, in MiB.
    pub fn resident_mib(&self) -> f64 {
        self.pids()
            .map(|pid| {
                let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
                let line = status.lines().find(|line| line.starts_with("VmRSS:"));
                let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<f64>().ok());
                kib.unwrap_or(0.0) / 1024.0
            })
            .sum()
    }
}
