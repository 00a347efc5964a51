//! The commands for clusters on this machine.

pub mod chaos;
pub mod fault;
pub mod minikube;

use self::minikube::{Anything, CopyFile, Defaults, Ip, Kubectl, Mount, Ssh};
use crate::profile::{self, regions};
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser as _};
use clap::{Args, Parser, Subcommand};
use kuberules::built_in::Part;
use std::path::PathBuf;
use std::time::Duration;
use trireme_config::simulated_nodes::MAX_SIMULATED_NODES;
use trireme_machines::cli::{DEFAULT_PROFILE, Output, Target};

const DISK_MEBIBYTES: std::ops::RangeInclusive<u32> = 256..=1 << 20;
/// The part of the command line that works on local clusters. Saved defaults are checked with it.
#[derive(Debug, Parser)]
#[command(name = "trireme", version, propagate_version = true, max_term_width = 100)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a local cluster; create it if it doesn't exist.
    ///
    /// The cluster becomes the current context of `~/.kube/config`, or of the first file of `$KUBECONFIG`.
    /// With sudo, that applies to your file and to root's. Another cluster's context with the same name is
    /// renamed to `NAME.replaced-N`.
    ///
    /// The topology, regions, disks and node size are fixed at the creation. Only `--region-rtt` can change.
    /// `--regions` takes two to nine regions. A node has at least 512 MiB and at most what this machine has.
    /// Its limits apply to its pods, less its reserved resources, but not to its agent and runtime.
    /// `kubectl top node` shows the CPU use of this whole machine.
    ///
    /// `--simulated-nodes 0` removes all simulated nodes. The pods of removed nodes are deleted at once, and
    /// the other containers of their zone restart. The command gives up if no further node becomes ready for
    /// three minutes.
    Up(Up),
    /// Start a local cluster; the same as `up`
    Start(Up),
    /// Stop a local cluster and keep its state.
    ///
    /// Pods get their `preStop` hooks and grace periods, for at most a minute. A container that ignores
    /// SIGTERM delays the command that long. After the next start, pods with `restartPolicy: Never` have
    /// ended with the reason `Terminated`. Others go on. With `OnFailure`, a running container starts again
    /// even if it has exited with 0 on SIGTERM.
    Stop(Selected),
    /// Show the state of a cluster; exits with 0 if healthy, 3 if stopped, 4 if unhealthy, 5 if
    /// it doesn't exist
    Status(Status),
    /// Delete a local cluster with all its data.
    ///
    /// This includes its snapshots and its kubeconfig context. No hooks of pods run, and no other context is
    /// selected.
    Delete(Selected),
    /// Show the logs of a local cluster
    Logs(Logs),
    /// Show the URLs of a Service, or with `list` those of all Services
    Service(Service),
    /// Load, build, list and remove container images
    #[command(subcommand)]
    Image(Image),
    /// Manage the nodes of a local cluster
    #[command(subcommand)]
    Node(Node),
    /// Save and restore snapshots of a local cluster, including its volumes and images
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Inject faults into a local cluster, to see how it copes.
    ///
    /// Only one command at a time changes a cluster, so `heal` can't help a command that is waiting.
    #[command(subcommand)]
    Fault(fault::Command),
    /// Run chaos tests against a local cluster and your application or operator
    #[command(subcommand)]
    Chaos(chaos::Command),
    /// Delay the packets of a local cluster; `up` and `fault` start it
    #[command(hide = true)]
    Forwarder { namespace: String, delays: PathBuf },
    /// Relay the DNS queries of a local cluster; `up` starts it
    #[command(hide = true)]
    Resolver {
        namespace: PathBuf,
        address: std::net::IpAddr,
        file: PathBuf,
    },
    /// Run a cluster of the driver `simulated`; `up` starts it
    #[command(hide = true)]
    SimulatedCluster { directory: PathBuf },
    /// Manage the local clusters on this machine
    #[command(subcommand)]
    Profile(Profile),
    /// Run kubectl on a local cluster, whatever the current context is
    Kubectl(Kubectl),
    /// Not needed: images are built with `trireme image build`
    #[command(hide = true, alias = "podman-env")]
    DockerEnv(Anything),
    /// Not needed: this machine reaches the nodes directly
    #[command(hide = true)]
    Tunnel,
    /// Ambiguous: says which commands end a cluster
    #[command(hide = true)]
    Down(Anything),
}

