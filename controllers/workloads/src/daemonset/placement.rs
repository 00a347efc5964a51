//! Creates a DaemonSet's pod for a node, with the tolerations and the affinity that place it there. Source:
//! `daemon/util` `AddOrUpdateDaemonPodTolerations`, `ReplaceDaemonSetPodNodeNameNodeAffinity` (1.36).

use super::version::Version;
use controllers_runtime::object::controller_reference;
use controllers_runtime::pod_template::pod_from_template;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, PodTemplateSpec, Toleration,
};

/// The taints that every daemon pod tolerates, because it must run regardless of the node's condition.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
const NETWORK_UNAVAILABLE: &str = "node.kubernetes.io/network-unavailable";

/// The pod spec of the template with the tolerations of daemon pods.
pub fn daemon_spec(template: &PodTemplateSpec) -> PodSpec {
    let mut spec = template.spec.clone().unwrap_or_default();
    let on_host = spec.host_network == Some(true);
    let tolerations = spec.tolerations.get_or_insert_default();
    let network = on_host.then_some((NETWORK_UNAVAILABLE, "NoSchedule"));
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let toleration = Toleration {
            key: Some(key.into()),
            operator: Some("Exists".into()),
            effect: Some(effect.into()),
            ..Toleration::default()
        };
        // Replace an equal toleration from the template, because it may have a time limit that
        // lets the pod be evicted.
        let same = |other: &Toleration| {
            other.value.as_deref().unwrap_or_default().is_empty()
                && (&other.key, &other.operator, &other.effect)
                    == (&toleration.key, &toleration.operator, &toleration.effect)
        };
        match tolerations.iter_mut().find(|other| same(other)) {
            Some(other) => *other = toleration,
            None => tolerations.push(toleration),
        }
    }
    spec
}

/// Builds the pod for `node`. It is pinned by node affinity and bound by the scheduler.
pub fn pod_for(set: &DaemonSet, template: &PodTemplateSpec, node: &str, version: &Version<'_>) -> Pod {
    let mut pod = pod_from_template(
        template,
        &set.metadata,
        controller_reference::<DaemonSet>(&set.metadata),
    );
    pod.metadata
        .labels
        .get_or_insert_default()
        .extend(version.labels());
    let mut spec = daemon_spec(template);
    let affinity = spec
        .affinity
        .get_or_insert_default()
        .node_affinity
        .get_or_insert_default();
    let pin = NodeSelectorRequirement {
        key: "metadata.name".into(),
        operator: "In".into(),
        values: Some(vec![node.to_owned()]),
    };
    // The controller has already checked the template's terms for this node.
    affinity.required_during_scheduling_ignored_during_execution = Some(NodeSelector {
        node_selector_terms: vec![NodeSelectorTerm {
            match_expressions: None,
            match_fields: Some(vec![pin]),
        }],
    });
    pod.spec = Some(spec);
    pod
}
