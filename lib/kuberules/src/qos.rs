//! The quality of service (QoS) class of a pod. Source: `pkg/apis/core/v1/helper/qos`.

use crate::resources::{Amounts, PodResources, Side, has_pod_level};
use quantity::Quantity;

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

/// Computes the class from CPU and memory: from the pod-level resources if there are any,
/// otherwise from all containers.
///
/// A missing request is taken to equal the limit, as it would after defaulting.
/// Unlike in upstream's `ComputePodQOS`, an empty `spec.resources` doesn't hide the containers' resources.
pub fn qos_class(pod: &impl PodResources) -> QosClass {
    let mut any = false;
    let mut guaranteed = true;
    let mut visit = |requests: Amounts, limits: Amounts| {
        for name in ["cpu", "memory"] {
            let limit = limits.get(name).copied().unwrap_or_default();
            let request = requests.get(name).copied().unwrap_or(limit);
            any |= request.max(limit) > Quantity::default();
            guaranteed &= limit > Quantity::default() && request == limit;
        }
    };
    if has_pod_level(pod) {
        visit(pod.pod_level(Side::Requests), pod.pod_level(Side::Limits));
    } else {
        for (requests, limits) in pod.containers(Side::Requests).zip(pod.containers(Side::Limits)) {
            visit(requests.amounts, limits.amounts);
        }
    }
    match (any, guaranteed) {
        (false, _) => QosClass::BestEffort,
        (true, true) => QosClass::Guaranteed,
        (true, false) => QosClass::Burstable,
    }
}

#[cfg(test)]
mod tests {
    use super::QosClass::{BestEffort, Burstable, Guaranteed};
    use super::qos_class;
    use crate::decode;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    #[test]
    fn the_class_follows_cpu_and_memory() {
        let both = json!({"cpu": "1", "memory": "1Gi"});
        for (resources, expected) in [
            (json!({}), BestEffort),
            (
                json!({"requests": {"cpu": "0", "example.com/gpu": "1"}}),
                BestEffort,
            ),
            (json!({"requests": both}), Burstable),
            (
                json!({"requests": {"cpu": "1"}, "limits": {"cpu": "1"}}),
                Burstable,
            ),
            (
                json!({"requests": {"cpu": "0", "memory": "1Gi"}, "limits": both}),
                Burstable,
            ),
            (
                json!({"requests": {"cpu": "1000m", "memory": "1024Mi"}, "limits": both}),
                Guaranteed,
            ),
            (json!({"limits": both}), Guaranteed),
        ] {
            for spec in [
                json!({"containers": [{"resources": resources}]}),
                json!({"containers": [{"resources": resources}], "resources": {}}),
                json!({"containers": [{}], "resources": resources}),
            ] {
                assert_eq!(
                    qos_class(&decode::<Pod>(json!({"spec": spec}))),
                    expected,
                    "{spec}"
                );
            }
        }
    }

    #[test]
    fn an_init_container_without_limits_makes_a_pod_burstable() {
        let container = json!({"resources": {"limits": {"cpu": "1", "memory": "1Gi"}}});
        let pod: Pod = decode(json!({"spec": {"containers": [container], "initContainers": [{}]}}));
        assert_eq!(qos_class(&pod), Burstable);
    }
}
