//! Warnings about pods and pod templates (`pkg/api/pod/warnings.go`).

use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::field_error::FieldPath;
use apiserver_objects_core::names;
use apiserver_objects_core::pod::app_armor;
use apiserver_objects_core::tree;
use kubeview::core_v1::{
    Affinity, Container, ContainerPort, KeyToPath, PodAffinity, PodSpec, PodTemplateSpec, Volume,
};
use kubeview::{Field, List, View};

use super::super::pod::fields::all_containers;
use super::super::pod::{CONTAINER_SECCOMP, SECCOMP};
use super::{deprecated_label, deprecated_labels_in_term, fractional, fractional_storage};
use crate::validation::check::{ip_warning, items};

/// Volume paths and ports are compared pairwise. To bound the work, each is compared with at most
/// this many others.
const MAX_COMPARED: usize = 100;
/// The most warnings about overlapping paths in one volume, or about overlapping ports in one pod.
const MAX_PAIRS: usize = 16;

const DEPRECATED_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    (
        "security.alpha.kubernetes.io/sysctls",
        "non-functional in v1.11+; use the \"sysctls\" field instead",
    ),
    (
        "security.alpha.kubernetes.io/unsafe-sysctls",
        "non-functional in v1.11+; use the \"sysctls\" field instead",
    ),
];

/// Deprecated in-tree volume plugins, with the versions in which they were deprecated and stopped working.
const DEPRECATED_VOLUMES: [(Field<Volume>, &str, &str); 8] = [
    (Volume::PHOTON_PERSISTENT_DISK, "v1.11", "v1.16"),
    (Volume::SCALE_IO, "v1.16", "v1.22"),
    (Volume::FLOCKER, "v1.22", "v1.25"),
    (Volume::STORAGEOS, "v1.22", "v1.25"),
    (Volume::QUOBYTE, "v1.22", "v1.25"),
    (Volume::GLUSTERFS, "v1.25", "v1.26"),
    (Volume::CEPHFS, "v1.28", "v1.31"),
    (Volume::RBD, "v1.28", "v1.31"),
];

const SELECTOR: &str = "a null labelSelector results in matching no pod";

/// Returns the warnings for a pod, or for the pod template at the path `at`.
pub(super) fn for_pod(pod: PodTemplateSpec<'_>, at: &FieldPath) -> Vec<String> {
    const BYTES: [&str; 2] = ["memory", "ephemeral-storage"];
    let Some(spec) = pod.spec().present() else {
        return Vec::new();
    };
    let path = &at.child("spec");
    let mut warnings = placement(spec, path);
    let is_pod = *at == FieldPath::default();
    warnings.extend(annotations(pod, is_pod, &at.child("metadata.annotations")));
    warnings.extend(volumes(spec, path));
    let mut seen = BTreeSet::new();
    for (alias, path) in items(spec.host_aliases(), &path.child("hostAliases")) {
        if !seen.insert(alias.ip()) {
            warnings.push(format!("{path}.ip: duplicate ip {:?}", alias.ip()));
        }
        warnings.extend(ip_warning(alias.ip(), || path.child("ip")));
    }
    for (server, path) in items(
        spec.dns_config().nameservers(),
        &path.child("dnsConfig.nameservers"),
    ) {
        warnings.extend(ip_warning(server, || path.clone()));
    }
    seen.clear();
    for (secret, path) in items(spec.image_pull_secrets(), &path.child("imagePullSecrets")) {
        if !seen.insert(secret.name()) {
            warnings.push(format!("{path}.name: duplicate name {:?}", secret.name()));
        }
        if secret.name().is_empty() {
            warnings.push(format!("{path}.name: invalid empty name \"\""));
        }
    }
    for name in BYTES {
        warnings.extend(fractional(spec.overhead(), name, &path.child("overhead")));
    }
    if let Some(..0) = spec.termination_grace_period_seconds() {
        let why = "must be >= 0; negative values are invalid and will be treated as 1";
        warnings.push(format!("{path}.terminationGracePeriodSeconds: {why}"));
    }
    let containers = all_containers(spec, path);
    for (container, path) in &containers {
        let resources = container.resources();
        for (side, amounts) in [("limits", resources.limits()), ("requests", resources.requests())] {
            let path = path.child("resources").child(side);
            warnings.extend(BYTES.iter().filter_map(|name| fractional(amounts, name, &path)));
        }
        warnings.extend(hidden_variables(*container, path));
    }
    warnings.extend(ports(containers));
    warnings
}

