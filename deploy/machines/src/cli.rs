//! The commands that turn machines into a cluster.

pub mod operations;
pub mod protection;
pub mod revocation;

pub use crate::chosen::Cluster;
pub use trireme_client::output::Output;

use crate::given_flags::GivenFlags;
use crate::token::{Token, TokenParser};
use clap::{Args, Parser, Subcommand};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;
use trireme_config::config_file::cluster::ClusterFile;
use trireme_config::flags::{
    Agent, AgentPods, AgentRuntime, ApiSettings, ClusterNetwork, ConfigFile, Dedication, ExternalStore,
    Heartbeats, Location, Nat, NodeMonitoring, Scheduling, StoreTimers, Tolerations, VirtualIp, duration,
};
use trireme_config::machine::{Directories, check_name, host_name};

/// The profile that commands use if none is given.
pub const DEFAULT_PROFILE: &str = "trireme";
/// The environment variable for `--no-tokens`. It also applies to `trireme backup restore`.
pub const NO_TOKENS: &str = "TRIREME_NO_TOKENS";

/// An environment variable that the machines of local clusters have. They get no backups by default.
pub const LOCAL_CLUSTER: &str = "TRIREME_LOCAL_CLUSTER";
/// An environment variable that the commands of `trireme node ssh` have.
pub const LOCAL_SHELL: &str = "TRIREME_LOCAL_SHELL";

