//! The configuration of a node agent.

pub mod handlers;

pub use handlers::{HandlerError, RuntimeHandler};

use crate::credential_providers::CredentialProviders;
use crate::programs::{Need, plugin_directory};
use crate::registries::RegistrySources;
use ipnet::{IpNet, Ipv6Net};
use k8s_openapi::api::core::v1::Taint;
use kubeclient::{ClientConfig, Credentials};
use nodeagent_core::{CgroupDriver, Family, ImageGcPolicy, NodeResources, Signal, Thresholds};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use trireme_tls::Identity;

const USER_AGENT: &str = concat!("trireme-agent/", env!("CARGO_PKG_VERSION"));
/// The addresses of a /24, without those of the network, the gateway and broadcasts.
const POD_ADDRESSES: u32 = 253;

/// The names that agents of any release create in their data directory.
/// Anything else there isn't the agent's.
pub const DATA_ENTRIES: &[&str] = &[
    "containerd",
    "containerd-opt",
    "images",
    "logs",
    "pki",
    "pods",
    "volumes",
    "servers",
    "trireme-dns",
    "api-servers.json",
    "deleted-volumes.json",
    "device-claims.json",
    "device-plugins.json",
    "disabled-parts.json",
    "image-access.json",
    "pod-network.json",
    "policy-scopes.json",
    "replaced-stores.json",
    "wireguard-peers.json",
    // Stored data may have these, from writes that were interrupted.
    "servers.next",
    "device-claims.next",
    "device-plugins.next",
    "image-access.next",
    "policy-scopes.next",
];

