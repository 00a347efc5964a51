//! The cgroups of pods and containers: their paths, their limits, and OOM score adjustments.
//!
//! Follows kubelet `pkg/kubelet/cm/helpers_linux.go` and `pkg/kubelet/qos/policy.go`.

use crate::pod_model::PodModel;
use crate::runtime_spec::LinuxResources;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use kuberules::resources::{self, Amounts, Options, PodResources, Side};
use quantity::{Quantity, milli, whole};
use std::collections::BTreeMap;

pub use kuberules::qos::QosClass;

const CPU_PERIOD_US: i64 = 100_000;
const MIN_QUOTA_US: i64 = 1_000;
/// The largest CPU quota that the kernel accepts (`MAX_BW` in `kernel/sched/sched.h`).
const MAX_QUOTA_US: i64 = (1 << 44) - 1;
const MIN_SHARES: i64 = 2;
const MAX_SHARES: i64 = 262_144;

/// The absolute cgroup paths of a pod. Each node on a machine has its own root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodCgroups {
    /// The cgroup of the pod's QoS class: `/<node>/kubepods[/burstable|/besteffort]`.
    pub qos_parent: String,
    /// The pod's own cgroup: `<qos_parent>/pod<uid>`.
    pub pod: String,
}

impl PodCgroups {
    pub fn new(cgroup_root: &str, class: QosClass, uid: &str) -> Self {
        let root = cgroup_root.trim_end_matches('/');
        let qos_parent = match class {
            QosClass::Guaranteed => format!("{root}/kubepods"),
            QosClass::Burstable => format!("{root}/kubepods/burstable"),
            QosClass::BestEffort => format!("{root}/kubepods/besteffort"),
        };
        let pod = format!("{qos_parent}/pod{uid}");
        Self { qos_parent, pod }
    }
}

/// Computes the class that determines the pod's cgroup. A stored status may name another one, from
/// before LimitRanges and webhooks had added their resources.
pub fn qos_class(pod: &Pod) -> QosClass {
    kuberules::qos::qos_class(pod)
}

/// Computes the cgroup limits of one container. `node_memory_bytes` scales the OOM score of Burstable pods.
pub(super) fn container_resources(
    pod: &Pod,
    container: &Container,
    class: QosClass,
    critical: bool,
    node_memory_bytes: i64,
) -> LinuxResources {
    let resources = container.resources.as_ref();
    let cpu_limit = limited(resources, "cpu").map_or(0, milli);
    let cpu_request = requested(resources, "cpu").map_or(cpu_limit, milli);
    let memory_limit = limited(resources, "memory").map_or(0, whole);
    LinuxResources {
        cpu_shares: cpu_shares(cpu_request),
        cpu_quota_us: quota(cpu_limit),
        cpu_period_us: CPU_PERIOD_US,
        memory_limit_bytes: memory_limit,
        oom_score_adj: match class {
            _ if critical => -997,
            QosClass::Guaranteed => -997,
            QosClass::BestEffort => 1000,
            QosClass::Burstable => {
                let share = protected_memory(pod, container).saturating_mul(1000) / node_memory_bytes.max(1);
                1000_i64.saturating_sub(share).clamp(3, 999)
            }
        },
        ..LinuxResources::default()
    }
}

/// Returns the memory that protects a container from the OOM killer: its request, and an equal
/// share of what the pod requests beyond its containers. A sidecar counts at least as much as the
/// smallest regular container.
fn protected_memory(pod: &Pod, container: &Container) -> i64 {
    let request = |container: &Container| requested(container.resources.as_ref(), "memory").map_or(0, whole);
    let mut own = request(container);
    if container.restart_policy.as_deref() == Some("Always")
        && let Some(spec) = &pod.spec
        && spec
            .containers
            .iter()
            .all(|regular| regular.name != container.name)
    {
        own = own.max(spec.containers.iter().map(request).min().unwrap_or(0));
    }
    let total = |skip_pod_level| {
        let options = Options {
            skip_pod_level,
            exclude_overhead: true,
            ..Options::default()
        };
        resources::requests(pod, options)
            .get("memory")
            .map_or(0, Quantity::value)
    };
    let count = i64::try_from(pod.containers(Side::Requests).count()).unwrap_or(i64::MAX);
    own.saturating_add(total(false).saturating_sub(total(true)) / count.max(1))
}