/// The part of the command line that works on machines, for parsing the command lines of other processes.
#[derive(Debug, Parser)]
#[command(name = "trireme", version, propagate_version = true, max_term_width = 100)]
pub struct Cli {
    #[command(subcommand)]
    pub command: AnyCommand,
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub enum AnyCommand {
    #[command(flatten)]
    Bootstrap(Command),
    #[command(flatten)]
    Operations(operations::Command),
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub enum Command {
    /// Bootstrap a new cluster, with this machine as its first server.
    ///
    /// On a machine that is set up, it applies the flags that differ, and ignores the settings of a cluster
    /// file. `--endpoint` adds to the list. Without systemd, stop the running command first. It prints new
    /// tokens each time, unless it has a cluster file and the cluster has a token.
    ///
    /// With a cluster file, it runs only on the first server. It refuses if another machine of the file runs,
    /// the file's bucket has a cluster, or the file has `metadata.uid`.
    Init(Init),
    /// Join this machine to a cluster as a node, a server or a store member
    Join(Join),
    /// Remove this machine from its cluster, and delete the cluster's data on it.
    ///
    /// It removes a server's store member and Node. On every machine, it removes the units, pods, mounts,
    /// network rules, pod logs, keys and data. Containers get SIGTERM and 30 s to stop. The kernel's settings
    /// for forwarding and connection tracking stay until the next boot. If it is interrupted, run it again.
    ///
    /// It keeps and lists other files: those with names that Trireme doesn't use, those that were there
    /// before `init` or `join`, what a restore has set aside, and a `--history-directory`. It also keeps what
    /// is behind a link or a mount inside its directories, except for the store's Raft log.
    ///
    /// `--force` is also needed if the machine's own container runtime doesn't respond, or its configuration
    /// is missing or damaged.
    Leave(Leave),
    /// Manage join tokens
    #[command(subcommand)]
    Token(TokenCommand),
}

impl Command {
    pub fn machine_mut(&mut self) -> Option<&mut Machine> {
        match self {
            Self::Init(Init { machine, .. }) | Self::Join(Join { machine, .. }) => Some(machine),
            Self::Leave(_) | Self::Token(_) => None,
        }
    }
}

/// What `init` and `join` have in common.
#[derive(Debug, Clone, Args)]
pub struct Machine {
    #[command(flatten)]
    pub file: ConfigFile,
    /// Name of this machine and its node [default: the host name]
    #[arg(long)]
    pub name: Option<String>,
    /// Address at which other machines reach this one [default: the source address of its
    /// connections to them]
    #[arg(long)]
    pub address: Option<IpAddr>,
    /// Run no pods on this server
    #[arg(long)]
    pub no_node: bool,
    /// Run in the foreground until SIGTERM instead of as systemd units
    #[arg(long)]
    pub foreground: bool,
    #[command(flatten)]
    pub place: Location,
    #[command(flatten)]
    pub nat: Nat,
    #[command(flatten)]
    pub timers: StoreTimers,
    #[command(flatten)]
    pub directories: Directories,
    #[command(flatten)]
    pub runtime: AgentRuntime,
    #[command(flatten)]
    pub heartbeats: Heartbeats,
    #[arg(skip)]
    pub given: GivenFlags,
}

impl Machine {
    /// Returns the file that `--config` names, if it is a cluster file.
    pub fn cluster_file(&self) -> anyhow::Result<Option<ClusterFile>> {
        self.file.config.as_deref().map_or(Ok(None), ClusterFile::read)
    }

    /// Returns `--name` or else the host name, after checking that it is a valid node name.
    pub(crate) fn checked_name(&self) -> anyhow::Result<String> {
        let name = self.name.clone().map_or_else(host_name, Ok)?;
        check_name(&name)?;
        Ok(name)
    }

    /// Builds the configuration of this machine's agent, without a token file.
    /// `server` is its first API server.
    pub(crate) fn agent(
        &self,
        name: &str,
        address: IpAddr,
        server: String,
        network: &ClusterNetwork,
    ) -> Agent {
        Agent {
            file: ConfigFile::default(),
            name: name.to_owned(),
            address,
            servers: vec![server],
            ca: self.directories.pki.join("ca.crt"),
            token_file: None,
            place: self.place.clone(),
            nat: self.nat,
            directories: self.directories.agent(),
            runtime: self.runtime.clone(),
            pods: AgentPods::default(),
            heartbeats: self.heartbeats.clone(),
            network: network.clone(),
        }
    }
}

#[derive(Debug, Clone, Args)]
pub struct Init {
    // It must come before `machine`, which takes the value of `--hardened` away.
    #[command(flatten)]
    pub protection: protection::InitProtection,
    #[command(flatten)]
    pub machine: Machine,
    /// Additional name or address of the API servers, such as that of a load balancer; repeatable
    #[arg(long = "endpoint", value_name = "NAME-OR-IP", value_parser = trireme_config::flags::saved_endpoint)]
    pub endpoints: Vec<String>,
    #[command(flatten)]
    pub virtual_ip: VirtualIp,
    /// Validity of certificates; they are renewed after two thirds of it
    #[arg(long, value_name = "DURATION", default_value = "8760h", value_parser = duration)]
    pub certificate_validity: Duration,
    /// Create and print no join tokens, for example because the output goes to a log
    #[arg(long, env = NO_TOKENS)]
    pub no_tokens: bool,
    /// Token from `trireme token generate` with which machines can join a new cluster; repeatable
    #[arg(
        long = "token",
        value_name = "TOKEN",
        env = "TRIREME_INIT_TOKENS",
        hide_env_values = true
    )]
    #[arg(value_delimiter = ',', value_parser = TokenParser)]
    pub tokens: Vec<Token>,
    /// Validity of the tokens in --token, in hours
    #[arg(long, value_name = "HOURS", default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..=87_600))]
    pub token_hours: u32,
    #[command(flatten)]
    pub external: ExternalStore,
    #[command(flatten)]
    pub network: ClusterNetwork,
    #[command(flatten)]
    pub tolerations: Tolerations,
    #[command(flatten)]
    pub monitoring: NodeMonitoring,
    #[command(flatten)]
    pub api: ApiSettings,
    #[command(flatten)]
    pub scheduling: Scheduling,
    #[command(flatten)]
    pub dedication: Dedication,
}