#[derive(Debug, Clone)]
pub struct NodeAgentConfig {
    pub node_name: String,
    pub node_ip: IpAddr,
    /// The address that 1:1 NAT translates to `node_ip`.
    pub external_ip: Option<IpAddr>,
    /// `host:port` of each API server.
    pub api_servers: Vec<String>,
    /// Describes the server on this machine, if there is one.
    pub local_server: Option<Arc<dyn LocalServer>>,
    /// Reserved ports that Services and pods may have anyway. An unspecified address stands for all.
    pub unreserved_ports: Vec<SocketAddr>,
    /// The cluster's CA certificates. With `None`, the agent's client and server use plain HTTP,
    /// as in simulations.
    pub ca_pem: Option<String>,
    /// The bootstrap token, which authenticates the node until the node has its own certificate.
    pub bootstrap_token: Option<String>,
    /// A bearer token that authenticates the node in simulations without certificates.
    pub token: Option<String>,
    /// An externally provided client certificate for `system:node:<name>`.
    /// If it is set, the agent requests none.
    pub identity: Option<Identity>,
    /// The directory for data that survives a reboot: certificates under `pki/`, pods, images and logs.
    pub data_dir: PathBuf,
    /// The directory for data that doesn't survive a reboot: sockets, runtime state and IP address leases.
    pub run_dir: PathBuf,
    /// The directory in which CSI drivers register and mount their volumes. They expect the kubelet's path.
    pub kubelet_dir: PathBuf,
    /// The parent of the log directories `pods` and `containers`. Log collectors expect it to be `/var/log`.
    pub logs_dir: PathBuf,
    /// `host:port` of the HTTPS endpoints.
    pub listen: String,
    /// A second `host:port` of these endpoints. The agent does without it if it is taken.
    pub listen_on_loopback: Option<String>,
    /// The certificate common names that may use the HTTPS endpoints without an access review.
    pub allowed_names: Vec<String>,
    /// The groups that may use the HTTPS endpoints without an access review.
    pub allowed_groups: Vec<String>,
    /// The name servers that are written to the `resolv.conf` of pods.
    pub cluster_dns: Vec<String>,
    /// The addresses at which the agent serves DNS itself. A Service with endpoints at such an address takes
    /// precedence.
    pub own_dns: Vec<String>,
    /// This program, if it runs the DNS server when it is started under that server's name.
    /// Otherwise the server is a task, and ends with the agent.
    pub dns_program: Option<PathBuf>,
    pub cluster_domain: String,
    /// The directory with the manifests of static pods.
    pub static_pods: Option<PathBuf>,
    /// How long pods may take to end when the machine shuts down.
    pub shutdown_grace: Duration,
    /// The part of `shutdown_grace` that is reserved for critical pods, which stop last.
    pub shutdown_grace_of_critical: Duration,
    /// The cluster's pod CIDR. The service proxy masquerades traffic that leaves this CIDR.
    pub cluster_cidr: String,
    /// The cluster's Service CIDR. Packets to unallocated addresses in it never leave the node.
    pub service_cidr: String,
    /// The IPv6 pod CIDR of a dual-stack cluster.
    pub cluster_cidr_v6: Option<Ipv6Net>,
    pub service_cidr_v6: Option<Ipv6Net>,
    /// Whether pod traffic between machines is encrypted with WireGuard.
    pub encrypts_pods: bool,
    pub max_pods: u32,
    pub pod_max_pids: Option<i64>,
    /// Whether containers without a seccomp profile get the runtime's default one.
    pub seccomp_default: bool,
    /// The file that replaces the machine's `/etc/resolv.conf`.
    pub resolv_conf: Option<PathBuf>,
    /// The size at which a container's log is rotated.
    pub log_max_bytes: u64,
    /// The number of a container's log files, including the current one.
    pub log_max_files: usize,
    pub image_gc: ImageGcPolicy,
    pub credential_providers: Arc<CredentialProviders>,
    /// Labels of the node object, in addition to the well-known ones.
    pub labels: BTreeMap<String, String>,
    pub taints: Vec<Taint>,
    /// Whether a cloud controller manager initialises the node and writes its addresses.
    pub has_cloud_provider: bool,
    /// The machine's ID in its cloud.
    pub provider_id: Option<String>,
    pub size: NodeSize,
    /// The total resources that are reserved for the operating system and for Trireme.
    /// Pods can't allocate them.
    pub reserved: NodeResources,
    /// The sysctls that pods may set besides the safe ones.
    /// Dots separate their parts, and a final `*` matches any rest.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// The hard eviction thresholds.
    pub eviction: Thresholds,
    pub eviction_soft: Thresholds,
    /// How long a soft threshold must be met before pods are evicted. Each soft threshold has an entry.
    pub eviction_soft_grace: BTreeMap<Signal, Duration>,
    /// Limits a pod's grace period in a soft eviction. A negative value leaves the pod its own.
    pub eviction_max_pod_grace_seconds: i64,
    /// How much must be available beyond a threshold that was met, before evictions end.
    pub eviction_minimum_reclaim: Thresholds,
    /// How long a pressure condition stays after its threshold was last met.
    pub eviction_pressure_transition: Duration,
    /// How long the directory of a deleted volume is kept while the disk has room.
    pub deleted_volume_retention: Duration,
    /// How often the eviction thresholds are checked.
    pub eviction_interval: Duration,
    /// How often the node's Lease is renewed. The Lease lasts four times as long (upstream's
    /// `nodeLeaseDurationSeconds` is 40 s), so a lost node is detected after about four intervals.
    pub lease_renewal: Duration,
    /// Whether the node renews its Lease less often in a large cluster, down to upstream's 10 s.
    pub lease_renewal_adapts: bool,
    /// How often the node's status is computed (`nodeStatusUpdateFrequency`).
    /// The status is written when it has changed, and at least every 5 minutes.
    pub status_interval: Duration,
    /// The time between two rounds of [`nodeagent_core::PortCheck`]. The diagnosis relies on the default.
    pub port_check_interval: Duration,
    /// How long a trial sandbox or write may take while nothing else starts, before the node isn't Ready.
    /// The runtime gets half of this to report its status, like upstream's `maxWaitForContainerRuntime`.
    pub stall_limit: Duration,
    /// Interval between checks of the containers' state.
    pub observe_interval: Duration,
    /// How often ConfigMaps, Secrets and tokens in volumes are brought up to date.
    pub volume_refresh: Duration,
    /// How many times less often the agent looks for changes that it hasn't caused: new plugins, lost rules,
    /// growing logs and the like. It is 1, except on a simulated machine, which has no such changes.
    pub recheck_slowdown: u32,
    /// The root of the node's cgroups: an absolute path, different for each node on a machine.
    pub cgroup_root: String,
    /// The cgroup driver. It is overridden if the runtime reports its own.
    pub cgroup_driver: CgroupDriver,
    pub containerd: ContainerdConfig,
    /// If other nodes share `/tmp` and the users' homes, the directory for the `hostPath` volumes that this one creates there.
    pub own_paths: Option<PathBuf>,
    /// Set if the machine's own runtime is used instead of a private containerd.
    pub external_runtime: Option<ExternalRuntime>,
    pub registries: RegistrySources,
    /// Set if a third-party CNI plugin, such as Calico, provides the pod network instead of this agent.
    pub network_plugin: Option<NetworkPlugin>,
    /// Set if the node runs no containers.
    pub simulated: Option<SimulatedNode>,
}

