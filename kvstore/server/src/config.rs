//! The configuration of a member.

mod listener;
mod maintenance;
mod memory;

pub use listener::{ClientListener, ConnectionLimits, ListenerSecurity, PeerListener, Serves};
pub use maintenance::{AutoCompaction, CompactionPace, CorruptCheck};
pub use memory::MemoryLimits;

use kvstore_storage::Backend;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use trireme_tls::{ClientTls, ServerTls};

/// Where a member stores its state.
#[derive(Clone)]
pub enum DataDir {
    /// A directory, and the database that keeps the store in it.
    Directory(PathBuf, Arc<dyn Backend>),
    /// A simulated disk, and the duration of its syncs.
    /// The caller keeps the disk, so that it outlives the member.
    #[cfg(feature = "simulation")]
    Simulated(kvstore_storage::MemoryDisk, Duration),
}

/// One member of the initial cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterPeer {
    pub name: String,
    /// Peer URLs of the member: `http://host:port` or `https://host:port`, in any order.
    pub peer_urls: Vec<String>,
}

impl ClusterPeer {
    /// A member with one peer URL.
    pub fn new(name: impl Into<String>, peer_url: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            peer_urls: vec![peer_url.into()],
        }
    }
}

/// Whether this member bootstraps a cluster or joins one (etcd `--initial-cluster-state`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum InitialState {
    /// All members of the initial cluster start it together.
    /// A member that lost its directory finds the running cluster and joins it again.
    #[default]
    New,
    /// The cluster is running, and this member was added to it.
    Existing,
    /// Like [`InitialState::Existing`], but this value can stay set for all later starts. The member never
    /// bootstraps a cluster, even if its data is lost. It waits for admission without a time limit, and needs
    /// to know only some of the other members.
    Join,
}

/// Mutual TLS between members.
#[derive(Clone)]
pub struct PeerTls {
    /// The server side, which must require client certificates.
    pub server: ServerTls,
    pub client: ClientTls,
}

/// An address that only serves metrics and health checks over HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricsListener {
    /// The address to listen on, as `host:port`.
    pub address: String,
    /// Whether to serve with [`MemberConfig::client_tls`]; ignored if that isn't set.
    pub tls: bool,
}

/// A member's configuration.
#[derive(Clone)]
pub struct MemberConfig {
    /// The name in `member list`, which also identifies the member in the initial cluster.
    pub name: String,
    pub cluster_token: String,
    pub data_dir: DataDir,
    /// The directory of the Raft log, if it is outside the data directory.
    pub log_dir: Option<PathBuf>,
    /// `host:port` for clients, with TLS if configured.
    pub client_listen: Vec<String>,
    /// Further addresses for clients, each with its own settings.
    pub client_listeners: Vec<ClientListener>,
    pub client_limits: ConnectionLimits,
    /// URLs at which clients reach this member, as shown in `member list`.
    pub client_advertise: Vec<String>,
    pub client_tls: Option<ServerTls>,
    /// Further listeners for `/metrics` and health checks. The client listeners serve them too.
    pub metrics_listen: Vec<MetricsListener>,
    /// Whether the metrics include the duration of gRPC calls (etcd `--metrics=extensive`).
    pub extensive_metrics: bool,
    /// Whether to serve the JSON gateway under `/v3/` (etcd `--enable-grpc-gateway`).
    pub enable_grpc_gateway: bool,
    /// Allowed origins for browsers; `*` allows any (etcd `--cors`).
    pub cors: Vec<String>,
    /// Allowed values of `Host` for plain HTTP without TLS; `*` allows any (etcd `--host-whitelist`).
    pub host_whitelist: Vec<String>,
    /// `host:port` to listen on for other members. A single-member cluster doesn't need it.
    pub peer_listen: Option<String>,
    /// Further addresses on which to listen for other members.
    pub peer_listeners: Vec<PeerListener>,
    pub peer_tls: Option<PeerTls>,
    /// URLs at which other members reach this one (etcd `--initial-advertise-peer-urls`).
    /// If empty, this member's URLs in the initial cluster are used.
    pub peer_advertise: Vec<String>,
    /// All members of the cluster that this one bootstraps or joins, including itself.
    /// Ignored once the data directory belongs to a member.
    pub initial_cluster: Vec<ClusterPeer>,
    pub initial_state: InitialState,
    /// Makes this member the only one of its cluster, with the data that it has.
    /// Use it for a single start, to recover after most members were lost for good.
    pub force_new_cluster: bool,
    /// Whether to reject membership changes that would endanger the quorum.
    pub strict_reconfig: bool,
    /// The maximum number of learners.
    pub max_learners: usize,
    /// How long the leader must have been in contact with a voter to count it as healthy in a membership
    /// change (etcd `HealthInterval`, 5 s). If zero, the voter only has to be reachable now.
    pub health_interval: Duration,
    /// The interval of a leader's heartbeats.
    pub heartbeat: Duration,
    /// The shortest election timeout: how long a leader may be silent before another is elected.
    /// The actual timeout grows with network latency and with late heartbeats.
    pub election_timeout: Duration,
    /// Whether this member, as the leader, confirms reads by its followers' promises instead of asking them.
    /// That assumes that its monotonic clock never stops.
    pub lease_reads: bool,
    /// The number of applied entries after which the log is truncated.
    /// The same number of entries is kept for members that are behind.
    pub snapshot_entries: u64,
    /// More entries are kept for members that are behind, up to this many bytes or the size of the state.
    pub log_bytes: u64,
    /// The maximum number of operations in a transaction.
    pub max_txn_ops: usize,
    /// The maximum size of a client request.
    pub max_request_bytes: usize,
    pub memory: MemoryLimits,
    /// Unary requests that take longer are logged (etcd `--warning-unary-request-duration`).
    /// Zero disables it.
    pub slow_request: Duration,
    /// The interval of progress notifications for idle watchers that asked for them.
    pub progress_interval: Duration,
    /// The kind of tokens for clients: `simple`, or `jwt,sign-method=…,priv-key=…,pub-key=…,ttl=…`, as in
    /// etcd's `--auth-token`. Empty disables tokens.
    pub auth_token: String,
    /// How long a simple token lives after its last use.
    pub auth_token_ttl: Duration,
    /// The bcrypt cost for passwords, 4 to 31. Other values mean the default.
    pub bcrypt_cost: u32,
    /// Whether a client without a token is identified by the common name of its certificate.
    pub client_cert_auth: bool,
    /// The size of the stored versions at which the member raises the NOSPACE alarm (etcd
    /// `--quota-backend-bytes`). With 0, the default, only the budget applies, which follows the
    /// free space of the disk.
    pub quota_bytes: u64,
    /// An upper limit for that budget. Reaching it raises no alarm, and small updates go on.
    pub budget_cap_bytes: Option<u64>,
    pub auto_compaction: AutoCompaction,
    pub compaction_pace: CompactionPace,
    pub corrupt_check: CorruptCheck,
}

