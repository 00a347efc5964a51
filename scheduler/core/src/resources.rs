//! Resource amounts: nodes' allocatable resources and pods' requests.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource;
use kuberules::resources::{self, Options, PodResources, Side};
use quantity::Quantity;
use std::collections::BTreeMap;

/// The requests that scoring assumes for a container without any (upstream:
/// `scheduler/util/pod_resources.go`).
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

/// A sum of amounts in `i128`. A saturating `i64` sum would end up too small when a huge request is
/// subtracted again.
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
    pub fn from_list(list: Option<&BTreeMap<String, resource::Quantity>>) -> Self {
        Self::from_quantities(resources::parse(list))
    }

    fn from_quantities(quantities: BTreeMap<String, Quantity>) -> Self {
        let mut resources = Self::default();
        for (name, quantity) in quantities {
            let amounts = &mut resources.amounts;
            let whole = quantity.value().max(0);
            match name.as_str() {
                "cpu" => amounts.milli_cpu = quantity.milli_value().max(0),
                "memory" => amounts.memory = whole,
                "ephemeral-storage" => amounts.ephemeral_storage = whole,
                "pods" => amounts.pods = whole,
                _ => drop(resources.scalars.insert(name, whole)),
            }
        }
        resources
    }
}

/// Computes a pod's requests, and its requests for scoring, which have defaults for containers without any.
/// Source: `PodInfo.CalculateResource` (1.36).
pub fn pod_requests(pod: &Pod) -> (Resources, Amounts) {
    let options = Options {
        use_status: true,
        use_pod_level_status: true,
        ..Options::default()
    };
    let exact = resources::requests(pod, options);
    let mut defaults = vec![
        ("cpu", Quantity::from_milli(DEFAULT_MILLI_CPU)),
        ("memory", Quantity::from_int(DEFAULT_MEMORY)),
    ];
    // With pod-level requests, a default applies only to a resource that nothing in the pod requests.
    if !pod.pod_level(Side::Requests).is_empty() {
        defaults.retain(|(name, _)| !exact.contains_key(*name));
    }
    let options = Options {
        container_defaults: &defaults,
        ..options
    };
    let [mut exact, mut defaulted] =
        [exact, resources::requests(pod, options)].map(Resources::from_quantities);
    (exact.amounts.pods, defaulted.amounts.pods) = (1, 1);
    (exact, defaulted.amounts)
}

#[cfg(test)]
mod tests {
    use super::pod_requests;
    use serde_json::json;

    #[test]
    fn a_pod_asks_for_its_containers_or_its_largest_moment_of_starting() {
        let pod = serde_json::from_value(json!({"spec": {
            "initContainers": [
                {"name": "side", "restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}},
                {"name": "big", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}],
            "containers": [
                {"name": "a", "resources": {"requests": {"cpu": "300m", "example.com/gpu": "2"}}},
                {"name": "b"}],
            "overhead": {"cpu": "10m"}
        }}))
        .expect("a pod");
        let (exact, defaulted) = pod_requests(&pod);
        // The big init container beside the sidecar: 1100m, more than 400m of the containers.
        assert_eq!(exact.amounts.milli_cpu, 1110);
        assert_eq!(exact.amounts.memory, 1 << 30);
        assert_eq!(exact.amounts.pods, 1);
        assert_eq!(exact.scalars["example.com/gpu"], 2);
        assert_eq!(defaulted.memory, (1 << 30) + (200 << 20));
    }

    #[test]
    fn a_pod_that_is_resized_counts_for_the_most_that_it_may_have() {
        let spec = json!({"containers": [{"name": "a", "resources": {"requests": {"cpu": "1"}}}]});
        let cpu = |allocated: &str, real: &str, pending: &str| {
            let conditions = json!([{"type": "PodResizePending", "status": "True", "reason": pending}]);
            let container = json!({"name": "a", "image": "", "imageID": "", "ready": true, "restartCount": 0,
                "allocatedResources": {"cpu": allocated}, "resources": {"requests": {"cpu": real}}});
            let status = json!({"conditions": conditions, "containerStatuses": [container]});
            let pod = serde_json::from_value(json!({"spec": spec, "status": status})).expect("a pod");
            pod_requests(&pod).0.amounts.milli_cpu
        };
        assert_eq!(cpu("3", "3", ""), 3000, "shrinking frees nothing yet");
        assert_eq!(cpu("500m", "500m", "Deferred"), 1000);
        assert_eq!(cpu("500m", "500m", "Infeasible"), 500);
    }
}