/// Which local cluster.
#[derive(Debug, Clone, Args)]
pub struct Selected {
    /// Name of the local cluster
    #[arg(short, long, default_value = DEFAULT_PROFILE, env = "TRIREME_PROFILE")]
    pub profile: String,
}

/// How a command prints its result.
#[derive(Debug, Clone, Copy, Args)]
pub struct Format {
    /// Format of the output
    #[arg(short, long, default_value = "text", value_parser = formats())]
    pub output: Output,
}

/// minikube calls the format for people `table`.
fn formats() -> impl clap::builder::TypedValueParser<Value = Output> {
    let names = PossibleValuesParser::new([PossibleValue::new("text").alias("table"), "json".into()]);
    names.map(|name| {
        if name == "json" {
            Output::Json
        } else {
            Output::Text
        }
    })
}

/// The flags of a command that shows something about a local cluster.
#[derive(Debug, Args)]
pub struct Shown {
    #[command(flatten)]
    pub selected: Selected,
    #[command(flatten)]
    pub format: Format,
}

#[derive(Debug, Args)]
pub struct Up {
    #[command(flatten)]
    pub selected: Selected,
    /// A cluster file to reproduce as a local cluster, or a YAML file with these flags
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Number of nodes; an existing cluster grows but never shrinks [default: 1, or one in each region;
    /// `all-in-one`: 0 in addition to the server]
    #[arg(short, long, value_parser = clap::value_parser!(u8).range(1..=i64::from(profile::MAX_NODES)))]
    pub nodes: Option<u8>,
    /// Number of additional nodes that run no containers, for tests at scale; an existing cluster
    /// grows or shrinks
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..=i64::from(MAX_SIMULATED_NODES)))]
    pub simulated_nodes: Option<u16>,
    /// Run servers, store members and nodes as separate machines, set up by `trireme init` and `trireme join`
    #[arg(long, value_enum)]
    pub topology: Option<profile::Topology>,
    /// Create three servers that are also nodes, as minikube does; they count towards `--nodes`
    #[arg(long)]
    pub ha: bool,
    /// Number of servers, and of external store members, in a highly available cluster [default: 3]
    #[arg(long, value_parser = PossibleValuesParser::new(["3", "5"]).try_map(|text| text.parse::<u8>()))]
    pub servers: Option<u8>,
    /// Spread the machines of a new cluster with a topology over regions: their number, or their names
    #[arg(long, value_name = "N|NAME,NAME,...", value_parser = regions::Names::parse)]
    pub regions: Option<regions::Names>,
    /// Round-trip time between two regions [default: 80ms]
    #[arg(long, value_name = "DURATION", value_parser = regions::round_trip)]
    pub region_rtt: Option<Duration>,
    /// Give each store member of a new cluster with a topology its own disk, which faults can fill and slow
    /// down; such as 2Gi
    #[arg(long, value_name = "SIZE", value_parser = disk_size)]
    pub store_disk: Option<u32>,
    /// Give each node of a new cluster a disk for its persistent volumes, for disk faults; such as 2Gi
    #[arg(long, value_name = "SIZE", value_parser = disk_size)]
    pub volume_disk: Option<u32>,
    /// Create the cluster from a backup made by `trireme backup save`; needs --key-file, and has the topology all-in-one by default
    #[arg(long, value_name = "FILE", requires = "key_file")]
    pub restore: Option<PathBuf>,
    /// File that contains the backup's passphrase
    #[arg(long, value_name = "FILE", requires = "restore")]
    pub key_file: Option<PathBuf>,
    /// Accepted for scripts written for minikube; this release implements Kubernetes 1.36 only
    #[arg(long, value_name = "VERSION", value_parser = minikube::kubernetes_version)]
    pub kubernetes_version: Option<String>,
    /// Accepted for scripts written for minikube; nodes run containerd
    #[arg(long, value_name = "RUNTIME", value_parser = minikube::container_runtime)]
    pub container_runtime: Option<String>,
    /// Where a new cluster runs [default: none]
    #[arg(long, alias = "vm-driver", value_enum)]
    pub driver: Option<minikube::Driver>,
    /// Let `trireme chaos operator` inject faults into the API of a new cluster
    #[arg(long)]
    pub api_faults: bool,
    /// Make a new cluster as slow as stock Kubernetes to notice a lost node, to avoid its endpoints and to replace
    /// its pods
    #[arg(long)]
    pub upstream_timings: bool,
    /// Pod network of a new cluster: `bridge`, which is built in, `none`, or the manifest of a CNI plugin to
    /// install
    #[arg(long, value_name = "bridge|none|MANIFEST", value_parser = minikube::cni)]
    pub cni: Option<minikube::Network>,
    /// Pull the images of a registry from a mirror; `_default` stands for all other registries; repeatable
    #[arg(long = "registry-mirror", value_name = "REGISTRY=URL")]
    pub registry_mirrors: Vec<String>,
    /// Additional handler for RuntimeClasses, such as `crun`; the program is an OCI runtime or a containerd
    /// shim; repeatable
    #[arg(long = "runtime-handler", value_name = "NAME[=PROGRAM]")]
    pub runtime_handlers: Vec<String>,
    /// Enable add-ons once the cluster runs; `trireme addons list` lists them
    #[arg(long, value_name = "NAME,NAME,...", value_delimiter = ',')]
    pub addons: Vec<String>,
    /// Turn built-in parts off: load-balancer, network-policy, service-proxy, dns,
    /// default-storage-class, metrics, service-failover
    #[arg(long, value_name = "PART,PART,...", value_delimiter = ',')]
    pub disable: Vec<Part>,
    /// Give pods and Services of a new cluster IPv6 addresses as well
    #[arg(long)]
    pub dual_stack: bool,
    #[command(flatten)]
    pub limits: minikube::Limits,
}

