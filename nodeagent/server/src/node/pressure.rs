//! Compares the node's available resources with its eviction thresholds.
//!
//! Follows `makeSignalObservations` in kubelet `pkg/kubelet/eviction` (1.36).

use nodeagent_core::admission::PressureCondition;
use nodeagent_core::{EvictionPolicy, Headroom, Level, PodCgroups, QosClass, Shortage, Signal};
use nodeagent_server_host::host::HostLoad;
use nodeagent_server_runtime::context::Context;

pub(super) struct Pressure {
    pub load: HostLoad,
    /// The thresholds that are due, the most urgent first.
    pub short: Vec<Shortage>,
    pub conditions: Vec<PressureCondition>,
}

impl Pressure {
    pub async fn measure(context: &Context) -> Self {
        let config = &context.config;
        let load = context.host.load().await;
        let all_pods = PodCgroups::new(&config.cgroup_root, QosClass::Guaranteed, "").qos_parent;
        let used = context.host.group_usage(&all_pods).await.working_set_bytes;
        let capacity = context.host_facts.memory_bytes;
        // Also compute the memory left for pods (`allocatableMemory.available`), because pods can reach their
        // combined limit while the memory reserved for the system is still free.
        let left_for_pods = capacity.saturating_sub(config.reserved.memory_bytes) - used;
        let state = |signal, level| match signal {
            Signal::Memory => Headroom {
                available: match level {
                    Level::Hard => load.memory_available_bytes.min(left_for_pods),
                    Level::Soft => load.memory_available_bytes,
                },
                capacity,
            },
            Signal::NodeFsSpace => load.node_disk.space,
            Signal::NodeFsInodes => load.node_disk.inodes,
            Signal::ImageFsSpace => load.image_disk.space,
            Signal::ImageFsInodes => load.image_disk.inodes,
            Signal::Pids => load.pids,
        };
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
        Self {
            load,
            short,
            conditions,
        }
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
