//! Compares the node's available resources with its eviction thresholds.
//!
//! Follows `makeSignalObservations` in kubelet `pkg/kubelet/eviction` (1.36).

use nodeagent_core::admission::PressureCondition;
use nodeagent_core::{EvictionPolicy, Headroom, Level, PodCgroups, QosClass, Shortage, Signal, Thresholds};
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::host::HostLoad;
use nodeagent_server_runtime::context::Context;

pub(super) struct Pressure {
    pub load: HostLoad,
    /// The thresholds that are due, the most urgent first.
    pub short: Vec<Shortage>,
    pub conditions: Vec<PressureCondition>,
    /// The thresholds that are met, in words.
    met: Vec<(Signal, String)>,
}

impl Pressure {
    pub async fn measure(context: &Context) -> Self {
        let config = &context.config;
        let load = context.host.load().await;
        let all_pods = PodCgroups::new(&config.cgroup_root, QosClass::Guaranteed, "").qos_parent;
        let used = context.host.group_usage(&all_pods).await.working_set_bytes;
        let capacity = context.host_facts.memory_bytes;
        let state = |signal, level| headroom(config, &load, capacity, used, signal, level);
        let policy = EvictionPolicy {
            hard: &config.eviction,
            soft: &config.eviction_soft,
            soft_grace: &config.eviction_soft_grace,
            minimum_reclaim: &config.eviction_minimum_reclaim,
            transition: config.eviction_pressure_transition,
        };
        let mut tracker = context.own_node.pressure.lock();
        let before = tracker.conditions();
        let short = tracker.observe(policy, &state, context.own_node.started.elapsed());
        let conditions = tracker.conditions();
        if conditions != before {
            // Until the scheduler knows of a condition, it binds pods that the node rejects.
            context.status_due.notify_one();
        }
        let mut met = Vec::new();
        for (level, thresholds) in [(Level::Hard, policy.hard), (Level::Soft, policy.soft)] {
            let signals = thresholds
                .signals()
                .filter(|signal| thresholds.is_met(*signal, state(*signal, level)));
            met.extend(signals.map(|signal| (signal, describe_threshold(thresholds, signal, level))));
        }
        Self {
            met,
            load,
            short,
            conditions,
        }
    }

    /// Names the threshold that causes a condition, while it is met.
    pub fn cause(&self, condition: PressureCondition) -> Option<&str> {
        let found = self.met.iter().find(|(signal, _)| match condition {
            PressureCondition::Memory => *signal == Signal::Memory,
            PressureCondition::Disk => signal.is_of_disk(),
            PressureCondition::Pids => *signal == Signal::Pids,
        });
        found.map(|(_, text)| text.as_str())
    }

    pub fn is_hard(&self) -> bool {
        self.short.iter().any(|short| short.level == Level::Hard)
    }

    /// Whether the signal is about the image file system, so that removing images would relieve it.
    pub fn is_of_image_disk(&self, signal: Signal) -> bool {
        let is_one_disk = self.load.node_disk.device == self.load.image_disk.device;
        (is_one_disk && signal.is_of_disk()) || matches!(signal, Signal::ImageFsSpace | Signal::ImageFsInodes)
    }
}

/// Returns the state of a signal on a node with `memory_bytes`, of which pods use `used_bytes`.
pub(super) fn headroom(
    config: &NodeAgentConfig,
    load: &HostLoad,
    memory_bytes: i64,
    used_bytes: i64,
    signal: Signal,
    level: Level,
) -> Headroom {
    // Also compute the memory left for pods (`allocatableMemory.available`), because pods can reach their
    // combined limit while the memory reserved for the system is still free.
    let left_for_pods = memory_bytes
        .saturating_sub(config.reserved.memory_bytes)
        .saturating_sub(used_bytes);
    match signal {
        Signal::Memory => Headroom {
            available: match level {
                Level::Hard => load.memory_available_bytes.min(left_for_pods),
                Level::Soft => load.memory_available_bytes,
            },
            capacity: memory_bytes,
        },
        Signal::NodeFsSpace => load.node_disk.space,
        Signal::NodeFsInodes => load.node_disk.inodes,
        Signal::ImageFsSpace => load.image_disk.space,
        Signal::ImageFsInodes => load.image_disk.inodes,
        Signal::Pids => load.pids,
    }
}

/// The text has no measured value, because each change of it is a write of the Node.
pub(super) fn describe_threshold(thresholds: &Thresholds, signal: Signal, level: Level) -> String {
    let flag = match level {
        Level::Hard => "eviction-hard",
        Level::Soft => "eviction-soft",
    };
    let amount = thresholds.texts().remove(signal.name()).unwrap_or_default();
    let amount = amount.parse().map_or(amount, nodeagent_core::binary_quantity);
    format!("the {flag} threshold {}<{amount} is met", signal.name())
}
