//! Resource amounts: nodes' allocatable resources and pods' requests.

use k8s_openapi::api::core::v1::{Container, ContainerStatus, PodSpec, PodStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeMap;

/// The requests that scoring assumes for a container without any (upstream: `scheduler/util/pod_resources.go`).
const DEFAULT_MILLI_CPU: i64 = 100;
const DEFAULT_MEMORY: i64 = 200 << 20;

/// Amounts of the standard resources. Two of these fit into one cache line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amounts {
    pub milli_cpu: i64,
    pub memory: i64,
    pub ephemeral_storage: i64,
    pub pods: i64,
}

impl Amounts {
    pub fn add(&mut self, other: &Self) {
        self.milli_cpu = self.milli_cpu.saturating_add(other.milli_cpu);
        self.memory = self.memory.saturating_add(other.memory);
        self.ephemeral_storage = self.ephemeral_storage.saturating_add(other.ephemeral_storage);
        self.pods = self.pods.saturating_add(other.pods);
    }

    fn max(&mut self, other: &Self) {
        self.milli_cpu = self.milli_cpu.max(other.milli_cpu);
        self.memory = self.memory.max(other.memory);
        self.ephemeral_storage = self.ephemeral_storage.max(other.ephemeral_storage);
        self.pods = self.pods.max(other.pods);
    }
}

/// An exact sum of amounts. A sum that saturates would be too small once a huge request is subtracted again.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Total([i128; 4]);

impl Total {
    /// Adds `amounts` multiplied by `times`, and returns the new total, saturated to `i64`.
    pub(crate) fn add(&mut self, amounts: &Amounts, times: i128) -> Amounts {
        let parts = [
            amounts.milli_cpu,
            amounts.memory,
            amounts.ephemeral_storage,
            amounts.pods,
        ];
        for (sum, part) in self.0.iter_mut().zip(parts) {
            *sum += times * i128::from(part);
        }
        let [milli_cpu, memory, ephemeral_storage, pods] =
            self.0.map(|sum| i64::try_from(sum).unwrap_or(i64::MAX));
        Amounts {
            milli_cpu,
            memory,
            ephemeral_storage,
            pods,
        }
    }
}

/// Extended resources and huge pages by name; empty for almost every pod.
pub type Scalars = BTreeMap<String, i64>;

/// Standard and extended resources together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resources {
    pub amounts: Amounts,
    pub scalars: Scalars,
}

impl Resources {
    /// Parses a resource list. Invalid and negative values count as missing.
    pub fn from_list(list: Option<&BTreeMap<String, Quantity>>) -> Self {
        let mut resources = Self::default();
        for (name, quantity) in list.into_iter().flatten() {
            let text = quantity.0.as_str();
            let amounts = &mut resources.amounts;
            match name.as_str() {
                "cpu" => amounts.milli_cpu = quantity::milli(text).max(0),
                "memory" => amounts.memory = quantity::whole(text).max(0),
                "ephemeral-storage" => amounts.ephemeral_storage = quantity::whole(text).max(0),
                "pods" => amounts.pods = quantity::whole(text).max(0),
                _ => {
                    resources
                        .scalars
                        .insert(name.clone(), quantity::whole(text).max(0));
                }
            }
        }
        resources
    }

    fn add(&mut self, other: &Self) {
        self.amounts.add(&other.amounts);
        for (name, amount) in &other.scalars {
            let sum = self.scalars.entry(name.clone()).or_insert(0);
            *sum = sum.saturating_add(*amount);
        }
    }

    fn max(&mut self, other: &Self) {
        self.amounts.max(&other.amounts);
        for (name, amount) in &other.scalars {
            let most = self.scalars.entry(name.clone()).or_insert(0);
            *most = (*most).max(*amount);
        }
    }
}

/// Computes a pod's requests, and its requests for scoring, which have defaults for containers without any.
///
/// Follows `component-helpers/resource/helpers.go`, `PodRequests`: containers run together; init containers
/// run one at a time, alongside the sidecars that started before them.
///
/// During an in-place resize, a container counts with the largest of its desired, allocated and actual
/// requests. The desired ones are ignored if the resize is infeasible.
pub fn pod_requests(spec: &PodSpec, status: Option<&PodStatus>) -> (Resources, Amounts) {
    let statuses = status.map(statuses).unwrap_or_default();
    let infeasible = status.is_some_and(is_infeasible);
    let exact = total(spec, |container| {
        let asked = Resources::from_list(requests(container));
        let Some(has) = statuses.get(container.name.as_str()) else {
            return asked;
        };
        let real = has
            .resources
            .as_ref()
            .and_then(|resources| resources.requests.as_ref());
        let mut most = Resources::from_list(has.allocated_resources.as_ref());
        most.max(&Resources::from_list(real));
        if most == Resources::default() || !infeasible {
            most.max(&asked);
        }
        most
    });
    let defaulted = total(spec, |container| {
        let list = requests(container);
        let mut resources = Resources::from_list(list);
        let asks = |name: &str| list.is_some_and(|list| list.contains_key(name));
        if !asks("cpu") {
            resources.amounts.milli_cpu = DEFAULT_MILLI_CPU;
        }
        if !asks("memory") {
            resources.amounts.memory = DEFAULT_MEMORY;
        }
        resources
    });
    (exact, defaulted.amounts)
}

