//! Command-line flags of the components ("roles"): server, store member, API server, scheduler, controllers,
//! agent and balancer.

mod api;
mod containers;
mod endpoint;
mod eviction;
pub mod location;
mod protection;
mod ranges;
mod reviewers;
mod runtime;
mod simulator;
mod timers;

pub use api::{ApiSettings, BudgetFlags};
pub use durations::duration;
pub(crate) use durations::period;
pub use endpoint::{API_PORT, InvalidEndpoint, endpoint_host, saved_endpoint};
pub use location::Location;
pub use nodeagent_server::node_taints;
pub(crate) use protection::encryption_providers;
pub use protection::{LOCAL_AUDIT_DIRECTORY, Protection};
pub use ranges::{LARGE_POD_CIDR, Ranges};
pub use runtime::{AgentRuntime, runtime_handlers};
pub use simulator::SimulatedNodes;
pub use timers::StoreTimers;

use crate::machine::AgentDirectories;
use clap::{Args, Parser, Subcommand, ValueEnum};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt::Display;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;
use trireme_host::durations;

/// The name of a server that was given none.
pub(crate) const UNNAMED: &str = "member-1";

/// `trireme run` by itself. Saved configurations are parsed with it.
#[derive(Debug, Parser)]
#[command(name = "trireme", version, propagate_version = true, max_term_width = 100)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands of `trireme run`.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub enum Command {
    /// Run a control plane: store, API server, scheduler and controllers
    Server(Box<Server>),
    /// Run a node agent
    Agent(Agent),
    /// Run an API server
    Apiserver(Box<ApiServer>),
    /// Run a scheduler
    Scheduler(Scheduler),
    /// Run the controllers
    Controllers(Controllers),
    /// Run a load balancer in front of several API servers, for clients such as kubectl
    Balancer(Balancer),
    /// Run many nodes without containers in one process, to test a control plane at scale
    SimulatedNodes(SimulatedNodes),
}

/// The flags of a role as a file.
#[derive(Debug, Clone, Default, Args)]
pub struct ConfigFile {
    /// YAML file with flags as `name: value`; the command line takes precedence
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// Keys and certificates.
#[derive(Debug, Clone, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Keys {
    /// Directory with the cluster's keys and certificates
    #[arg(long, value_name = "DIRECTORY")]
    pub pki: PathBuf,
}

/// Serialized, it is a configuration file of the role.
#[derive(Debug, Clone, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Server {
    #[command(flatten)]
    #[serde(skip)]
    pub file: ConfigFile,
    #[command(flatten)]
    #[serde(flatten)]
    pub keys: Keys,
    /// Address at which clients and nodes reach this server
    #[arg(long)]
    pub address: std::net::IpAddr,
    /// Listen address of the API server, `host:port`; repeatable
    #[arg(long, default_value = "0.0.0.0:6443")]
    pub listen: Vec<String>,
    /// Additional name or address of the API servers, such as that of a load balancer; repeatable
    #[arg(long = "endpoint", value_name = "NAME-OR-IP", value_parser = saved_endpoint)]
    #[serde(rename = "endpoint", skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    #[command(flatten)]
    #[serde(flatten)]
    pub virtual_ip: VirtualIp,
    /// Directory for the store
    #[arg(long, value_name = "DIRECTORY", default_value = "/var/lib/trireme-server")]
    pub data: PathBuf,
    /// Name of this server's store member, one of `--member`
    #[arg(long, default_value = UNNAMED)]
    pub name: String,
    /// Name and address of every server, including this one; needed if there are several; repeatable
    #[arg(long = "member", value_name = "NAME=ADDRESS")]
    #[serde(rename = "member", skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// What to do if the data directory is empty
    #[arg(long, value_enum, default_value_t)]
    pub store_state: StoreState,
    /// Run only the store member
    #[arg(long)]
    pub store_only: bool,
    /// Validity of certificates; they are renewed after two thirds of it
    #[arg(long, value_name = "DURATION", default_value = "8760h", value_parser = duration)]
    #[serde(serialize_with = "milliseconds")]
    pub certificate_validity: Duration,
    #[command(flatten)]
    #[serde(flatten)]
    pub place: Location,
    #[command(flatten)]
    #[serde(flatten)]
    pub nat: Nat,
    #[command(flatten)]
    #[serde(flatten)]
    pub timers: StoreTimers,
    #[command(flatten)]
    #[serde(flatten)]
    pub external: ExternalStore,
    #[command(flatten)]
    #[serde(flatten)]
    pub network: ClusterNetwork,
    #[command(flatten)]
    #[serde(flatten)]
    pub tolerations: Tolerations,
    #[command(flatten)]
    #[serde(flatten)]
    pub monitoring: NodeMonitoring,
    #[command(flatten)]
    #[serde(flatten)]
    pub api: ApiSettings,
    #[command(flatten)]
    #[serde(flatten)]
    pub scheduling: Scheduling,
    #[command(flatten)]
    #[serde(flatten)]
    pub dedication: Dedication,
    #[command(flatten)]
    #[serde(flatten)]
    pub protection: Protection,
}

