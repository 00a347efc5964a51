//! Tells what other settings would do to this node, before it runs with them.
//!
//! An eviction or a lower memory limit can't be taken back, so a trial would come too late. Both
//! configurations are held against the same measurements, and only what gets worse counts.

mod peers;

use super::pressure::{describe_threshold, headroom};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;
use kuberules::node_affinity;
use kuberules::resources::{Options, requests};
use kuberules::status::is_terminal;
use nodeagent_core::admission::{NodeState, Verdict, is_past_admission, verdict};
use nodeagent_core::{Level, NodeResources, PodCgroups, QosClass, Signal, binary_quantity, qos_class};
use nodeagent_server_host::config::{NodeAgentConfig, NodeSize};
use nodeagent_server_host::host::{GroupUsage, HostLoad, LinuxHost, NodeHost as _};
use std::collections::BTreeMap;
use support::Env;

/// A node needs room for one more pod of this size, or no rolling update can begin on it.
const SMALL_POD: NodeResources = NodeResources {
    cpu_milli: 100,
    memory_bytes: 64 << 20,
    storage_bytes: 64 << 20,
    pids: 16,
};

/// The state of the whole machine, whatever part of it the node has.
#[derive(Debug, Default)]
struct Measurements {
    capacity: NodeResources,
    load: HostLoad,
    node: Node,
    pods: Vec<Pod>,
    usage: GroupUsage,
    /// The most processes that one pod has.
    most_processes: i64,
}

/// How much is missing, and a description, by what is missing.
type Shortfalls = BTreeMap<String, (i64, String)>;

/// Describes the harm, if there is any, of changing from the `present` configuration to the `next`.
/// `pods` are those that are bound to the node.
pub async fn harm_of_change(
    env: &Env,
    present: &NodeAgentConfig,
    next: &NodeAgentConfig,
    node: Node,
    mut pods: Vec<Pod>,
) -> Option<String> {
    let mut whole = present.clone();
    whole.size = NodeSize::default();
    let host = LinuxHost::new(&whole, env);
    pods.retain(|pod| !pod.status.as_ref().is_some_and(is_terminal));
    let mut most_processes = 0;
    for pod in &pods {
        let cgroups = PodCgroups::new(
            &present.cgroup_root,
            qos_class(pod),
            &pod.uid().unwrap_or_default(),
        );
        most_processes = most_processes.max(host.group_usage(&cgroups.pod).await.processes);
    }
    let all_pods = PodCgroups::new(&present.cgroup_root, QosClass::Guaranteed, "").qos_parent;
    let measurements = Measurements {
        capacity: host.facts().await.capacity(),
        load: host.load().await,
        usage: host.group_usage(&all_pods).await,
        node,
        pods,
        most_processes,
    };
    match measurements.harm(present, next) {
        None => peers::check(env, &host, present, next)
            .await
            .err()
            .map(|error| error.to_string()),
        harm => harm,
    }
}

impl Measurements {
    fn harm(&self, present: &NodeAgentConfig, next: &NodeAgentConfig) -> Option<String> {
        let (before, after) = (self.shortfalls(present), self.shortfalls(next));
        let mut worse = after
            .into_iter()
            .filter(|(what, (missing, _))| *missing > before.get(what).map_or(0, |(known, _)| *known).max(0));
        let harm = worse.next().map(|(_, (_, description))| description);
        harm.or_else(|| {
            self.pods
                .iter()
                .find_map(|pod| harm_to_pod(pod, &self.node, present, next))
        })
    }

    fn shortfalls(&self, config: &NodeAgentConfig) -> Shortfalls {
        let capacity = config.size.part_of(self.capacity);
        let mut all = self.capacity_shortfalls(config, capacity);
        let used = self.usage.working_set_bytes;
        let mut load = self.load;
        load.memory_available_bytes = load.memory_available_bytes.min(capacity.memory_bytes - used);
        for (level, thresholds) in [
            (Level::Hard, &config.eviction),
            (Level::Soft, &config.eviction_soft),
        ] {
            for signal in Signal::ALL {
                let state = headroom(config, &load, capacity.memory_bytes, used, signal, level);
                if thresholds.is_met(signal, state) {
                    let missing = thresholds
                        .minimum(signal, state.capacity)
                        .saturating_sub(state.available);
                    let threshold = describe_threshold(thresholds, signal, level);
                    let text = format!("it would evict pods, because {threshold}");
                    all.insert(format!("{level:?} {}", signal.name()), (missing, text));
                }
            }
        }
        all
    }

    fn capacity_shortfalls(&self, config: &NodeAgentConfig, capacity: NodeResources) -> Shortfalls {
        let room = capacity.allocatable(config.reserved, &config.eviction);
        let needed = self
            .pods
            .iter()
            .map(requested)
            .fold(SMALL_POD, NodeResources::plus);
        let memory = needed.memory_bytes.max(self.usage.working_set_bytes);
        let pods = i64::try_from(self.pods.len() + 1).unwrap_or(i64::MAX);
        let pod_pids = config.pod_max_pids.filter(|limit| *limit > 0).unwrap_or(i64::MAX);
        let count: fn(i64) -> String = |count| count.to_string();
        let amounts = [
            ("max-pods", config.max_pods.into(), pods, count),
            (
                "pod-max-pids",
                pod_pids,
                self.most_processes + SMALL_POD.pids,
                count,
            ),
            (
                "allocatable PIDs",
                room.pids,
                self.usage.processes + SMALL_POD.pids,
                count,
            ),
            ("allocatable CPU", room.cpu_milli, needed.cpu_milli, |milli| {
                format!("{milli}m")
            }),
            ("allocatable memory", room.memory_bytes, memory, binary_quantity),
            (
                "allocatable storage",
                room.storage_bytes,
                needed.storage_bytes,
                binary_quantity,
            ),
        ];
        Shortfalls::from(amounts.map(|(what, room, needed, show)| {
            let (missing, room, needed) = (needed.saturating_sub(room), show(room), show(needed));
            let who = if what == "pod-max-pids" {
                "its largest pod may"
            } else {
                "its pods and one more"
            };
            let text = format!("its {what} would be {room}, but {who} need {needed}");
            (what.to_owned(), (missing, text))
        }))
    }
}