/// Returns the pod's total requests and limits, including its overhead.
pub fn pod_resources(pod: &Pod) -> ResourceRequirements {
    let list = |amounts: Amounts| {
        let amounts = amounts
            .into_iter()
            .map(|(name, amount)| (name, ApiQuantity(amount.to_string())));
        Some(amounts.collect::<BTreeMap<_, _>>()).filter(|list| !list.is_empty())
    };
    ResourceRequirements {
        requests: list(resources::requests(pod, Options::default())),
        limits: list(resources::limits(pod, Options::default())),
        claims: None,
    }
}

impl PodModel {
    /// Returns the requests and limits that the node has granted to the whole pod.
    pub(crate) fn totals(&self) -> &ResourceRequirements {
        self.totals.get_or_init(|| pod_resources(&self.allocated))
    }
}

/// Whether the pod's cgroup limits a resource, which it does if the pod or every container has a limit.
pub(crate) fn has_cgroup_limit(pod: &Pod, resource: &str) -> bool {
    let is_set = |limits: Amounts| limits.get(resource).is_some_and(|limit| !limit.is_zero());
    is_set(pod.pod_level(Side::Limits))
        || pod
            .containers(Side::Limits)
            .all(|container| is_set(container.amounts))
}

/// Computes the limits of the pod's cgroup, including the pod's overhead.
pub fn cgroup_resources(pod: &Pod) -> LinuxResources {
    if pod.spec.is_none() {
        return LinuxResources::default();
    }
    let options = Options {
        requests_from_limits: true,
        ..Options::default()
    };
    let mut limits = resources::limits(pod, options);
    limits.retain(|name, _| has_cgroup_limit(pod, name));
    from_amounts(&resources::requests(pod, options), &limits)
}

/// Converts totals such as those of [`pod_resources`], with only the limits that the pod's cgroup has.
pub fn totals_as_limits(pod: &Pod, totals: &ResourceRequirements) -> LinuxResources {
    let mut limits = resources::parse(totals.limits.as_ref());
    limits.retain(|name, _| has_cgroup_limit(pod, name));
    from_amounts(&resources::parse(totals.requests.as_ref()), &limits)
}

/// Returns the resources of the pod's containers, and its overhead.
pub(super) fn sandbox_resources(pod: &Pod, oom_kills_all: bool) -> (LinuxResources, LinuxResources) {
    let convert = |requests: &Amounts, limits: &Amounts| LinuxResources {
        oom_kills_all,
        ..from_amounts(requests, limits)
    };
    let options = Options {
        exclude_overhead: true,
        ..Options::default()
    };
    let own = convert(
        &resources::requests(pod, options),
        &resources::limits(pod, options),
    );
    let overhead = resources::parse(pod.spec.as_ref().and_then(|spec| spec.overhead.as_ref()));
    if overhead.is_empty() {
        (own, LinuxResources::default())
    } else {
        (own, convert(&overhead, &overhead))
    }
}

fn from_amounts(requests: &Amounts, limits: &Amounts) -> LinuxResources {
    let cpu_limit = limits.get("cpu").map_or(0, Quantity::milli_value);
    LinuxResources {
        cpu_shares: cpu_shares(requests.get("cpu").map_or(cpu_limit, Quantity::milli_value)),
        cpu_quota_us: quota(cpu_limit),
        cpu_period_us: CPU_PERIOD_US,
        memory_limit_bytes: limits.get("memory").map_or(0, Quantity::value),
        ..LinuxResources::default()
    }
}

