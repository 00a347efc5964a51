//! Upstream's default plugins and arguments, which a configuration may spell out, as
//! `--write-config-to` does.
//!
//! Follows `default_plugins.go` and `defaults.go` in `pkg/scheduler/apis/config/v1` (1.36).

use serde_json::Value;

/// The default plugins that have no weight.
pub(super) const UNWEIGHTED: [&str; 12] = [
    "SchedulingGates",
    "PrioritySort",
    "NodeUnschedulable",
    "NodeName",
    "NodePorts",
    "VolumeRestrictions",
    "NodeVolumeLimits",
    "VolumeBinding",
    "VolumeZone",
    "DefaultPreemption",
    "DefaultBinder",
    "NodeDeclaredFeatures",
];

/// The default plugins that filter nodes.
pub(super) const FILTERS: [&str; 14] = [
    "NodeUnschedulable",
    "NodeName",
    "TaintToleration",
    "NodeAffinity",
    "NodePorts",
    "NodeResourcesFit",
    "VolumeRestrictions",
    "NodeVolumeLimits",
    "VolumeBinding",
    "VolumeZone",
    "PodTopologySpread",
    "InterPodAffinity",
    "DynamicResources",
    "NodeDeclaredFeatures",
];

const ARGUMENTS: &str = r#"{
"DefaultPreemption": {"minCandidateNodesAbsolute": 100, "minCandidateNodesPercentage": 10},
"DynamicResources": {"bindingTimeout": "10m0s", "filterTimeout": "10s"},
"InterPodAffinity": {"hardPodAffinityWeight": 1, "ignorePreferredTermsOfExistingPods": false},
"NodeAffinity": {},
"NodeResourcesBalancedAllocation": {"resources": [{"name": "cpu", "weight": 1}, {"name": "memory", "weight": 1}]},
"PodTopologySpread": {"defaultingType": "System"},
"VolumeBinding": {"bindTimeoutSeconds": 600}
}"#;

/// Whether `args` change nothing about a default plugin.
pub(super) fn are_default_arguments(plugin: &str, args: &Value) -> bool {
    let all: Value = ARGUMENTS.parse().expect("the constant is JSON");
    let Some(defaults) = all.get(plugin) else {
        return false;
    };
    let is_default = |(key, value): (&String, &Value)| {
        matches!(key.as_str(), "apiVersion" | "kind") || defaults.get(key) == Some(value)
    };
    args.as_object()
        .map_or(args.is_null(), |args| args.iter().all(is_default))
}