/// Warns about deprecated labels and null selectors in node selectors, affinities and spread constraints.
fn placement(spec: PodSpec<'_>, path: &FieldPath) -> Vec<String> {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
    let mut warnings = Vec::new();
    for key in spec.node_selector().keys() {
        warnings.extend(deprecated_label(key).map(|why| format!("{path}.nodeSelector[{key}]: {why}")));
    }
    let nodes = spec.affinity().node_affinity();
    let at = path.child("affinity.nodeAffinity");
    let required = nodes.required_during_scheduling_ignored_during_execution();
    let terms_path = at.child(REQUIRED).child("nodeSelectorTerms");
    for (term, path) in items(required.node_selector_terms(), &terms_path) {
        warnings.extend(deprecated_labels_in_term(term, &path));
    }
    let preferred = nodes.preferred_during_scheduling_ignored_during_execution();
    for (term, path) in items(preferred, &at.child(PREFERRED)) {
        let path = path.child("preference");
        warnings.extend(deprecated_labels_in_term(term.preference(), &path));
        for (expression, path) in items(
            term.preference().match_expressions(),
            &path.child("matchExpressions"),
        ) {
            for (value, path) in items(expression.values(), &path.child("values")) {
                let reasons = names::label_value(value).into_iter();
                warnings.extend(reasons.map(|why| format!("{path}: {value} is invalid, {why}")));
            }
        }
    }
    let constraints = spec.topology_spread_constraints();
    for (constraint, path) in items(constraints, &path.child("topologySpreadConstraints")) {
        let key = constraint.topology_key();
        warnings.extend(deprecated_label(key).map(|why| format!("{path}.topologyKey: {key} is {why}")));
        if !constraint.label_selector().is_set() {
            warnings.push(format!("{path}.labelSelector: {SELECTOR}"));
        }
    }
    let kinds = [Affinity::POD_AFFINITY, Affinity::POD_ANTI_AFFINITY];
    for kind in kinds.into_iter().filter(|&kind| spec.affinity().has(kind)) {
        let affinity: PodAffinity = spec.affinity().get_as(kind);
        let path = path.child("affinity").child(kind);
        let required = affinity.required_during_scheduling_ignored_during_execution();
        for (term, path) in items(required, &path.child(REQUIRED)) {
            if !term.label_selector().is_set() {
                warnings.push(format!("{path}.labelSelector: {SELECTOR}"));
            }
        }
        let preferred = affinity.preferred_during_scheduling_ignored_during_execution();
        for (term, path) in items(preferred, &path.child(PREFERRED)) {
            if !term.pod_affinity_term().label_selector().is_set() {
                warnings.push(format!("{path}.podAffinityTerm.labelSelector: {SELECTOR}"));
            }
        }
    }
    warnings
}

fn annotations(pod: PodTemplateSpec<'_>, is_pod: bool, path: &FieldPath) -> Vec<String> {
    let has = |key: &str| pod.metadata().annotations().contains_key(key);
    let mut warnings = Vec::new();
    let mut warn = |key: &str, why: &str| warnings.push(format!("{}: {why}", path.key(key)));
    for (key, why) in DEPRECATED_ANNOTATIONS {
        if has(key) {
            warn(key, why);
        }
    }
    let pod_context = pod.spec().security_context();
    let why = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
    if has(SECCOMP) && !pod_context.seccomp_profile().is_set() {
        warn(SECCOMP, why);
    }
    for container in pod.spec().all_containers() {
        let name = container.name();
        let context = container.security_context();
        let key = [CONTAINER_SECCOMP, name].concat();
        if has(&key) && !context.seccomp_profile().is_set() {
            warn(&key, why);
        }
        let key = [app_armor::ANNOTATION, name].concat();
        // By now, a pod's annotation has been copied to the container's field, unless the pod has
        // the same profile.
        let profile = pod
            .metadata()
            .annotations()
            .get(&key)
            .and_then(app_armor::profile);
        let was_copied = is_pod && profile.is_some() && profile.as_ref() == context.app_armor_profile().raw();
        let is_ignored = is_pod && pod.spec().os().name() == "windows";
        if !is_ignored && (was_copied || app_armor::deciding_annotation(pod, container).is_some()) {
            let why = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
            warn(&key, why);
        }
    }
    warnings
}

fn volumes(spec: PodSpec<'_>, path: &FieldPath) -> Vec<String> {
    let mut warnings = Vec::new();
    for (volume, path) in items(spec.volumes(), &path.child("volumes")) {
        warnings.extend(deprecated_sources(volume, &path));
        if volume.git_repo().is_set() {
            let why = "deprecated in v1.11, and disabled by default in v1.33+";
            warnings.push(format!("{path}.gitRepo: {why}"));
        }
        if let Some(claim) = volume.ephemeral().volume_claim_template().spec().present() {
            let path = path.child("ephemeral.volumeClaimTemplate.spec");
            warnings.extend(fractional_storage(claim, &path));
        }
        if volume.projected().sources().as_slice().iter().any(tree::is_empty) {
            warnings.push(format!(
                "volume {:?} (Projected) has no sources provided",
                volume.name()
            ));
        }
        warnings.extend(overlapping_paths(volume));
    }
    warnings
}

/// Warns about deprecated plugins in a pod's volume, or in the spec of a PersistentVolume.
pub(super) fn deprecated_sources(volume: Volume<'_>, path: &FieldPath) -> Vec<String> {
    let warn = |(kind, since, until): (Field<Volume>, &str, &str)| {
        let kind = if kind == Volume::STORAGEOS {
            "storageOS"
        } else {
            kind.name()
        };
        format!("{path}.{kind}: deprecated in {since}, non-functional in {until}+")
    };
    let used = DEPRECATED_VOLUMES
        .into_iter()
        .filter(|&(kind, ..)| volume.has(kind));
    used.map(warn).collect()
}

