//! Selects the pod to evict when the node runs out of a resource, or when a pod exceeds its own disk limit.
//!
//! Follows kubelet `pkg/kubelet/eviction` of Kubernetes 1.36: first the pods that use more than they
//! requested, then by priority, then by how far they exceed their requests. Critical pods are never evicted.

mod tracker;

pub use tracker::{EvictionPolicy, Level, PressureTracker, Shortage};

use crate::settings::Signal;
use k8s_openapi::api::core::v1::{Container, Pod};
use kuberules::resources::{self, Options, PodResources as _, Side, requests};
use nodeagent_pod_core::{binary_quantity, is_critical, priority};
use quantity::{Quantity, whole};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// An active pod with its usage of the scarce resource, in bytes, inodes or processes.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    pub pod: &'a Pod,
    pub used: i64,
}

/// Returns the index of the pod to evict. A pod that uses none of the resource stays, because its
/// end wouldn't help.
pub fn victim(candidates: &[Candidate<'_>], scarce: Signal) -> Option<usize> {
    let above = |c: &Candidate<'_>| c.used.saturating_sub(request(c.pod, scarce.resource()));
    let (index, _) = candidates
        .iter()
        .enumerate()
        .filter(|(_, c)| !is_critical(c.pod) && c.used > 0)
        .min_by_key(|(_, c)| (above(c) <= 0, priority(c.pod), Reverse(above(c))))?;
    Some(index)
}

impl Candidate<'_> {
    /// Returns the message for the evicted pod's status. `containers` has the bytes that each container uses.
    pub fn message(&self, shortage: &Shortage, containers: &BTreeMap<String, i64>) -> String {
        let resource = shortage.signal.resource();
        let [threshold, available] = [shortage.threshold, shortage.available].map(|amount| match resource {
            "inodes" | "pids" => Quantity::from_int(amount).to_string(),
            _ => binary_quantity(amount),
        });
        let mut message = format!(
            "The node was low on resource: {resource}. Threshold quantity: {threshold}, available: {available}. "
        );
        let mut blame = |kind: &str, name: &str, used: i64, request: Quantity| {
            let used = binary_quantity(used);
            message += &format!(
                "{kind} {name} was using {used}, request is {request}, has larger consumption of {resource}. "
            );
        };
        if let Some(request) = self.pod.pod_level(Side::Requests).remove(resource) {
            blame(
                "Pod",
                self.pod.metadata.name.as_deref().unwrap_or_default(),
                self.used,
                request,
            );
        }
        for container in self.pod.containers(Side::Requests) {
            let request = container.amounts.get(resource).copied().unwrap_or_default();
            if let Some(used) = containers
                .get(container.name)
                .filter(|used| **used > request.value())
            {
                blame("Container", container.name, *used, request);
            }
        }
        message
    }
}

/// A pod's usage of ephemeral storage, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodDiskUse {
    /// The total usage, including logs and volumes.
    pub total: i64,
    /// The usage of each `emptyDir` volume, by name.
    pub volumes: BTreeMap<String, i64>,
    /// The usage of each container, including its logs, by name.
    pub containers: BTreeMap<String, i64>,
}

/// Returns the kubelet's name for the limit and the eviction message if the pod exceeds one of
/// its ephemeral storage limits.
pub fn over_limit(pod: &Pod, used: &PodDiskUse) -> Option<(&'static str, String)> {
    let spec = pod.spec.as_ref().filter(|_| !is_critical(pod))?;
    for volume in spec.volumes.iter().flatten() {
        let empty = volume.empty_dir.as_ref();
        let limit = empty
            .and_then(|e| e.size_limit.as_ref())
            .map(|limit| whole(&limit.0));
        let used = used.volumes.get_key_value(&volume.name);
        if let (Some(limit), Some((name, used))) = (limit.filter(|limit| *limit > 0), used)
            && *used > limit
        {
            let limit = empty.and_then(|e| e.size_limit.clone()).unwrap_or_default().0;
            return Some((
                "emptydirfs.limit",
                format!("Usage of EmptyDir volume \"{name}\" exceeds the limit \"{limit}\". "),
            ));
        }
    }
    if let Some(total) = total_limit(pod).filter(|total| used.total > total.value()) {
        return Some((
            "ephemeralpodfs.limit",
            format!("Pod ephemeral local storage usage exceeds the total limit of containers {total}. "),
        ));
    }
    let (name, limit) = spec.containers.iter().find_map(|container| {
        let limit = limit(container)?;
        let used = used.containers.get(&container.name)?;
        (1..*used)
            .contains(&whole(limit))
            .then_some((&container.name, limit))
    })?;
    Some((
        "ephemeralcontainerfs.limit",
        format!("Container {name} exceeded its local ephemeral storage limit \"{limit}\". "),
    ))
}

/// Whether the pod's disk usage has to be measured.
pub fn has_disk_limit(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let mut volumes = spec.volumes.iter().flatten().filter_map(|v| v.empty_dir.as_ref());
    volumes.any(|empty| empty.size_limit.is_some()) || total_limit(pod).is_some()
}

fn total_limit(pod: &Pod) -> Option<Quantity> {
    resources::limits(pod, Options::default())
        .remove("ephemeral-storage")
        .filter(|limit| !limit.is_zero())
}

fn limit(container: &Container) -> Option<&str> {
    Some(
        &container
            .resources
            .as_ref()?
            .limits
            .as_ref()?
            .get("ephemeral-storage")?
            .0,
    )
}