/// Whether the servers take ordinary pods.
#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Dedication {
    /// Keep ordinary pods off the servers, with the taint `node-role.kubernetes.io/control-plane`. A server that has
    /// volumes isn't tainted, because their pods can run nowhere else
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dedicated_servers: bool,
}

/// What a member does that has no data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StoreState {
    /// Bootstrap a store with the other members, or join the existing one
    #[default]
    New,
    /// Join the existing store, and never bootstrap one
    Existing,
}

/// A store elsewhere.
#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ExternalStore {
    /// URLs of an external store, etcd or `trireme kvstore`, to use instead of a member on this server
    #[arg(long = "store", value_name = "URL", value_delimiter = ',')]
    #[serde(rename = "store", skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
    /// CA certificate of the external store
    #[arg(long, value_name = "FILE", requires = "urls")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_ca: Option<PathBuf>,
    /// Client certificate for the external store
    #[arg(long, value_name = "FILE", requires = "urls")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_cert: Option<PathBuf>,
    /// Private key for --store-cert
    #[arg(long, value_name = "FILE", requires = "urls")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_key: Option<PathBuf>,
}

/// Addresses of the cluster; the same for every API server and node.
#[derive(Debug, Clone, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClusterNetwork {
    /// Address range of Services; the first address is the API server's, the tenth the DNS server's.
    /// With an IPv6 range after a comma, Services can have addresses of both families
    #[arg(long, value_name = "RANGE[,RANGE]", default_value = "10.96.0.0/16")]
    #[serde(serialize_with = "text")]
    pub service_cidr: Ranges,
    /// Address range of pods; each node gets a /24 of it, and a /64 of an IPv6 range after a comma.
    /// Without this flag, `trireme init` prefers 10.160.0.0/11, which has room for 8,192 nodes
    #[arg(long, value_name = "RANGE[,RANGE]", default_value = "10.244.0.0/16")]
    #[serde(serialize_with = "text")]
    pub pod_cidr: Ranges,
    /// Pod network
    #[arg(long, value_enum, default_value_t)]
    #[serde(skip_serializing_if = "Cni::is_default")]
    pub cni: Cni,
    /// DNS domain of Services and pods
    #[arg(long, value_name = "DOMAIN", default_value = CLUSTER_DOMAIN, value_parser = domain)]
    #[serde(skip_serializing_if = "is_default_domain")]
    pub cluster_domain: String,
}

/// The default DNS domain of a cluster.
pub const CLUSTER_DOMAIN: &str = "cluster.local";

fn is_default_domain(domain: &str) -> bool {
    domain == CLUSTER_DOMAIN
}

fn domain(text: &str) -> anyhow::Result<String> {
    let domain = text.strip_suffix('.').unwrap_or(text);
    anyhow::ensure!(
        crate::machine::check_name(domain).is_ok(),
        "expected a DNS name in lower case, such as {CLUSTER_DOMAIN}"
    );
    Ok(domain.to_owned())
}

