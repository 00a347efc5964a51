//! The configuration of the controllers. Fields correspond to the flags of kube-controller-manager.

use jiff::SignedDuration;
use kubeclient::{ClientConfig, LeaderElectionConfig};
use std::time::Duration;

#[derive(Debug, Clone)]
pub struct Config {
    pub client: ClientConfig,
    /// `--controllers`: `name` enables a controller, `-name` disables it, and `*` enables all that are on by default.
    pub controllers: Vec<String>,
    /// `None` disables leader election, which is safe only with a single instance.
    pub leader_election: Option<LeaderElectionConfig>,
    /// `--cluster-cidr`, such as `10.244.0.0/16` or `10.244.0.0/16,fd00:244::/48`; `None` if another controller assigns pod ranges.
    pub cluster_cidr: Option<String>,
    /// `--node-cidr-mask-size`: the prefix length of each node's IPv4 pod CIDR.
    pub node_cidr_mask_size: u8,
    /// The content of `--root-ca-file`, which is published in every namespace.
    pub root_ca_pem: Option<String>,
    /// `--cluster-signing-*`: the CA for CSRs. `None` disables the signing controller.
    pub signing: Option<SigningConfig>,
    /// The names and addresses in the API servers' certificates. A node's CSR for one of them is approved automatically
    /// only if the node runs on an API server's machine.
    pub api_server_names: Vec<String>,
    pub node: NodeConfig,
    /// `--terminated-pod-gc-threshold`: how many terminated pods may exist before the oldest are deleted.
    pub terminated_pod_gc_threshold: usize,
    /// `--unscheduled-pod-threshold`: from this many unscheduled pods on, a namespace gets new ones slowly.
    pub unscheduled_pod_threshold: usize,
}

/// The CA that signs certificate signing requests (CSRs).
#[derive(Clone)]
pub struct SigningConfig {
    pub cert_pem: String,
    pub key_pem: String,
    /// `--cluster-signing-duration`: the longest validity of a signed certificate.
    pub duration: Duration,
}

impl std::fmt::Debug for SigningConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SigningConfig")
            .field("duration", &self.duration)
            .finish_non_exhaustive()
    }
}

/// Timing and rate limits of the node lifecycle controller.
///
/// Upstream marks a silent node unreachable after 50 s, and by default evicts its pods 300 s later. Here agents renew
/// their leases every 3 s, so the grace period of 12 s equals four missed renewals. With a check every second and the
/// API server's default toleration of 4 s for unreachable nodes, a lost node's pods are replaced within 17 s, if
/// nothing else is slow. If agents use a longer lease duration, the grace period must be longer too.
#[derive(Debug, Clone, Copy)]
pub struct NodeConfig {
    /// `--node-monitor-period`: how often the nodes' health is checked.
    pub monitor_period: Duration,
    /// `--node-monitor-grace-period`: how long a node may go without a heartbeat before it is marked unreachable.
    pub monitor_grace_period: SignedDuration,
    /// `--node-startup-grace-period`: the grace period of a node that hasn't reported its status yet.
    pub startup_grace_period: SignedDuration,
    /// `--node-eviction-rate`: how many nodes per second may have their pods evicted in a healthy zone.
    pub eviction_rate: f64,
    /// `--secondary-node-eviction-rate`: the eviction rate in an unhealthy zone.
    pub secondary_eviction_rate: f64,
    /// `--large-cluster-size-threshold`: evictions stop in an unhealthy zone with at most this many nodes.
    pub large_cluster_size_threshold: usize,
    /// `--unhealthy-zone-threshold`: the fraction of not-ready nodes that makes a zone unhealthy.
    pub unhealthy_zone_threshold: f64,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            monitor_period: Duration::from_secs(1),
            monitor_grace_period: SignedDuration::from_secs(12),
            startup_grace_period: SignedDuration::from_secs(60),
            eviction_rate: 0.1,
            secondary_eviction_rate: 0.01,
            large_cluster_size_threshold: 50,
            unhealthy_zone_threshold: 0.55,
        }
    }
}

impl Config {
    /// Enables all default controllers, with leader election on the lease `kube-controller-manager`.
    pub fn new(client: ClientConfig, identity: &str) -> Self {
        Self {
            client,
            controllers: vec!["*".to_owned()],
            leader_election: Some(LeaderElectionConfig::new("kube-controller-manager", identity)),
            cluster_cidr: None,
            node_cidr_mask_size: 24,
            root_ca_pem: None,
            signing: None,
            api_server_names: Vec::new(),
            node: NodeConfig::default(),
            terminated_pod_gc_threshold: 12_500,
            unscheduled_pod_threshold: 2000,
        }
    }

    /// Whether a controller runs. Source: `app.IsControllerEnabled` (1.36).
    pub fn enables(&self, name: &str, on_by_default: bool) -> bool {
        let mut all = false;
        for entry in &self.controllers {
            if entry == name {
                return true;
            }
            if entry.strip_prefix('-') == Some(name) {
                return false;
            }
            all |= entry == "*";
        }
        all && on_by_default
    }
}
