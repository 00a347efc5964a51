//! The configuration of the node lifecycle controller.

use jiff::SignedDuration;
use std::time::Duration;

/// Upstream's defaults for `--node-monitor-grace-period` and `--node-monitor-period`.
pub(crate) const UPSTREAM_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(50);
pub(crate) const UPSTREAM_MONITOR_PERIOD: SignedDuration = SignedDuration::from_secs(5);

/// Timing and rate limits of the node lifecycle controller.
///
/// Upstream marks a silent node unreachable after 50 s, and by default evicts its pods 300 s later. Here
/// agents renew their leases every 3 s, so the grace period of 12 s equals four missed renewals. With a check
/// every second and the API server's default toleration of 4 s for unreachable nodes, a lost node's pods get
/// replacements within 17 s, if nothing else is slow. If agents use a longer lease duration, the grace period
/// must be longer too.
#[derive(Debug, Clone, Copy)]
pub struct NodeConfig {
    /// `--node-monitor-period`: how often the nodes' health is checked.
    pub monitor_period: Duration,
    /// `--node-monitor-grace-period`: how long a node may go without a heartbeat before it is
    /// marked unreachable.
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
