//! Runs a cluster of any program that accepts etcd's flags, with added network delay and slow disks.

use super::link;
use futures::future::join_all;
use futures::{TryStreamExt as _, stream};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, StatusRequest};
use rustix::process::{Pid, Signal, kill_process_group};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use support::Env;
use test_ports::free_address;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::transport::Channel;

/// A cluster has settled when it has kept its leader for this long. The wait is needed because in both etcd
/// and Trireme, a member behaves differently just after it has started.
const SETTLING: Duration = Duration::from_secs(2);

/// The settings of one measurement, which is one cell in the table of results.
#[derive(Debug, Clone, Copy)]
pub struct Cell {
    pub members: usize,
    pub round_trip: Duration,
    /// How long each `fdatasync` takes. Data is kept in memory, so that the machine's disk adds nothing.
    pub sync: Duration,
}

struct Member {
    client: String,
    peer: String,
    /// The address of the delaying proxy through which the other members reach `peer`.
    delayed: String,
    channel: Channel,
    process: Option<Child>,
}

pub struct Cluster {
    program: Vec<String>,
    cell: Cell,
    dir: tempfile::TempDir,
    members: Vec<Member>,
    _links: JoinSet<()>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.members().for_each(|member| self.kill(member));
    }
}

impl Cluster {
    pub async fn start(program: &[String], cell: Cell) -> Self {
        let mut members = Vec::new();
        let mut links = JoinSet::new();
        for _ in 0..cell.members {
            let client = free_address();
            let peer = free_address();
            let delayed = free_address();
            let listener = TcpListener::bind(&delayed).await.unwrap();
            links.spawn(link::serve(listener, peer.clone(), cell.round_trip / 2));
            members.push(Member {
                channel: trireme_grpc::grpc_channel(&Env::production(), &client, None),
                client,
                peer,
                delayed,
                process: None,
            });
        }
        let mut cluster = Self {
            program: program.to_vec(),
            cell,
            dir: tempfile::tempdir_in("/dev/shm").unwrap(),
            members,
            _links: links,
        };
        cluster.members().for_each(|member| cluster.start_member(member));
        cluster
    }

    pub fn members(&self) -> std::ops::Range<usize> {
        0..self.cell.members
    }

    pub fn start_member(&mut self, number: usize) {
        let slow = format!(
            "strace -f -o /dev/null --seccomp-bpf -e trace=fdatasync -e inject=fdatasync:delay_exit={}",
            self.cell.sync.as_micros()
        );
        let slow = slow.split(' ').filter(|_| !self.cell.sync.is_zero());
        let mut words = slow.chain(self.program.iter().map(String::as_str));
        let all = self.members.iter().enumerate();
        let all: Vec<String> = all
            .map(|(number, member)| format!("m{number}=http://{}", member.delayed))
            .collect();
        let member = &self.members[number];
        let process = Command::new(words.next().unwrap())
            .args(words)
            .arg(format!("--name=m{number}"))
            .arg(format!("--data-dir={}/{number}", self.dir.path().display()))
            .arg(format!("--listen-client-urls=http://{}", member.client))
            .arg(format!("--advertise-client-urls=http://{}", member.client))
            .arg(format!("--listen-peer-urls=http://{}", member.peer))
            .arg(format!("--initial-advertise-peer-urls=http://{}", member.delayed))
            .arg(format!("--initial-cluster={}", all.join(",")))
            .stdout(Stdio::null())
            .stderr(std::env::var_os("BENCH_LOGS").map_or_else(Stdio::null, |_| Stdio::inherit()))
            .process_group(0)
            .spawn()
            .expect("strace, etcd and trireme are installed");
        self.members[number].process = Some(process);
    }

    pub fn kill(&mut self, member: usize) {
        if let Some(mut process) = self.members[member].process.take() {
            // Ignore the error: the process may have exited already.
            let _ = kill_process_group(Pid::from_child(&process), Signal::KILL);
            let _ = process.wait();
        }
    }

    /// Whether a write through `member` is acknowledged.
    pub async fn put(&self, member: usize) -> bool {
        let request = PutRequest {
            key: "key".into(),
            value: vec![b'x'; 256].into(),
            ..PutRequest::default()
        };
        KvClient::new(self.members[member].channel.clone())
            .put(request)
            .await
            .is_ok()
    }

    /// Grants a lease that outlasts the measurement, and returns its id.
    pub async fn grant(&self, member: usize) -> Option<i64> {
        let mut client = LeaseClient::new(self.members[member].channel.clone());
        let granted = client.lease_grant(LeaseGrantRequest { id: 0, ttl: 3600 }).await;
        Some(granted.ok()?.into_inner().id)
    }

    /// Sends all renewals on one stream, as etcd's clients do. Returns how many succeed within `limit`.
    pub async fn renew(&self, member: usize, leases: &[i64], limit: Duration) -> usize {
        let requests: Vec<_> = leases
            .iter()
            .map(|id| LeaseKeepAliveRequest { id: *id })
            .collect();
        let mut client = LeaseClient::new(self.members[member].channel.clone());
        let mut renewed = 0;
        let renewing = async {
            let mut responses = client
                .lease_keep_alive(stream::iter(requests))
                .await?
                .into_inner();
            while let Some(response) = responses.try_next().await? {
                renewed += usize::from(response.ttl > 0);
            }
            Ok::<_, tonic::Status>(())
        };
        // A store that fails or is too slow gets the count that it has reached.
        let _ = tokio::time::timeout(limit, renewing).await;
        renewed
    }

    /// Waits until every member accepts writes and the leader is stable. Returns the leader and its term.
    pub async fn settled(&self) -> (usize, u64) {
        loop {
            let written = join_all(self.members().map(|member| self.put(member))).await;
            if !written.contains(&false)
                && let Some(leader) = self.leader().await
            {
                tokio::time::sleep(SETTLING).await;
                if self.leader().await == Some(leader) {
                    return leader;
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn leader(&self) -> Option<(usize, u64)> {
        for (number, member) in self.members.iter().enumerate() {
            let status = MaintenanceClient::new(member.channel.clone())
                .status(StatusRequest {})
                .await;
            let status = status.ok()?.into_inner();
            if status.header?.member_id == status.leader {
                return Some((number, status.raft_term));
            }
        }
        None
    }
}