impl Up {
    /// Returns whether the cluster has API faults. `known` is the setting of an existing cluster.
    ///
    /// # Errors
    /// When the flag would change that setting.
    pub fn has_api_faults(&self, known: Option<bool>) -> anyhow::Result<bool> {
        self.fixed_switch("--api-faults", self.api_faults, known)
    }

    /// Like [`Self::has_api_faults`], for `--upstream-timings`.
    ///
    /// # Errors
    /// When the flag would change that setting.
    pub fn has_upstream_timings(&self, known: Option<bool>) -> anyhow::Result<bool> {
        self.fixed_switch("--upstream-timings", self.upstream_timings, known)
    }

    fn fixed_switch(&self, flag: &str, is_given: bool, known: Option<bool>) -> anyhow::Result<bool> {
        let name = &self.selected.profile;
        anyhow::ensure!(
            !is_given || known != Some(false),
            "cluster `{name}` exists, without {flag}; {}",
            profile::ways_out(name)
        );
        Ok(known.unwrap_or(is_given))
    }

    /// Replaces `--ha` by the flags that it stands for.
    ///
    /// # Errors
    /// When `--topology` contradicts it.
    pub fn expand_ha(&mut self) -> anyhow::Result<()> {
        if std::mem::take(&mut self.ha) {
            let topology = self.topology.get_or_insert(profile::Topology::HaStacked);
            anyhow::ensure!(
                topology.is_highly_available(),
                "--ha needs a --topology that begins with `ha-`, or none"
            );
            self.nodes = Some(self.nodes.unwrap_or(0).saturating_sub(self.servers.unwrap_or(3)));
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub struct Status {
    #[command(flatten)]
    pub target: Target,
    /// Format of the output
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

#[derive(Debug, Args)]
pub struct Logs {
    #[command(flatten)]
    pub selected: Selected,
    /// A name as in `trireme status`; the cluster name prefix is optional. `control-plane` means all servers
    /// and store members [default: all]
    pub component: Option<String>,
    /// Print new lines as they are written
    #[arg(short, long)]
    pub follow: bool,
    /// Number of recent lines to start with
    #[arg(long, default_value_t = 50)]
    pub tail: usize,
}

#[derive(Debug, Args)]
pub struct Service {
    #[command(flatten)]
    pub target: Target,
    /// The Service, of type NodePort or LoadBalancer; or `list`, which lists all Services
    pub name: String,
    /// Namespace [default: `default`; with `list`, all]
    #[arg(short, long)]
    pub namespace: Option<String>,
    #[command(flatten)]
    pub format: Format,
    /// Print only the URLs, one for each port
    #[arg(long)]
    pub url: bool,
    /// Begin the URLs with https instead of http
    #[arg(long)]
    pub https: bool,
    /// Seconds to wait for a ready endpoint
    #[arg(long, default_value_t = 30)]
    pub wait: u64,
}

#[derive(Debug, Subcommand)]
pub enum Image {
    /// Load an image archive (OCI layout or `docker save`), or an image of Docker or Podman, into
    /// all nodes of a cluster.
    ///
    /// An archive may be compressed with gzip or zstd. If no file has the name, the image comes from Docker
    /// or Podman. An image replaces an earlier one with the same name.
    Load {
        #[command(flatten)]
        target: Target,
        /// The file, `-` for standard input, or the name of an image
        #[arg(value_name = "FILE|IMAGE")]
        archive: PathBuf,
    },
    /// Build an image with this machine's Docker or Podman, and load it into all nodes
    Build(minikube::Build),
    /// List the images of all nodes
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        format: Format,
    },
    /// Remove images from all nodes; running containers aren't affected
    #[command(visible_alias = "remove", alias = "unload")]
    Rm {
        #[command(flatten)]
        target: Target,
        /// Names as in `trireme image list`; `app` means `docker.io/library/app:latest`
        #[arg(value_name = "IMAGE", required = true)]
        names: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum Node {
    /// List the nodes with their role, address and state; simulated nodes are counted by zone
    List(Shown),
    /// Add a node
    Add {
        #[command(flatten)]
        selected: Selected,
    },
    /// Shut a node or a server down, and keep its state.
    ///
    /// The cluster treats it as lost, and replaces its pods. `trireme start` and `trireme fault heal` start
    /// it too.
    Stop(OneNode),
    /// Start a stopped node or server
    Start(OneNode),
    /// Drain a node or a server, and delete it with its volumes; its pods are replaced on other nodes.
    ///
    /// Pods get up to 35 seconds, and disruption budgets are ignored. A server also leaves the store. The
    /// first server, the last healthy one, and one that the quorum needs can't be deleted.
    #[command(visible_alias = "remove")]
    Delete {
        #[command(flatten)]
        selected: Selected,
        /// Name as in `trireme node list`; the cluster name prefix is optional
        name: String,
        /// Also delete the node's persistent volumes; otherwise a node that has some is refused
        #[arg(long)]
        delete_volumes: bool,
    },
    /// Open a shell on a machine of a local cluster, or run a command there.
    ///
    /// On a node, `ctr` shows the containers. In a rootless cluster without a container, the shell has no job
    /// control.
    Ssh(Ssh),
    /// Copy a file to a node of a local cluster, from a node, or between nodes.
    ///
    /// A new file gets the mode of the source, and an existing one keeps its own. Outside of a node's own
    /// directories, the copy also appears on this machine, and outlives the cluster.
    Cp(CopyFile),
    /// Mount a directory of this machine on all nodes of a local cluster, until Ctrl-C.
    ///
    /// Running containers keep what they have mounted, and files keep their owners. Meanwhile, this machine
    /// has an empty directory at the target. A node's own directories, such as `/var/lib/kubelet`, are
    /// refused as targets.
    Mount(Mount),
    /// Print the address of a local cluster's node
    Ip(Ip),
}

#[derive(Debug, Args)]
pub struct OneNode {
    #[command(flatten)]
    pub selected: Selected,
    /// Name as in `trireme node list`; the cluster name prefix is optional
    pub name: String,
}

#[derive(Debug, Subcommand)]
pub enum Snapshot {
    /// Save the cluster's state; a running cluster stops for that, and starts again.
    ///
    /// The snapshot is a copy in the cluster's directory, which needs GNU `cp`. It has the cluster's keys and
    /// disks, but no logs, and only this cluster can use it. An existing snapshot is never replaced. An
    /// interrupted command leaves no snapshot, and may leave the cluster stopped. Saving and restoring are
    /// refused if a directory of the cluster is a link or a mount of yours.
    Save(OneSnapshot),
    /// Replace the cluster's state by a snapshot, and start the cluster.
    ///
    /// The snapshot is copied first, which needs room. Then the cluster is killed without hooks. If the
    /// command is interrupted, either nothing has changed, or the next `trireme start` completes it.
    Restore(OneSnapshot),
    /// List the snapshots of a local cluster
    List(Shown),
    /// Delete a snapshot
    Delete(OneSnapshot),
}

#[derive(Debug, Args)]
pub struct OneSnapshot {
    #[command(flatten)]
    pub selected: Selected,
    /// Name of the snapshot
    pub name: String,
}

#[derive(Debug, Subcommand)]
pub enum Profile {
    /// List the local clusters.
    ///
    /// Without root, this shows only those of root's clusters that are in your kubeconfig. Their number of
    /// nodes is `?`, or `null` in JSON, while their API doesn't respond.
    List(Format),
    /// Suspend a local cluster's control plane and agents; its pods keep running
    Pause(Selected),
    /// Resume a local cluster after `trireme profile pause`
    Unpause(Selected),
    /// Rewrite a local cluster's kubeconfig entry and make it the current context
    UpdateContext(Selected),
    /// Manage the defaults for the flags of `trireme up`; they apply to new clusters
    #[command(subcommand)]
    Defaults(Defaults),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a size from 256Mi to 1024Gi")]
pub struct InvalidDiskSize;

/// Parses a size such as `512Mi` or `2Gi` into mebibytes.
///
/// # Errors
/// When the text has another form, or the size is out of bounds.
pub fn disk_size(text: &str) -> Result<u32, InvalidDiskSize> {
    let in_unit =
        |(unit, factor): (&str, u32)| text.strip_suffix(unit)?.parse::<u32>().ok()?.checked_mul(factor);
    let size = [("Mi", 1), ("Gi", 1024)].into_iter().find_map(in_unit);
    size.filter(|size| DISK_MEBIBYTES.contains(size))
        .ok_or(InvalidDiskSize)
}

#[cfg(test)]
mod tests {
    use super::{Cli, Command};
    use crate::profile::Topology;
    use clap::Parser as _;

    #[test]
    fn ha_counts_the_servers_among_the_nodes() {
        let expanded = |flags: &str| {
            let Command::Start(mut up) = Cli::parse_from(format!("trireme start {flags}").split(' ')).command
            else {
                panic!("another command");
            };
            up.expand_ha().ok().map(|()| (up.topology, up.nodes))
        };
        let stacked = Some(Topology::HaStacked);
        assert_eq!(expanded("--ha"), Some((stacked, Some(0))));
        assert_eq!(expanded("--ha -n 5"), Some((stacked, Some(2))));
        assert_eq!(expanded("--ha --servers 5 -n 5"), Some((stacked, Some(0))));
        assert_eq!(expanded("-n 5"), Some((None, Some(5))));
        assert_eq!(expanded("--ha --topology single"), None);
    }
}
