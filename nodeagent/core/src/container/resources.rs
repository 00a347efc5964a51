//! QoS classes, cgroup limits and OOM score adjustments.
//!
//! Follows kubelet `pkg/apis/core/v1/helper/qos`, `pkg/kubelet/cm/helpers_linux.go`, `pkg/kubelet/qos/policy.go`.

use crate::runtime_spec::LinuxResources;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use quantity::{milli, whole};

const CPU_PERIOD_US: i64 = 100_000;
const MIN_QUOTA_US: i64 = 1_000;
/// The largest CPU quota that the kernel accepts (`MAX_BW` in `kernel/sched/sched.h`).
const MAX_QUOTA_US: i64 = (1 << 44) - 1;
const MIN_SHARES: i64 = 2;
const MAX_SHARES: i64 = 262_144;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QosClass {
    Guaranteed,
    Burstable,
    BestEffort,
}

impl QosClass {
    pub const ALL: [Self; 3] = [Self::Guaranteed, Self::Burstable, Self::BestEffort];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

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

/// Derives the QoS class from CPU and memory requests and limits: the pod-level ones if set, otherwise those of all
/// containers.
pub fn qos_class(pod: &Pod) -> QosClass {
    let Some(spec) = &pod.spec else {
        return QosClass::BestEffort;
    };
    let own = spec.resources.as_ref().filter(|own| has_amounts(own));
    let holders: Vec<Option<&ResourceRequirements>> = match own {
        Some(own) => vec![Some(own)],
        None => {
            let inits = spec.init_containers.iter().flatten();
            let all = spec.containers.iter().chain(inits);
            all.map(|container| container.resources.as_ref()).collect()
        }
    };
    let positive = |amount: Option<&str>| amount.is_some_and(|text| milli(text) > 0);
    let mut any = false;
    let mut guaranteed = true;
    for resources in holders {
        for resource in ["cpu", "memory"] {
            let request = requested(resources, resource);
            let limit = limited(resources, resource);
            any |= positive(request) || positive(limit);
            // A missing request defaults to the limit.
            let equal = match (request, limit) {
                (_, None) => false,
                (None, Some(_)) => true,
                (Some(r), Some(l)) => milli(r) == milli(l),
            };
            guaranteed &= equal && positive(limit);
        }
    }
    match (any, guaranteed) {
        (false, _) => QosClass::BestEffort,
        (true, true) => QosClass::Guaranteed,
        (true, false) => QosClass::Burstable,
    }
}

/// Computes the cgroup limits of one container. `node_memory_bytes` scales the OOM score of Burstable pods.
pub(super) fn container_resources(
    container: &Container,
    class: QosClass,
    critical: bool,
    node_memory_bytes: i64,
) -> LinuxResources {
    let resources = container.resources.as_ref();
    let cpu_limit = limited(resources, "cpu").map_or(0, milli);
    let cpu_request = requested(resources, "cpu").map_or(cpu_limit, milli);
    let memory_limit = limited(resources, "memory").map_or(0, whole);
    let memory_request = requested(resources, "memory").map_or(memory_limit, whole);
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
                let share = memory_request.saturating_mul(1000) / node_memory_bytes.max(1);
                1000_i64.saturating_sub(share).clamp(3, 999)
            }
        },
        oom_kills_all: false,
    }
}

fn has_amounts(resources: &ResourceRequirements) -> bool {
    ["cpu", "memory"]
        .iter()
        .any(|name| requested(Some(resources), name).is_some() || limited(Some(resources), name).is_some())
}

/// Computes the limits of the pod's cgroup. Pod-level resources take precedence. Otherwise a limit is the sum over
/// the containers, and applies only if every container sets it.
pub fn cgroup_resources(pod: &Pod) -> LinuxResources {
    let Some(spec) = &pod.spec else {
        return LinuxResources::default();
    };
    let sum = |value: &dyn Fn(&Container) -> i64| saturating_sum(spec.containers.iter().map(value));
    let sidecars = |value: &dyn Fn(&Container) -> i64| {
        let all = spec.init_containers.iter().flatten();
        saturating_sum(
            all.filter(|c| c.restart_policy.as_deref() == Some("Always"))
                .map(value),
        )
    };
    let peak = |value: &dyn Fn(&Container) -> i64| -> i64 {
        let all = spec.init_containers.iter().flatten();
        all.filter(|c| c.restart_policy.as_deref() != Some("Always"))
            .map(value)
            .max()
            .unwrap_or(0)
    };
    let total =
        |value: &dyn Fn(&Container) -> i64| sum(value).saturating_add(sidecars(value)).max(peak(value));
    let own = spec.resources.as_ref();
    let every = |resource: &str| {
        let mut all = spec
            .containers
            .iter()
            .chain(spec.init_containers.iter().flatten());
        all.all(|c| limited(c.resources.as_ref(), resource).is_some())
    };
    let request = |r: Option<&ResourceRequirements>| {
        let amount = requested(r, "cpu").or_else(|| limited(r, "cpu"));
        amount.map(milli)
    };
    let cpu_request = request(own).unwrap_or_else(|| total(&|c| request(c.resources.as_ref()).unwrap_or(0)));
    let limit_of = |resource: &'static str, unit: fn(&str) -> i64| {
        if let Some(limit) = limited(own, resource) {
            unit(limit)
        } else if every(resource) {
            total(&|c| limited(c.resources.as_ref(), resource).map_or(0, unit))
        } else {
            0
        }
    };
    LinuxResources {
        cpu_shares: cpu_shares(cpu_request),
        cpu_quota_us: quota(limit_of("cpu", milli)),
        cpu_period_us: CPU_PERIOD_US,
        memory_limit_bytes: limit_of("memory", whole),
        oom_score_adj: 0,
        oom_kills_all: false,
    }
}

/// The CPU shares of the Burstable and BestEffort cgroups. Guaranteed pods are siblings of these cgroups and have
/// shares according to their own requests. BestEffort pods get almost no CPU time on a busy machine.
///
/// Follows kubelet `pkg/kubelet/cm/qos_container_manager_linux.go`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClassShares {
    pub burstable: i64,
    pub best_effort: i64,
}

/// Computes the CPU shares of the QoS classes from the node's active `pods`.
pub fn class_shares<'a>(pods: impl Iterator<Item = &'a Pod>) -> ClassShares {
    let burstable = pods.filter(|pod| qos_class(pod) == QosClass::Burstable);
    let requested = burstable.map(|pod| cgroup_resources(pod).cpu_shares);
    ClassShares {
        burstable: saturating_sum(requested).clamp(MIN_SHARES, MAX_SHARES),
        best_effort: MIN_SHARES,
    }
}

/// Sums amounts, saturating on overflow.
pub(crate) fn saturating_sum(amounts: impl Iterator<Item = i64>) -> i64 {
    amounts.fold(0, i64::saturating_add)
}

/// Converts a CPU request in millicores to cgroup CPU shares.
pub fn cpu_shares(milli_cpu: i64) -> i64 {
    (milli_cpu.saturating_mul(1024) / 1000).clamp(MIN_SHARES, MAX_SHARES)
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
        let shares = super::class_shares(pods.iter());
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
        let first = container_resources(first, QosClass::Burstable, false, 1 << 30);
        assert_eq!(first.oom_score_adj, 3);
        assert_eq!(first.cpu_quota_us, 17_592_186_044_415);
    }
}