fn statuses(status: &PodStatus) -> BTreeMap<&str, &ContainerStatus> {
    let containers = status.container_statuses.iter().flatten();
    let all = containers.chain(status.init_container_statuses.iter().flatten());
    all.map(|status| (status.name.as_str(), status)).collect()
}

fn is_infeasible(status: &PodStatus) -> bool {
    let mut conditions = status.conditions.iter().flatten();
    conditions.any(|condition| {
        condition.type_ == "PodResizePending" && condition.reason.as_deref() == Some("Infeasible")
    })
}

fn requests(container: &Container) -> Option<&BTreeMap<String, Quantity>> {
    container.resources.as_ref()?.requests.as_ref()
}

fn total(spec: &PodSpec, of: impl Fn(&Container) -> Resources) -> Resources {
    let mut sum = Resources::default();
    for container in &spec.containers {
        sum.add(&of(container));
    }
    let mut sidecars = Resources::default();
    let mut most = Resources::default();
    for container in spec.init_containers.iter().flatten() {
        let mut peak = of(container);
        if container.restart_policy.as_deref() == Some("Always") {
            sum.add(&peak);
            sidecars.add(&peak);
            continue;
        }
        peak.amounts.add(&sidecars.amounts);
        // Resources that only the sidecars request can be skipped here, because `sum` already covers them.
        for (name, amount) in &mut peak.scalars {
            *amount = amount.saturating_add(sidecars.scalars.get(name).copied().unwrap_or(0));
        }
        most.max(&peak);
    }
    sum.max(&most);
    // Pod-level requests replace the sum of the containers' requests.
    if let Some(pod) = spec.resources.as_ref().and_then(|r| r.requests.as_ref()) {
        let pod_level = Resources::from_list(Some(pod));
        if pod.contains_key("cpu") {
            sum.amounts.milli_cpu = pod_level.amounts.milli_cpu;
        }
        if pod.contains_key("memory") {
            sum.amounts.memory = pod_level.amounts.memory;
        }
        sum.scalars.extend(pod_level.scalars);
    }
    sum.add(&Resources::from_list(spec.overhead.as_ref()));
    sum.amounts.pods = 1;
    sum
}

#[cfg(test)]
mod tests {
    use super::pod_requests;
    use serde_json::json;

    #[test]
    fn a_pod_asks_for_its_containers_or_its_largest_moment_of_starting() {
        let spec = serde_json::from_value(json!({
            "initContainers": [
                {"name": "side", "restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}},
                {"name": "big", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}],
            "containers": [
                {"name": "a", "resources": {"requests": {"cpu": "300m", "example.com/gpu": "2"}}},
                {"name": "b"}],
            "overhead": {"cpu": "10m"}
        }))
        .expect("a pod spec");
        let (exact, defaulted) = pod_requests(&spec, None);
        // The big init container beside the sidecar: 1100m, more than 400m of the containers.
        assert_eq!(exact.amounts.milli_cpu, 1110);
        assert_eq!(exact.amounts.memory, 1 << 30);
        assert_eq!(exact.amounts.pods, 1);
        assert_eq!(exact.scalars["example.com/gpu"], 2);
        assert_eq!(defaulted.memory, (1 << 30) + (200 << 20));
    }

    #[test]
    fn a_pod_that_is_resized_counts_for_the_most_that_it_may_have() {
        let spec = serde_json::from_value(
            json!({"containers": [{"name": "a", "resources": {"requests": {"cpu": "1"}}}]}),
        )
        .expect("a pod spec");
        let cpu = |allocated: &str, real: &str, pending: &str| {
            let conditions = json!([{"type": "PodResizePending", "status": "True", "reason": pending}]);
            let container = json!({"name": "a", "image": "", "imageID": "", "ready": true, "restartCount": 0,
                "allocatedResources": {"cpu": allocated}, "resources": {"requests": {"cpu": real}}});
            let status = json!({"conditions": conditions, "containerStatuses": [container]});
            let status = serde_json::from_value(status).expect("a status");
            pod_requests(&spec, Some(&status)).0.amounts.milli_cpu
        };
        assert_eq!(cpu("3", "3", ""), 3000, "shrinking frees nothing yet");
        assert_eq!(cpu("500m", "500m", "Deferred"), 1000);
        assert_eq!(cpu("500m", "500m", "Infeasible"), 500);
    }
}