fn requested(pod: &Pod) -> NodeResources {
    let amounts = requests(pod, Options::default());
    let bytes = |name: &str| amounts.get(name).map_or(0, |amount| amount.value());
    NodeResources {
        cpu_milli: amounts.get("cpu").map_or(0, |amount| amount.milli_value()),
        memory_bytes: bytes("memory"),
        storage_bytes: bytes("ephemeral-storage"),
        pids: 0,
    }
}

fn harm_to_pod(pod: &Pod, node: &Node, present: &NodeAgentConfig, next: &NodeAgentConfig) -> Option<String> {
    let name = format!("{}/{}", pod.namespace()?, pod.name_any());
    if next.cgroup_driver != present.cgroup_driver {
        return Some(format!(
            "the pod {name} has the cgroups of another driver; drain the node first"
        ));
    }
    let selects = |config: &NodeAgentConfig| {
        let mut node = node.clone();
        node.labels_mut().extend(config.labels.clone());
        pod.spec
            .as_ref()
            .is_some_and(|spec| node_affinity::matches(spec, &node))
    };
    if selects(present) && !selects(next) {
        return Some(format!(
            "its node-labels would no longer match the pod {name}; change or move that pod first"
        ));
    }
    let admit = |config: &NodeAgentConfig| {
        let state = NodeState {
            allowed_unsafe_sysctls: config.allowed_unsafe_sysctls.clone(),
            has_app_armor: true,
            ..NodeState::default()
        };
        verdict(pod, &state)
    };
    match is_past_admission(pod).then(|| (admit(present), admit(next)))? {
        (Verdict::Admit, Verdict::Reject(rejection)) => {
            Some(format!("it would reject the pod {name}: {}", rejection.message))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nodeagent_core::{Headroom, Thresholds};
    use serde_json::json;

    type Change = fn(&mut NodeAgentConfig);

    /// The disk is 30% full, and two pods have requested half of the CPUs and of the memory.
    fn harm(present: Change, next: Change) -> Option<String> {
        let pod = json!({"metadata": {"name": "web", "namespace": "shop"}, "status": {"phase": "Running"}, "spec": {
            "nodeSelector": {"tier": "web"},
            "securityContext": {"sysctls": [{"name": "net.core.somaxconn", "value": "1"}]},
            "containers": [{"name": "c", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}]}});
        let mut machine = Measurements {
            capacity: NodeResources::parse(&["cpu=4", "memory=4Gi", "ephemeral-storage=100Gi", "pid=9000"])
                .unwrap(),
            pods: vec![serde_json::from_value(pod).unwrap(); 2],
            most_processes: 200,
            ..Measurements::default()
        };
        machine.load.memory_available_bytes = 3 << 30;
        machine.load.node_disk.space = Headroom {
            available: 70 << 30,
            capacity: 100 << 30,
        };
        let [present, next] = [present, next].map(|change| {
            let mut config = NodeAgentConfig::new("n", [192, 0, 2, 1].into(), "/d".into(), "/r".into());
            config.allowed_unsafe_sysctls = vec!["net.*".to_owned()];
            config.labels = [("tier".into(), "web".into())].into();
            change(&mut config);
            config
        });
        machine.harm(&present, &next)
    }

    fn disk(percent: u8) -> Thresholds {
        Thresholds::parse(&[format!("nodefs.available<{percent}%")]).unwrap()
    }

    #[test]
    fn settings_that_would_cost_pods_are_harmful() {
        let cases: [(Change, &str); 8] = [
            (
                |c| c.labels = [("tier".into(), "Web".into())].into(),
                "no longer match the pod shop/web",
            ),
            (
                |c| c.eviction = disk(90),
                "eviction-hard threshold nodefs.available<90%",
            ),
            (|c| c.eviction_soft = disk(80), "eviction-soft"),
            (
                |c| c.max_pods = 2,
                "max-pods would be 2, but its pods and one more need 3",
            ),
            (|c| c.reserved.cpu_milli = 2500, "CPU would be 1500m"),
            (|c| c.size.memory_bytes = Some(2 << 30), "allocatable memory"),
            (|c| c.pod_max_pids = Some(100), "pod-max-pids"),
            (|c| c.allowed_unsafe_sysctls.clear(), "reject the pod shop/web"),
        ];
        for (change, expected) in cases {
            let found = harm(|_| (), change).expect(expected);
            assert!(found.contains(expected), "{found}");
            assert_eq!(harm(change, change), None, "it was there before: {expected}");
            assert_eq!(harm(change, |_| ()), None, "it is repaired: {expected}");
        }
    }

    #[test]
    fn a_known_shortage_may_shrink_but_not_grow() {
        assert_eq!(harm(|_| (), |c| c.eviction = disk(20)), None);
        assert_eq!(harm(|c| c.eviction = disk(90), |c| c.eviction = disk(80)), None);
        assert!(harm(|c| c.eviction = disk(80), |c| c.eviction = disk(90)).is_some());
    }
}
