//! Walks the schema of a pod's spec. Each field must change what the node does, or be listed as
//! handled elsewhere.

use super::Story;
use nodeagent_pod_core::admission::{NodeState, verdict};
use nodeagent_pod_core::{
    DnsSettings, EnvironmentSources, NodeInfo, VolumePaths, container_config, handler_target,
    has_se_linux_options, hosts_file, probe_settings, resolv_conf, sandbox_config,
};
use serde_json::{Value, from_value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

const SCHEMA: &str = include_str!("../../../../../lib/kubeschema/data/schema.txt");
/// Specs that together have every field. They needn't be valid.
const SAMPLES: &str = include_str!("fields.json");

/// Fields that this crate doesn't act on, with all that is below them.
const ELSEWHERE: [&str; 9] = [
    // The scheduler reads these. Admission shares its rule for node selector terms, which `kuberules` tests.
    "PodSpec: schedulerName schedulingGates topologySpreadConstraints preemptionPolicy;
     Affinity: podAffinity podAntiAffinity; NodeAffinity: preferredDuringSchedulingIgnoredDuringExecution;
     NodeSelector: nodeSelectorTerms",
    // The API server turns these into other fields, or a controller reads them.
    "PodSpec: serviceAccount automountServiceAccountToken; Toleration: tolerationSeconds",
    // It ranks pods against each other, which the tests of preemption and eviction check.
    "PodSpec: priority",
    // The API server drops these, because they are alpha.
    "PodSpec: schedulingGroup; Lifecycle: stopSignal",
    // The API server refuses these, and any `apiVersion` but `v1`.
    "EphemeralContainerCommon: ports resources resizePolicy restartPolicy restartPolicyRules lifecycle
     livenessProbe readinessProbe startupProbe; ObjectFieldSelector: apiVersion",
    // The agent's server reads these, because they need other objects or the runtime.
    "PodSpec: imagePullSecrets runtimeClassName hostUsers resourceClaims enableServiceLinks;
     ResourceRequirements: claims; Container: imagePullPolicy; EphemeralContainerCommon: imagePullPolicy",
    // These belong to volumes.
    "PodSpec: volumes; PodSecurityContext: fsGroupChangePolicy; Container: volumeMounts volumeDevices;
     EphemeralContainerCommon: volumeMounts volumeDevices",
    // Volumes are always relabelled recursively, which is the only value that the API server accepts.
    "PodSecurityContext: seLinuxChangePolicy",
    // The kubelet ignores these on Linux too.
    "PodSecurityContext: windowsOptions; SecurityContext: windowsOptions",
];

type Field = (&'static str, &'static str);

/// Returns the fields of a type in `core.v1`, each with its own type.
/// An inlined type stays the owner of its fields.
fn fields(owner: &'static str) -> Vec<(Field, Option<&'static str>)> {
    let header = format!("@core.v1.{owner}");
    let lines = SCHEMA
        .lines()
        .skip_while(|line| line.split(' ').next() != Some(&header));
    let mut all = Vec::new();
    let lines = lines.skip(1).take_while(|line| !line.starts_with('@'));
    // A field's line starts with its number.
    for line in lines.filter(|line| line.starts_with(char::is_numeric)) {
        let words: Vec<&str> = line.split(' ').collect();
        match (words[1], words[2].split_once("core.v1.").map(|(_, inner)| inner)) {
            ("*", Some(inner)) => all.extend(fields(inner)),
            (name, inner) => all.push(((owner, name), inner)),
        }
    }
    assert!(!all.is_empty(), "{owner}");
    all
}

/// Describes everything that the node derives from a spec.
fn effects(spec: &Value) -> String {
    let mut story = Story::new(spec.clone());
    let model = story.model();
    let node = json!({"spec": {"taints": [{"key": "k", "value": "v", "effect": "NoExecute"}]}});
    let state = NodeState {
        node: from_value(node).ok().map(Arc::new),
        ..NodeState::default()
    };
    let dns = DnsSettings {
        cluster_servers: vec!["10.96.0.10".to_owned()],
        ..DnsSettings::default()
    };
    let sources = EnvironmentSources {
        config_maps: from_value(json!({"m": {"data": {"k": "v"}}})).expect("ConfigMaps"),
        secrets: from_value(json!({"s": {"data": {"k": "dw=="}}})).expect("Secrets"),
        files: [(("v".to_owned(), "f".to_owned()), "k='v'\n".to_owned())].into(),
        ..EnvironmentSources::default()
    };
    let info = NodeInfo::default();
    let sandbox = sandbox_config(&model, 0, &resolv_conf(&model, &dns), "", "n", &info);
    let mut all = format!(
        "{:?}",
        (
            verdict(&model.pod, &state),
            sandbox,
            hosts_file(&model, &[], "n", "", "")
        )
    );
    for container in &model.containers {
        let paths = VolumePaths {
            target_id: container.target.clone(),
            ..VolumePaths::default()
        };
        let config = container_config(&model, container, 0, &sources, &paths, &info);
        let restarts = container.restarts_after(1, model.restart_policy);
        all += &format!(
            "{:?}",
            (config, restarts, has_se_linux_options(&model, container))
        );
        let spec = &container.spec;
        for probe in [&spec.liveness_probe, &spec.readiness_probe, &spec.startup_probe]
            .into_iter()
            .flatten()
        {
            all += &format!("{:?}", (probe_settings(probe), handler_target(probe, container)));
        }
        for hook in spec
            .lifecycle
            .iter()
            .flat_map(|hooks| [&hooks.post_start, &hooks.pre_stop])
            .flatten()
        {
            all += &format!("{:?}", handler_target(hook, container));
        }
    }
    // The pod runs, is resized, and fails a probe.
    all += &story.settle().concat();
    if let Some(first) = story.pod.pointer_mut("/spec/containers/0") {
        first["resources"] = json!({"limits": {"cpu": "7"}});
    }
    all += &story.settle().concat();
    story.state.container("c").live = Some(false);
    all + &format!("{:?}", story.step())
}

/// Removes from `idle` each field at or below `pointer` without which the spec has other effects.
fn try_fields(spec: &Value, whole: &str, pointer: &str, owner: &'static str, idle: &mut BTreeSet<Field>) {
    match spec.pointer(pointer) {
        Some(Value::Array(items)) => {
            (0..items.len())
                .for_each(|index| try_fields(spec, whole, &format!("{pointer}/{index}"), owner, idle));
        }
        Some(Value::Object(object)) => {
            for (field, inner) in fields(owner)
                .into_iter()
                .filter(|((_, name), _)| object.contains_key(*name))
            {
                let mut without = spec.clone();
                let pointer = format!("{pointer}/{}", field.1);
                without.pointer_mut(&pointer).map(Value::take);
                if idle.contains(&field) && effects(&without) != whole {
                    idle.remove(&field);
                }
                if let Some(inner) = inner {
                    try_fields(spec, whole, &pointer, inner, idle);
                }
            }
        }
        _ => {}
    }
}

#[test]
fn every_field_of_a_spec_has_an_effect() {
    let mut elsewhere = BTreeSet::new();
    for list in ELSEWHERE.iter().flat_map(|group| group.split(';')) {
        let (owner, names) = list.trim().split_once(':').expect("a type");
        elsewhere.extend(names.split_whitespace().map(|name| (owner, name)));
    }
    let mut all = BTreeSet::new();
    let mut types = vec!["PodSpec"];
    while let Some(owner) = types.pop() {
        for (field, inner) in fields(owner) {
            if all.insert(field) && !elsewhere.contains(&field) {
                types.extend(inner);
            }
        }
    }
    assert_eq!(&elsewhere - &all, BTreeSet::new(), "these aren't in the schema");
    let mut idle = &all - &elsewhere;
    for spec in serde_json::from_str::<Vec<Value>>(SAMPLES).expect("JSON") {
        try_fields(&spec, &effects(&spec), "", "PodSpec", &mut idle);
    }
    assert_eq!(idle, BTreeSet::new(), "these have no effect, or no sample");
}
