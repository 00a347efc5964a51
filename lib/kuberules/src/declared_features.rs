//! The features that a pod needs its node to list in `status.declaredFeatures`.
//! Source: `component-helpers/nodedeclaredfeatures/features`.

use k8s_openapi::api::core::v1::PodSpec;

/// A container's exit can restart its whole pod.
pub const RESTART_ALL_CONTAINERS: &str = "RestartAllContainersOnContainerExits";

/// Returns the features without which a node can't run the pod (`InferForScheduling`).
///
/// `UserNamespacesHostNetworkSupport` is off by default, so validation refuses the pods that would need it.
pub fn needed_to_schedule(spec: &PodSpec) -> Vec<&'static str> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut rules = containers.flat_map(|container| container.restart_policy_rules.iter().flatten());
    let restarts_all = rules.any(|rule| rule.action == "RestartAllContainers");
    restarts_all
        .then_some(RESTART_ALL_CONTAINERS)
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::needed_to_schedule;
    use crate::decode;
    use serde_json::json;

    #[test]
    fn a_rule_that_restarts_the_whole_pod_needs_a_feature() {
        for list in ["containers", "initContainers"] {
            let needed = |action: &str| {
                let container = json!({"name": "c", "restartPolicyRules": [{"action": action}]});
                needed_to_schedule(&decode(json!({list: [container]})))
            };
            assert_eq!(
                needed("RestartAllContainers"),
                ["RestartAllContainersOnContainerExits"]
            );
            assert!(needed("Restart").is_empty());
        }
    }
}