/// The CPU shares of the Burstable and BestEffort cgroups. Guaranteed pods are siblings of these cgroups and
/// have shares according to their own requests. BestEffort pods get almost no CPU time on a busy machine.
///
/// Follows kubelet `pkg/kubelet/cm/qos_container_manager_linux.go`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClassShares {
    pub burstable: i64,
    pub best_effort: i64,
}

/// Computes the CPU shares of the QoS classes from what the node's active pods have `requested`.
pub fn class_shares(requested: impl Iterator<Item = i64>) -> ClassShares {
    ClassShares {
        burstable: saturating_sum(requested).clamp(MIN_SHARES, MAX_SHARES),
        best_effort: MIN_SHARES,
    }
}

impl ClassShares {
    /// Returns a pod's input to [`class_shares`].
    pub fn requested_by(pod: &Pod) -> i64 {
        match qos_class(pod) {
            QosClass::Burstable => cgroup_resources(pod).cpu_shares,
            _ => 0,
        }
    }
}

/// Sums amounts, saturating on overflow.
pub fn saturating_sum(amounts: impl Iterator<Item = i64>) -> i64 {
    amounts.fold(0, i64::saturating_add)
}

/// Converts a CPU request in millicores to cgroup CPU shares.
pub fn cpu_shares(milli_cpu: i64) -> i64 {
    (milli_cpu.saturating_mul(1024) / 1000).clamp(MIN_SHARES, MAX_SHARES)
}

impl LinuxResources {
    /// Returns the settings of a cgroup that may use `cpus` CPUs.
    pub fn from_cpus(cpus: u32) -> Self {
        let milli_cpu = i64::from(cpus) * 1000;
        Self {
            cpu_shares: cpu_shares(milli_cpu),
            cpu_quota_us: quota(milli_cpu),
            cpu_period_us: CPU_PERIOD_US,
            ..Self::default()
        }
    }

    /// Lowers the CPU quota to that of the node's pods, if they have one.
    /// cgroup v1 refuses a quota above the parent's.
    #[must_use]
    pub fn within(self, cpu_limit: Option<u32>) -> Self {
        let most = cpu_limit.map_or(i64::MAX, |cpus| Self::from_cpus(cpus).cpu_quota_us);
        Self {
            cpu_quota_us: self.cpu_quota_us.min(most),
            ..self
        }
    }
}

fn quota(milli_cpu: i64) -> i64 {
    if milli_cpu == 0 {
        return 0;
    }
    (milli_cpu.saturating_mul(CPU_PERIOD_US) / 1000).clamp(MIN_QUOTA_US, MAX_QUOTA_US)
}

pub(crate) fn requested<'a>(resources: Option<&'a ResourceRequirements>, resource: &str) -> Option<&'a str> {
    Some(&resources?.requests.as_ref()?.get(resource)?.0)
}

pub(crate) fn limited<'a>(resources: Option<&'a ResourceRequirements>, resource: &str) -> Option<&'a str> {
    Some(&resources?.limits.as_ref()?.get(resource)?.0)
}

#[cfg(test)]
mod tests {
    use super::{QosClass, cgroup_resources, container_resources};
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    #[test]
    fn no_quota_exceeds_that_of_the_node() {
        let quota = |cpus, limit| super::LinuxResources::from_cpus(cpus).within(limit).cpu_quota_us;
        assert_eq!(
            [
                quota(4, Some(2)),
                quota(1, Some(2)),
                quota(0, Some(2)),
                quota(4, None)
            ],
            [200_000, 100_000, 0, 400_000]
        );
    }

    /// Busy pods without requests must not take CPU time from a pod that has requested it.
    #[test]
    fn pods_without_requests_get_what_the_others_leave() {
        let pod = |resources: serde_json::Value| -> Pod {
            let containers = json!([{"name": "c", "resources": resources}]);
            serde_json::from_value(json!({"spec": {"containers": containers}})).expect("a pod")
        };
        let amounts = json!({"cpu": "2", "memory": "1Gi"});
        let pods = [
            pod(json!({"requests": amounts, "limits": amounts})),
            pod(json!({"requests": {"cpu": "500m"}})),
            pod(json!({"requests": {"cpu": "250m"}})),
            pod(json!({})),
        ];
        let shares = super::class_shares(pods.iter().map(super::ClassShares::requested_by));
        assert_eq!((shares.burstable, shares.best_effort), (768, 2));
        assert_eq!(cgroup_resources(&pods[0]).cpu_shares, 2048);
    }