/// A server that shares the agent's machine, and whose traffic therefore passes the agent's routes and rules.
pub trait LocalServer: std::fmt::Debug + Send + Sync {
    /// Returns the current `host:port` of the server's own addresses and of its store. This method may block.
    fn endpoints(&self) -> Vec<String>;
}

/// How much of its machine a node has. `None`, or more than there is, stands for all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeSize {
    pub cpus: Option<u32>,
    pub memory_bytes: Option<i64>,
}

impl NodeSize {
    /// Returns the node's part of a machine's capacity.
    pub fn part_of(self, machine: NodeResources) -> NodeResources {
        let cpu_milli = self.cpus.map_or(i64::MAX, |cpus| i64::from(cpus) * 1000);
        NodeResources {
            cpu_milli: machine.cpu_milli.min(cpu_milli),
            memory_bytes: machine.memory_bytes.min(self.memory_bytes.unwrap_or(i64::MAX)),
            ..machine
        }
    }
}

/// What the endpoints of a simulated node need.
#[derive(Debug, Clone)]
pub struct SimulatedNode {
    /// The certificate of the HTTPS endpoints. The agent requests none.
    pub serving: Identity,
    /// The bytes that the node has received from API servers.
    pub received: Arc<AtomicU64>,
}

/// A container runtime that is installed on the machine, and that the agent doesn't start or stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalRuntime {
    pub socket: PathBuf,
    /// The CNI configuration directory. If the runtime reports its directories, they override
    /// this and `image_dir`.
    pub cni_conf_dir: PathBuf,
    pub image_dir: Option<PathBuf>,
}

impl ExternalRuntime {
    pub fn new(socket: PathBuf) -> Self {
        Self {
            socket,
            cni_conf_dir: "/etc/cni/net.d".into(),
            image_dir: None,
        }
    }
}

/// Where the installer of a network plugin puts its files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkPlugin {
    pub conf_dir: PathBuf,
    pub bin_dir: PathBuf,
}

impl Default for NetworkPlugin {
    fn default() -> Self {
        Self {
            conf_dir: "/etc/cni/net.d".into(),
            bin_dir: "/opt/cni/bin".into(),
        }
    }
}