/// The pod network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cni {
    /// The built-in pod network
    #[default]
    Bridge,
    /// The built-in pod network, encrypted with WireGuard between machines
    Wireguard,
    /// A CNI plugin that you install in the cluster, such as Calico or Flannel
    None,
}

impl Cni {
    pub fn is_built_in(&self) -> bool {
        *self != Self::None
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Its name on the command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

/// How long pods that don't say so themselves stay on a failing node; the same for every API server.
#[derive(Debug, Clone, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Tolerations {
    /// Seconds that pods stay on a node that reports it isn't ready.
    /// With 30, they stay until a replacement is available, or for 300 [upstream: 300]
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(i64).range(0..))]
    pub default_not_ready_toleration_seconds: i64,
    /// Seconds that pods stay on a node after it has stopped responding.
    /// With 4, they stay until a replacement is available, or for 300 [upstream: 300]
    #[arg(long, value_name = "SECONDS", default_value_t = 4, value_parser = clap::value_parser!(i64).range(0..))]
    pub default_unreachable_toleration_seconds: i64,
}

/// When a node counts as lost, how many may be given up at once, and how many pods may wait for one.
#[derive(Debug, Clone, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct NodeMonitoring {
    /// Interval between checks of all nodes [upstream: 5s]
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    #[serde(serialize_with = "milliseconds")]
    pub node_monitor_period: Duration,
    /// How long a node may send no heartbeat before it is marked unreachable; several times its lease renewal
    /// interval [upstream: 50s]
    #[arg(long, value_name = "DURATION", default_value = "12s", value_parser = duration)]
    #[serde(serialize_with = "milliseconds")]
    pub node_monitor_grace_period: Duration,
    /// How long a new node may send no heartbeat before it is marked unreachable [upstream: 1m]
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    #[serde(serialize_with = "milliseconds")]
    pub node_startup_grace_period: Duration,
    /// Nodes per second whose pods are evicted in a healthy zone
    #[arg(long, value_name = "RATE", default_value_t = 0.1)]
    pub node_eviction_rate: f64,
    /// Nodes per second whose pods are evicted in an unhealthy zone
    #[arg(long, value_name = "RATE", default_value_t = 0.01)]
    pub secondary_node_eviction_rate: f64,
    /// In unhealthy zones with at most this many nodes, no pods are evicted
    #[arg(long, value_name = "NODES", default_value_t = 50)]
    pub large_cluster_size_threshold: usize,
    /// Fraction of nodes that aren't ready that makes a zone unhealthy
    #[arg(long, value_name = "SHARE", default_value_t = 0.55)]
    pub unhealthy_zone_threshold: f64,
    /// Number of unscheduled pods in a namespace at which the creation of its pods is throttled
    /// [default: 2000]
    #[arg(long, value_name = "PODS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unscheduled_pod_threshold: Option<std::num::NonZeroUsize>,
}