/// Returns the pod's total request. Overhead counts only if the pod requests the resource
/// (`GetResourceRequestQuantity`).
fn request(pod: &Pod, resource: &str) -> i64 {
    let total = |exclude_overhead| {
        let options = Options {
            exclude_overhead,
            ..Options::default()
        };
        requests(pod, options).get(resource).map_or(0, Quantity::value)
    };
    if total(true) == 0 { 0 } else { total(false) }
}

#[cfg(test)]
mod tests {
    use super::{Candidate, Level, PodDiskUse, Shortage, Signal, over_limit, victim};
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    fn pod(name: &str, priority: i32, request: &str) -> Pod {
        let container = json!({"name": "c", "resources": {"requests": {"memory": request}}});
        let pod =
            json!({"metadata": {"name": name}, "spec": {"priority": priority, "containers": [container]}});
        serde_json::from_value(pod).expect("a pod")
    }

    #[test]
    fn the_first_to_go_uses_more_than_it_asked_for_and_matters_least() {
        let pods = [
            (pod("modest", 0, "1Gi"), 1 << 29),
            (pod("greedy", 0, "1Mi"), 1 << 28),
            (pod("greedier", 0, "1Mi"), 1 << 29),
            (pod("important", 1000, "1Mi"), 1 << 30),
            (pod("critical", 2_000_000_000, "1Mi"), 1 << 31),
        ];
        let mut left: Vec<Candidate<'_>> = pods
            .iter()
            .map(|(pod, used)| Candidate { pod, used: *used })
            .collect();
        let mut order = Vec::new();
        while let Some(index) = victim(&left, Signal::Memory) {
            order.push(left.remove(index).pod.metadata.name.clone().expect("a name"));
        }
        assert_eq!(order, ["greedier", "greedy", "important", "modest"]);
    }

    /// PIDs can't be requested, so priority decides first (`rankPIDPressure`).
    #[test]
    fn processes_and_inodes_are_taken_from_the_largest_user_of_the_lowest_priority() {
        let pods = [
            pod("small", 0, "1Mi"),
            pod("large", 0, "1Gi"),
            pod("important", 1, "1Mi"),
        ];
        let candidates = pods.iter().zip([2, 50, 900]);
        let candidates: Vec<_> = candidates.map(|(pod, used)| Candidate { pod, used }).collect();
        for signal in [Signal::Pids, Signal::NodeFsInodes] {
            assert_eq!(victim(&candidates, signal), Some(1));
        }
    }

    #[test]
    fn the_message_names_the_threshold_and_the_containers_above_their_requests() {
        let shortage = Shortage {
            signal: Signal::Memory,
            level: Level::Hard,
            threshold: 100 << 20,
            available: 5 << 10,
        };
        let pod = &pod("p", 0, "1Mi");
        let message = |used| Candidate { pod, used }.message(&shortage, &[("c".to_owned(), used)].into());
        let low = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 5Ki. ";
        assert_eq!(message(1 << 20), low);
        let blame = "Container c was using 3Mi, request is 1Mi, has larger consumption of memory. ";
        assert_eq!(message(3 << 20), [low, blame].concat());
    }

    #[test]
    fn a_sidecars_disk_limit_adds_to_that_of_the_pod() {
        let resources = json!({"limits": {"ephemeral-storage": "2Mi"}});
        let spec = json!({"containers": [{"resources": resources}],
            "initContainers": [{"restartPolicy": "Always", "resources": resources}]});
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).expect("a pod");
        let over = |total| {
            over_limit(
                &pod,
                &PodDiskUse {
                    total,
                    ..PodDiskUse::default()
                },
            )
        };
        assert_eq!(over(3 << 20), None);
        assert!(over(5 << 20).is_some_and(|(_, text)| text.ends_with("containers 4Mi. ")));
    }

    #[test]
    fn limits_of_the_disk_are_limits() {
        let pod = json!({"spec": {"volumes": [{"name": "work", "emptyDir": {"sizeLimit": "1Mi"}}],
            "containers": [{"name": "c", "resources": {"limits": {"ephemeral-storage": "2Mi"}}}]}});
        let pod: Pod = serde_json::from_value(pod).expect("a pod");
        let over = |total, volume| {
            let used = PodDiskUse {
                total,
                volumes: [("work".to_owned(), volume)].into(),
                containers: [("c".to_owned(), total - volume)].into(),
            };
            over_limit(&pod, &used)
        };
        assert_eq!(over(1 << 20, 1 << 20), None);
        assert!(over(1 << 20, (1 << 20) + 1).is_some_and(|(_, text)| text.contains("work")));
        assert!(over(3 << 20, 0).is_some_and(|(_, text)| text.contains("total limit")));
    }

    /// A container can't use what another one leaves of its request.
    #[test]
    fn each_container_keeps_to_its_own_limit() {
        let container = |name: &str, limit: &str| {
            let limits = json!({"ephemeral-storage": limit});
            json!({"name": name, "resources": {"limits": limits}})
        };
        let pod = json!({"spec": {"containers": [container("small", "1Mi"), container("large", "9Mi")]}});
        let mut pod: Pod = serde_json::from_value(pod).expect("a pod");
        let used = PodDiskUse {
            total: 3 << 20,
            containers: [("small".to_owned(), 2 << 20), ("large".to_owned(), 1 << 20)].into(),
            ..PodDiskUse::default()
        };
        assert!(
            over_limit(&pod, &used).is_some_and(|(_, text)| text.starts_with("Container small exceeded"))
        );
        pod.spec.as_mut().expect("a spec").priority = Some(2_000_001_000);
        assert_eq!(over_limit(&pod, &used), None, "critical pods stay");
    }
}