/// The settings of the containerd that the agent starts for itself.
#[derive(Debug, Clone)]
pub struct ContainerdConfig {
    pub program: PathBuf,
    /// The machine's CNI directories. Without them, the built-in network's configuration is in
    /// the run directory.
    pub shared_cni: Option<NetworkPlugin>,
    /// Whether the network namespaces of pods are in `/run/netns`, and not in the run directory.
    pub shares_namespaces: bool,
    /// A directory with further configuration files.
    pub drop_ins: Option<PathBuf>,
    /// The sandbox image, which holds a pod's namespaces. It is never pulled.
    pub pause_image: String,
    /// Additional runtime handlers besides runc.
    pub handlers: Vec<RuntimeHandler>,
    /// Set at the start if containerd's default snapshotter doesn't work.
    pub snapshotter: Option<&'static str>,
    /// Set at the start if containerd confines containers with SELinux.
    pub applies_se_linux: bool,
}

impl NodeAgentConfig {
    pub fn new(node_name: &str, node_ip: IpAddr, data_dir: PathBuf, run_dir: PathBuf) -> Self {
        Self {
            node_name: node_name.to_owned(),
            node_ip,
            external_ip: None,
            api_servers: vec!["127.0.0.1:6443".to_owned()],
            local_server: None,
            unreserved_ports: Vec::new(),
            ca_pem: None,
            bootstrap_token: None,
            token: None,
            identity: None,
            logs_dir: data_dir.join("logs"),
            data_dir,
            run_dir,
            kubelet_dir: "/var/lib/kubelet".into(),
            listen: SocketAddr::new(node_ip, 10250).to_string(),
            listen_on_loopback: None,
            allowed_names: vec!["kube-apiserver-kubelet-client".to_owned()],
            allowed_groups: vec!["system:masters".to_owned()],
            cluster_dns: vec!["10.96.0.10".to_owned()],
            own_dns: vec!["10.96.0.10".to_owned()],
            dns_program: None,
            cluster_domain: "cluster.local".to_owned(),
            static_pods: None,
            shutdown_grace: Duration::from_secs(45),
            shutdown_grace_of_critical: Duration::from_secs(10),
            cluster_cidr: "10.244.0.0/16".to_owned(),
            service_cidr: "10.96.0.0/16".to_owned(),
            cluster_cidr_v6: None,
            service_cidr_v6: None,
            encrypts_pods: false,
            max_pods: 110,
            pod_max_pids: None,
            seccomp_default: false,
            resolv_conf: None,
            log_max_bytes: 10 << 20,
            log_max_files: 5,
            image_gc: ImageGcPolicy::default(),
            credential_providers: Arc::default(),
            labels: BTreeMap::new(),
            taints: Vec::new(),
            has_cloud_provider: false,
            provider_id: None,
            size: NodeSize::default(),
            reserved: NodeResources::default(),
            allowed_unsafe_sysctls: Vec::new(),
            eviction: Thresholds::default(),
            eviction_soft: Thresholds::NONE,
            eviction_soft_grace: BTreeMap::new(),
            eviction_max_pod_grace_seconds: 0,
            eviction_minimum_reclaim: Thresholds::NONE,
            eviction_pressure_transition: Duration::from_secs(300),
            deleted_volume_retention: Duration::from_hours(24),
            eviction_interval: Duration::from_secs(10),
            lease_renewal: Duration::from_secs(3),
            lease_renewal_adapts: true,
            status_interval: Duration::from_secs(5),
            port_check_interval: Duration::from_secs(10),
            stall_limit: Duration::from_secs(60),
            observe_interval: Duration::from_secs(1),
            volume_refresh: Duration::from_secs(20),
            recheck_slowdown: 1,
            cgroup_root: format!("/trireme-{node_name}"),
            cgroup_driver: CgroupDriver::default(),
            containerd: ContainerdConfig::default(),
            own_paths: None,
            external_runtime: None,
            registries: RegistrySources::default(),
            network_plugin: None,
            simulated: None,
        }
    }

    /// Returns the settings for a client of the API servers.
    pub fn api_client(&self, credentials: Credentials) -> ClientConfig {
        ClientConfig {
            servers: self.api_servers.clone(),
            ca_pem: self.ca_pem.clone(),
            credentials,
            user_agent: USER_AGENT.to_owned(),
        }
    }