    #[test]
    fn resources_of_the_pod_itself_come_before_those_of_its_containers() {
        let pod = |resources: serde_json::Value| -> Pod {
            let spec = json!({"resources": resources, "containers": [{"name": "a"}, {"name": "b"}]});
            serde_json::from_value(json!({"spec": spec})).expect("a pod")
        };
        let limited = pod(json!({"limits": {"memory": "64Mi"}}));
        assert_eq!(cgroup_resources(&limited).memory_limit_bytes, 64 << 20);
        assert_eq!(super::qos_class(&limited), QosClass::Burstable);
        let amounts = json!({"cpu": "1", "memory": "64Mi"});
        let guaranteed = pod(json!({"requests": amounts, "limits": amounts}));
        assert_eq!(super::qos_class(&guaranteed), QosClass::Guaranteed);
        assert_eq!(cgroup_resources(&guaranteed).cpu_shares, 1024);
        assert_eq!(super::qos_class(&pod(json!({}))), QosClass::BestEffort);
    }

    #[test]
    fn the_pods_cgroup_has_room_for_its_overhead_and_for_a_sidecar_during_initialization() {
        let limited = |memory: &str| json!({"resources": {"limits": {"memory": memory}}});
        let mut sidecar = limited("10Mi");
        sidecar["restartPolicy"] = json!("Always");
        let limit = |container: serde_json::Value| {
            let spec = json!({"initContainers": [sidecar, limited("100Mi")], "containers": [container],
                "overhead": {"memory": "1Mi"}});
            cgroup_resources(&serde_json::from_value(json!({"spec": spec})).expect("a pod"))
                .memory_limit_bytes
        };
        assert_eq!(limit(limited("20Mi")), 111 << 20);
        assert_eq!(limit(limited("0")), 0, "a limit of zero is no limit");
    }

    #[test]
    fn the_pods_own_request_and_the_smallest_regular_container_lower_oom_scores() {
        let requesting =
            |name: &str, memory: &str| json!({"name": name, "resources": {"requests": {"memory": memory}}});
        let spec = json!({"resources": {"requests": {"memory": "600"}},
            "initContainers": [{"name": "s", "restartPolicy": "Always"}],
            "containers": [requesting("a", "100"), requesting("b", "200")]});
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).expect("a pod");
        let spec = pod.spec.as_ref().expect("a spec");
        let all = spec.init_containers.iter().flatten().chain(&spec.containers);
        let scores =
            all.map(|c| container_resources(&pod, c, QosClass::Burstable, false, 1000).oom_score_adj);
        assert_eq!(scores.collect::<Vec<_>>(), [800, 800, 700]);
    }

    #[test]
    fn absurd_amounts_count_as_the_most_there_is() {
        let amounts = json!({"cpu": "9E", "memory": "9E"});
        let resources = json!({"requests": amounts, "limits": amounts});
        let container = json!({"name": "c", "resources": resources});
        let pod: Pod =
            serde_json::from_value(json!({"spec": {"containers": [container, container]}})).expect("a pod");
        let whole = cgroup_resources(&pod);
        assert_eq!(whole.memory_limit_bytes, i64::MAX);
        assert_eq!(whole.cpu_shares, super::MAX_SHARES);
        let first = &pod.spec.as_ref().expect("a spec").containers[0];
        let first = container_resources(&pod, first, QosClass::Burstable, false, 1 << 30);
        assert_eq!(first.oom_score_adj, 3);
        assert_eq!(first.cpu_quota_us, 17_592_186_044_415);
    }
}