impl MemberConfig {
    /// The configuration of a single member that serves clients without TLS on `client_listen`.
    pub fn single(name: &str, data_dir: DataDir, client_listen: &str) -> Self {
        Self {
            name: name.to_owned(),
            cluster_token: "trireme".to_owned(),
            data_dir,
            log_dir: None,
            client_listen: vec![client_listen.to_owned()],
            client_listeners: Vec::new(),
            client_limits: ConnectionLimits::default(),
            client_advertise: vec![format!("http://{client_listen}")],
            client_tls: None,
            metrics_listen: Vec::new(),
            extensive_metrics: false,
            enable_grpc_gateway: true,
            cors: vec!["*".to_owned()],
            host_whitelist: vec!["*".to_owned()],
            peer_listen: None,
            peer_listeners: Vec::new(),
            peer_tls: None,
            peer_advertise: Vec::new(),
            initial_cluster: vec![ClusterPeer {
                name: name.to_owned(),
                peer_urls: Vec::new(),
            }],
            initial_state: InitialState::New,
            force_new_cluster: false,
            strict_reconfig: true,
            max_learners: 1,
            health_interval: Duration::ZERO,
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(250),
            lease_reads: false,
            snapshot_entries: 5_000,
            log_bytes: 256 << 20,
            max_txn_ops: 128,
            max_request_bytes: 3 << 19,
            memory: MemoryLimits::default(),
            slow_request: Duration::ZERO,
            progress_interval: Duration::from_secs(600),
            auth_token: "simple".to_owned(),
            auth_token_ttl: Duration::from_secs(300),
            bcrypt_cost: 10,
            client_cert_auth: false,
            quota_bytes: 0,
            budget_cap_bytes: None,
            auto_compaction: AutoCompaction::Off,
            compaction_pace: CompactionPace::default(),
            corrupt_check: CorruptCheck::default(),
        }
    }

    /// All listeners for clients.
    pub(crate) fn all_client_listeners(&self) -> Vec<ClientListener> {
        let security = match self.client_tls {
            Some(_) => ListenerSecurity::Tls,
            None => ListenerSecurity::Plain,
        };
        let short = self.client_listen.iter().map(|address| ClientListener {
            address: address.clone(),
            security,
            serves: Serves::All,
        });
        short.chain(self.client_listeners.iter().cloned()).collect()
    }

    /// All listeners for connections from other members.
    pub(crate) fn all_peer_listeners(&self) -> Vec<PeerListener> {
        let short = self.peer_listen.iter().map(|address| PeerListener {
            address: address.clone(),
            tls: self.peer_tls.is_some(),
        });
        short.chain(self.peer_listeners.iter().cloned()).collect()
    }

    /// How long waiting work may stand still before this member counts as stalled.
    pub(crate) fn stall_timeout(&self) -> Duration {
        Duration::from_secs(3).max(self.election_timeout * 2)
    }

    /// The timeout of a request (as in etcd, 5 s plus two election timeouts).
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + self.election_timeout * 4
    }
}