/// What the store reads by itself, as etcd does.
#[derive(Debug, Clone, Args)]
pub struct Kvstore {
    /// etcd's flags, which `trireme kvstore --help` lists
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAGS")]
    pub arguments: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub struct ApiServer {
    #[command(flatten)]
    pub file: ConfigFile,
    #[command(flatten)]
    pub keys: Keys,
    /// Listen address, `host:port`; repeatable
    #[arg(long, default_value = "0.0.0.0:6443")]
    pub listen: Vec<String>,
    /// Address at which clients and nodes reach this server
    #[arg(long)]
    pub address: std::net::IpAddr,
    /// `host:port` of every store member; repeatable
    #[arg(long = "store", default_value = "127.0.0.1:2379")]
    pub stores: Vec<String>,
    /// Connect to the store without TLS; for a stock etcd on loopback
    #[arg(long)]
    pub plain_store: bool,
    /// CA certificate of the store [default: store-ca.crt in the directory given by --pki]
    #[arg(long, value_name = "FILE")]
    pub store_ca: Option<PathBuf>,
    /// Client certificate for the store [default: apiserver-store-client.crt in the same directory]
    #[arg(long, value_name = "FILE", requires = "store_key")]
    pub store_cert: Option<PathBuf>,
    /// Private key for --store-cert [default: apiserver-store-client.key in the same directory]
    #[arg(long, value_name = "FILE", requires = "store_cert")]
    pub store_key: Option<PathBuf>,
    #[command(flatten)]
    pub network: ClusterNetwork,
    #[command(flatten)]
    pub tolerations: Tolerations,
    #[command(flatten)]
    pub api: ApiSettings,
    #[command(flatten)]
    pub protection: Protection,
}

impl Default for ClusterNetwork {
    fn default() -> Self {
        let net = |a, b, length| Ranges {
            v4: ipnet::Ipv4Net::new_assert(std::net::Ipv4Addr::new(a, b, 0, 0), length),
            v6: None,
        };
        Self {
            service_cidr: net(10, 96, 16),
            pod_cidr: net(10, 244, 16),
            cni: Cni::default(),
            cluster_domain: CLUSTER_DOMAIN.to_owned(),
        }
    }
}

fn text<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

/// Serializes a duration in milliseconds, in a format that the flag parses.
fn milliseconds<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{}ms", duration.as_millis()))
}

/// A component that works through the API.
#[derive(Debug, Clone, Args)]
pub struct ApiClient {
    #[command(flatten)]
    pub file: ConfigFile,
    #[command(flatten)]
    pub keys: Keys,
    /// `host:port` of every API server; repeatable
    #[arg(long = "server", default_value = "127.0.0.1:6443")]
    pub servers: Vec<String>,
    #[command(flatten)]
    pub network: ClusterNetwork,
    /// The name of the server that runs the component, if it has one.
    #[arg(skip)]
    pub server_name: Option<String>,
}

/// How pods are scheduled; the same for every scheduler.
#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Scheduling {
    /// Profiles of the scheduler: a file with a KubeSchedulerConfiguration, as for kube-scheduler's --config
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduler_config: Option<PathBuf>,
}

/// A scheduler.
#[derive(Debug, Clone, Args)]
pub struct Scheduler {
    #[command(flatten)]
    pub client: ApiClient,
    #[command(flatten)]
    pub scheduling: Scheduling,
}

/// The controllers.
#[derive(Debug, Clone, Args)]
pub struct Controllers {
    #[command(flatten)]
    pub client: ApiClient,
    #[command(flatten)]
    pub monitoring: NodeMonitoring,
    /// Controllers to run, separated by commas: `*` stands for all, and `-NAME` leaves one out
    #[arg(long, value_name = "NAMES", default_value = "*", allow_hyphen_values = true)]
    pub controllers: controllers::Selection,
    #[arg(long, hide = true)]
    pub leader_elect: Option<bool>,
    #[arg(long, hide = true, value_parser = duration)]
    pub job_backoff: Option<Duration>,
    #[arg(long, hide = true, value_parser = duration)]
    pub pod_gc_delay: Option<Duration>,
    #[arg(skip)]
    pub virtual_ip: Option<std::net::SocketAddr>,
}

/// Serialized, it is a configuration file of the role.
#[derive(Debug, Clone, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Agent {
    #[command(flatten)]
    #[serde(skip)]
    pub file: ConfigFile,
    /// The node's name
    #[arg(long)]
    pub name: String,
    /// The node's address
    #[arg(long)]
    pub address: std::net::IpAddr,
    /// `host:port` of an API server to bootstrap from; the agent discovers the others; repeatable
    #[arg(long = "server", required = true)]
    #[serde(rename = "server")]
    pub servers: Vec<String>,
    /// CA certificate of the cluster
    #[arg(long, value_name = "FILE")]
    pub ca: PathBuf,
    /// File with a join token; read only while the node has no certificate
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    #[command(flatten)]
    #[serde(flatten)]
    pub place: Location,
    #[command(flatten)]
    #[serde(flatten)]
    pub nat: Nat,
    #[command(flatten)]
    #[serde(flatten)]
    pub directories: AgentDirectories,
    #[command(flatten)]
    #[serde(flatten)]
    pub runtime: AgentRuntime,
    #[command(flatten)]
    #[serde(flatten)]
    pub heartbeats: Heartbeats,
    #[command(flatten)]
    #[serde(flatten)]
    pub network: ClusterNetwork,
    #[command(flatten)]
    #[serde(flatten)]
    pub pods: AgentPods,
}