#[derive(Debug, Clone, Args)]
pub struct Join {
    /// Name or address of a server or load balancer of the cluster, optionally with `:PORT` [default: the
    /// servers in the cluster file]
    #[arg(value_name = "ADDRESS", required_unless_present = "config")]
    pub server: Option<String>,
    /// Wait this long for the cluster to exist and to accept the token [default: 1h with a cluster file]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub wait: Option<Duration>,
    /// Token printed by `trireme init` or `trireme token create`
    #[arg(long, env = "TRIREME_TOKEN", hide_env_values = true, value_parser = TokenParser)]
    pub token: Option<Token>,
    /// Join as a server: API server, scheduler, controllers, and a store member unless the store is external
    #[arg(long = "server")]
    pub as_server: bool,
    /// Join only as a store member
    #[arg(long = "store", conflicts_with = "as_server")]
    pub as_store: bool,
    #[command(flatten)]
    pub machine: Machine,
}

#[derive(Debug, Clone, Args)]
pub struct Leave {
    #[command(flatten)]
    pub directories: Directories,
    /// Leave even if this machine may have the only copy of the cluster's data
    #[arg(long)]
    pub delete_cluster: bool,
    /// Leave without telling the cluster, for example because it has no quorum or was recovered
    /// without this machine
    #[arg(long)]
    pub force: bool,
    /// Keep the directories of the node's persistent volumes
    #[arg(long)]
    pub keep_volumes: bool,
    /// Delete the node's persistent volumes, whatever their reclaim policy is
    #[arg(long, conflicts_with = "keep_volumes")]
    pub delete_volumes: bool,
}

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a join token; machines can use it until it expires
    Create(CreateToken),
    /// Generate a join token for a cluster that doesn't exist yet; `init --token` registers it
    Generate {
        /// Generate a token for servers
        #[arg(long = "server")]
        for_server: bool,
        /// The cluster's token for servers. A token for nodes that is derived from it can't pose as the cluster
        #[arg(long, value_name = "TOKEN", env = "TRIREME_SERVER_TOKEN", hide_env_values = true, value_parser = TokenParser)]
        from: Option<Token>,
    },
    /// List tokens
    List {
        #[command(flatten)]
        target: Target,
        /// Format of the output
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Revoke a token
    Delete {
        /// The token, or its ID (the part before the first dot)
        id: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Clone, Args)]
pub struct CreateToken {
    /// Create a token for servers
    #[arg(long = "server")]
    pub for_server: bool,
    /// Create a token for store members
    #[arg(long = "store", conflicts_with = "for_server")]
    pub for_store: bool,
    /// Validity in hours [default: 24; 1 for servers and store members]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=87_600))]
    pub hours: Option<u32>,
    #[command(flatten)]
    pub target: Target,
}

/// Where a [`Target`] looks for the keys of this machine.
pub const DEFAULT_PKI: &str = "/etc/trireme";

/// The flags that name a cluster. Commands don't read them, because the binary has [chosen](crate::chosen) the
/// cluster before they run.
#[derive(Debug, Clone, Default, Args)]
pub struct Naming {
    /// Name of a local cluster
    #[arg(short, long, env = "TRIREME_PROFILE")]
    pub profile: Option<String>,
    /// Kubeconfig of the cluster
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the cluster, in --kubeconfig or else in kubectl's kubeconfig
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
}

/// Hides `-p` in the help of a command that takes it only to say what to do instead.
fn hidden(flag: clap::Arg) -> clap::Arg {
    flag.hide(true)
}

/// The flags that select a cluster.
#[derive(Debug, Clone, Args)]
pub struct Target {
    #[command(flatten)]
    pub naming: Naming,
    /// Directory with this machine's keys
    #[arg(long, value_name = "DIRECTORY", default_value = DEFAULT_PKI)]
    pub pki: PathBuf,
}

impl Target {
    /// Returns the cluster that was chosen for these flags.
    pub fn cluster(&self) -> Cluster {
        crate::chosen::get().clone()
    }
}