    /// Returns what this node needs programs for.
    pub fn needs(&self) -> Vec<Need> {
        let mut needs = vec![Need::Always];
        if self.external_runtime.is_none() {
            needs.extend([Need::OwnRuntime, Need::Plugin]);
        }
        needs.extend(self.encrypts_pods.then_some(Need::Encryption));
        needs.extend((self.cgroup_driver == CgroupDriver::Systemd).then_some(Need::SystemdCgroups));
        needs
    }

    /// Returns a warning if the node takes more pods than the built-in network has addresses for.
    pub fn lack_of_addresses(&self) -> Option<String> {
        (self.network_plugin.is_none() && self.max_pods > POD_ADDRESSES).then(|| {
            format!(
                "--max-pods is {}, but the built-in network has {POD_ADDRESSES} addresses for a node's pods",
                self.max_pods
            )
        })
    }

    /// The address families of pods and Services.
    pub fn families(&self) -> Vec<Family> {
        let has = |family: &Family| *family == Family::V4 || self.cluster_cidr_v6.is_some();
        Family::ALL.into_iter().filter(has).collect()
    }

    /// Returns the cluster's pod CIDRs, one for each family.
    pub fn pod_ranges(&self) -> Vec<IpNet> {
        let four = self.cluster_cidr.parse().into_iter();
        four.chain(self.cluster_cidr_v6.map(IpNet::V6)).collect()
    }

    pub fn pods_dir(&self) -> PathBuf {
        self.data_dir.join("pods")
    }

    /// The tmpfs with the records of running pods.
    pub fn records_dir(&self) -> PathBuf {
        self.run_dir.join("running-pods/records")
    }

    /// The directory of image archives, which the agent imports at every start.
    pub fn images_dir(&self) -> PathBuf {
        self.data_dir.join("images")
    }

    /// The directory of locally provisioned volumes. Each subdirectory is named after its PersistentVolume.
    pub fn volumes_dir(&self) -> PathBuf {
        self.data_dir.join("volumes")
    }

    /// Where the runtime finds the configuration of the pod network.
    pub fn cni_conf_dir(&self) -> PathBuf {
        match (&self.external_runtime, self.shared_cni()) {
            (Some(runtime), _) => runtime.cni_conf_dir.clone(),
            (None, Some(plugin)) => plugin.conf_dir.clone(),
            (None, None) => self.run_dir.join("cni/net.d"),
        }
    }

    /// Where the runtime finds CNI plugins.
    pub fn cni_bin_dir(&self) -> PathBuf {
        match self.shared_cni() {
            Some(plugin) => plugin.bin_dir.clone(),
            None => plugin_directory().unwrap_or(NetworkPlugin::default().bin_dir),
        }
    }

    fn shared_cni(&self) -> Option<&NetworkPlugin> {
        self.network_plugin
            .as_ref()
            .or(self.containerd.shared_cni.as_ref())
    }

    /// Where the runtime serves the CRI.
    pub fn runtime_socket(&self) -> PathBuf {
        match &self.external_runtime {
            Some(runtime) => runtime.socket.clone(),
            None => self.run_dir.join("containerd.sock"),
        }
    }

    /// Where the runtime keeps images and the files that containers write.
    pub fn runtime_dir(&self) -> PathBuf {
        let external = self.external_runtime.as_ref();
        let reported = external.and_then(|runtime| runtime.image_dir.clone());
        reported.unwrap_or_else(|| self.data_dir.join("containerd"))
    }
}

impl Default for ContainerdConfig {
    fn default() -> Self {
        Self {
            program: PathBuf::from("containerd"),
            shared_cni: None,
            shares_namespaces: false,
            drop_ins: None,
            pause_image: "localhost/trireme/pause:1".to_owned(),
            handlers: Vec::new(),
            snapshotter: None,
            applies_se_linux: false,
        }
    }
}