/// DNS server, static pods, and what happens to pods when the machine shuts down.
#[derive(Debug, Clone, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct AgentPods {
    /// DNS server for the node's pods instead of the agent; repeatable
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cluster_dns: Vec<std::net::IpAddr>,
    /// Directory with manifests of static pods, which this node runs without the API server
    #[arg(long, value_name = "DIRECTORY")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_manifest_path: Option<PathBuf>,
    /// Time for pods to stop when the machine shuts down [upstream: 0s]
    #[arg(long, value_name = "DURATION", default_value = "45s", value_parser = durations::period)]
    #[serde(serialize_with = "milliseconds")]
    pub shutdown_grace_period: Duration,
    /// Part of that time that is reserved for critical pods, which stop last [upstream: 0s]
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = durations::period)]
    #[serde(serialize_with = "milliseconds")]
    pub shutdown_grace_period_critical_pods: Duration,
}

impl Default for AgentPods {
    fn default() -> Self {
        Self {
            cluster_dns: Vec::new(),
            pod_manifest_path: None,
            shutdown_grace_period: Duration::from_secs(45),
            shutdown_grace_period_critical_pods: Duration::from_secs(10),
        }
    }
}

#[derive(Debug, Clone, Args)]
pub struct Balancer {
    #[command(flatten)]
    pub file: ConfigFile,
    /// Listen address, `host:port`
    #[arg(long, default_value = "127.0.0.1:6443")]
    pub listen: String,
    /// `host:port` of an API server; repeatable; not needed with `--kubeconfig`
    #[arg(long = "server", required_unless_present = "kubeconfig")]
    pub servers: Vec<String>,
    /// CA certificate of the cluster
    #[arg(long, value_name = "FILE", required_unless_present = "kubeconfig")]
    pub ca: Option<PathBuf>,
    /// Kubeconfig with which the API servers are discovered
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// File that caches the discovered servers for the next start
    #[arg(long, value_name = "FILE", requires = "kubeconfig")]
    pub keep: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct VirtualIp {
    /// Virtual IP of the API and of Services: an unused IPv4 address in the servers' subnet, which fails over between them
    #[arg(long, value_name = "ADDRESS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtual_ip: Option<Ipv4Addr>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Nat {
    /// Public IPv4 address that 1:1 NAT translates to this machine's address; load balancers and the API use it
    #[arg(long, value_name = "ADDRESS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_address: Option<Ipv4Addr>,
}

/// How often a node reports.
#[derive(Debug, Clone, PartialEq, Eq, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Heartbeats {
    /// Duration of the node's lease in seconds; it is renewed four times in that time. 12 grows up to 40 in a
    /// cluster of more than 300 nodes, and other values are fixed [default: 12; upstream: 40]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..=3600))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_lease_duration_seconds: Option<u32>,
    /// How often the node's status is computed; it is written after a change and every 5 minutes
    /// [upstream: 10s]
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    #[serde(serialize_with = "milliseconds")]
    pub node_status_update_frequency: Duration,
}

impl Default for Heartbeats {
    fn default() -> Self {
        Self {
            node_lease_duration_seconds: None,
            node_status_update_frequency: Duration::from_secs(5),
        }
    }
}

/// Whether a flag's value is the path of a file.
pub fn names_file(flag: &clap::Arg) -> bool {
    flag.get_value_names().is_some_and(|names| names == ["FILE"])
}