/// Warns about files of a volume with equal or nested paths, which hide each other or make the mount fail.
fn overlapping_paths(volume: Volume<'_>) -> Vec<String> {
    let name = volume.name();
    let mut warnings = Vec::new();
    let mut check_overlaps = |shown: std::fmt::Arguments<'_>, files: Vec<(&str, String)>| {
        for (i, (path, source)) in files.iter().enumerate() {
            for (other, other_source) in &files[..i.min(MAX_COMPARED)] {
                if warnings.len() >= MAX_PAIRS {
                    return;
                }
                let below = |a: &str, b: &str| {
                    a.strip_prefix(b)
                        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
                };
                if !path.is_empty() && !other.is_empty() && (below(path, other) || below(other, path)) {
                    warnings.push(format!(
                        "volume {name:?} ({shown}): overlapping paths: {path:?}{source} with {other:?}{other_source}"
                    ));
                }
            }
        }
    };
    let config_map = volume.config_map();
    let secret = volume.secret();
    let shown = format_args!("ConfigMap {:?}", config_map.name());
    check_overlaps(shown, files(config_map.items(), ""));
    let shown = format_args!("Secret {:?}", secret.secret_name());
    check_overlaps(shown, files(secret.items(), ""));
    check_overlaps(
        format_args!("DownwardAPI"),
        files(volume.downward_api().items(), ""),
    );
    let mut projected = Vec::new();
    for source in volume.projected().sources() {
        let named = [
            ("ConfigMap", source.config_map()),
            ("Secret", source.secret().cast()),
        ];
        for (kind, source) in named.into_iter().filter(|(_, source)| source.is_set()) {
            // Truncate the name: it is copied for each file, and validation doesn't limit its length.
            let from = format!(" ({kind} \"{:.253}\")", source.name());
            projected.extend(files(source.items(), &from));
        }
        projected.extend(files(source.downward_api().items(), " (DownwardAPI)"));
        if let Some(token) = source.service_account_token().present() {
            projected.push((token.path(), " (ServiceAccountToken)".to_owned()));
        }
    }
    check_overlaps(format_args!("Projected"), projected);
    warnings
}

/// Returns the path of each of a volume's `items`, with the description of its source.
fn files<'a>(items: List<'a, impl View<'a>>, source: &str) -> Vec<(&'a str, String)> {
    let paths = items.iter().map(|item| item.cast::<KeyToPath>().path());
    paths
        .map(|path| (path.trim_end_matches('/'), source.to_owned()))
        .collect()
}

/// Warns about duplicate environment variables, unless the later value references the earlier one.
fn hidden_variables(container: Container<'_>, path: &FieldPath) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut seen = BTreeSet::new();
    for (index, variable) in container.env().iter().enumerate() {
        let name = variable.name();
        let value = variable.value();
        let builds_on = |reference: &str| value != reference && value.contains(reference);
        if !seen.insert(name) && (variable.value_from().is_set() || !builds_on(&format!("$({name})"))) {
            warnings.push(format!(
                "{path}.env[{index}]: hides previous definition of \"{name}\", which may be dropped when using apply"
            ));
        }
    }
    warnings
}

/// Warns about conflicting ports across all containers, which share the pod's IP address.
fn ports(containers: Vec<(Container<'_>, FieldPath)>) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut seen: Vec<(ContainerPort, FieldPath)> = Vec::new();
    let mut names: BTreeMap<&str, FieldPath> = BTreeMap::new();
    for (container, path) in containers {
        for (port, path) in items(container.ports(), &path.child("ports")) {
            if !port.host_ip().is_empty() && port.host_port() == 0 {
                warnings.push(format!(
                    "{path}: hostIP set without hostPort: {{Name:{} HostPort:0 ContainerPort:{} Protocol:{} HostIP:{}}}",
                    port.name(), port.container_port(), port.protocol(), port.host_ip()
                ));
            }
            for (other, other_path) in seen.iter().take(MAX_COMPARED) {
                if warnings.len() >= MAX_PAIRS {
                    break;
                }
                if other.container_port() != port.container_port() || other.protocol() != port.protocol() {
                    continue;
                }
                let same_host_port = port.host_port() == other.host_port();
                let one_is_any = port.host_ip().is_empty() != other.host_ip().is_empty();
                let why = if same_host_port && port.host_ip() == other.host_ip() {
                    "duplicate"
                } else if port.host_port() == 0 || other.host_port() == 0 {
                    "overlapping"
                } else if same_host_port && one_is_any {
                    "dangerously ambiguous"
                } else {
                    continue;
                };
                warnings.push(format!("{path}: {why} port definition with {other_path}"));
            }
            let name = port.name();
            match names.get(name) {
                _ if name.is_empty() => {}
                Some(first) => warnings.push(format!(
                    "{path}: duplicate port name {name:?} with {first}, services and probes that select ports by name will \
                     use {first}"
                )),
                None => drop(names.insert(name, path.clone())),
            }
            seen.push((port, path));
        }
    }
    warnings
}
