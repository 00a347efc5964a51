//! Warnings about pods and pod templates (`pkg/api/pod/warnings.go`).

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{deprecated_label, deprecated_labels_in_term, fractional};
use crate::field_error::FieldPath;
use crate::tree;

/// Volume paths and ports are compared pairwise. To bound the work, each is compared with at most this many others.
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
const SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
const CONTAINER_SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Deprecated in-tree volume plugins, with the versions in which they were deprecated and stopped working.
pub(super) const DEPRECATED_VOLUMES: [(&str, &str, &str); 8] = [
    ("photonPersistentDisk", "v1.11", "v1.16"),
    ("scaleIO", "v1.16", "v1.22"),
    ("flocker", "v1.22", "v1.25"),
    ("storageos", "v1.22", "v1.25"),
    ("quobyte", "v1.22", "v1.25"),
    ("glusterfs", "v1.25", "v1.26"),
    ("cephfs", "v1.28", "v1.31"),
    ("rbd", "v1.28", "v1.31"),
];

const SELECTOR: &str = "a null labelSelector results in matching no pod";

/// Returns the warnings for a pod, or for the pod template at the path `at`.
pub(super) fn for_pod(pod: &Value, at: &FieldPath) -> Vec<String> {
    let Some(spec) = pod.get("spec") else {
        return Vec::new();
    };
    let path = &at.child("spec");
    let mut warnings = placement(spec, path);
    warnings.extend(annotations(pod, spec, &at.child("metadata").child("annotations")));
    warnings.extend(volumes(spec, path));
    for (list, field, what) in [("hostAliases", "ip", "ip"), ("imagePullSecrets", "name", "name")] {
        let mut seen = Vec::new();
        for (i, item) in tree::list(spec, &[list]).iter().enumerate() {
            let (value, path) = (tree::text(item, &[field]), path.child(list).index(i).child(field));
            if seen.contains(&value) {
                warnings.push(format!("{path}: duplicate {what} {value:?}"));
            }
            if value.is_empty() && list == "imagePullSecrets" {
                warnings.push(format!("{path}: invalid empty name \"\""));
            }
            seen.push(value);
        }
    }
    for name in ["memory", "ephemeral-storage"] {
        warnings.extend(fractional(spec, &["overhead"], name, path));
    }
    if tree::int(spec, &["terminationGracePeriodSeconds"]).is_some_and(|seconds| seconds < 0) {
        let path = path.child("terminationGracePeriodSeconds");
        warnings.push(format!(
            "{path}: must be >= 0; negative values are invalid and will be treated as 1"
        ));
    }
    for (container, path) in containers(spec, path) {
        for side in ["limits", "requests"] {
            for name in ["memory", "ephemeral-storage"] {
                warnings.extend(fractional(container, &["resources", side], name, &path));
            }
        }
        warnings.extend(hidden_variables(container, &path));
    }
    warnings.extend(ports(spec, path));
    warnings
}

fn containers<'a>(spec: &'a Value, path: &FieldPath) -> Vec<(&'a Value, FieldPath)> {
    let lists = ["initContainers", "containers", "ephemeralContainers"].into_iter();
    lists
        .flat_map(|list| {
            let items = tree::list(spec, &[list]).iter().enumerate();
            items.map(move |(i, container)| (container, path.child(list).index(i)))
        })
        .collect()
}

/// Warns about deprecated labels and null selectors in node selectors, affinities and spread constraints.
fn placement(spec: &Value, path: &FieldPath) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, _) in tree::map(spec, &["nodeSelector"]).into_iter().flatten() {
        if let Some(why) = deprecated_label(key) {
            warnings.push(format!("{}: {why}", path.child("nodeSelector").key(key)));
        }
    }
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
    let path_of = |kind: &str, list: &str| path.child("affinity").child(kind).child(list);
    let nodes = tree::at(spec, &["affinity", "nodeAffinity"]).unwrap_or(&Value::Null);
    let at = path_of("nodeAffinity", REQUIRED).child("nodeSelectorTerms");
    for (i, term) in tree::list(nodes, &[REQUIRED, "nodeSelectorTerms"])
        .iter()
        .enumerate()
    {
        warnings.extend(deprecated_labels_in_term(term, &at.index(i)));
    }
    let at = path_of("nodeAffinity", PREFERRED);
    for (i, term) in tree::list(nodes, &[PREFERRED]).iter().enumerate() {
        let preference = term.get("preference").unwrap_or(&Value::Null);
        warnings.extend(deprecated_labels_in_term(
            preference,
            &at.index(i).child("preference"),
        ));
    }
    for (i, constraint) in tree::list(spec, &["topologySpreadConstraints"])
        .iter()
        .enumerate()
    {
        let path = path.child("topologySpreadConstraints").index(i);
        let key = tree::text(constraint, &["topologyKey"]);
        if let Some(why) = deprecated_label(key) {
            warnings.push(format!("{}: {key} is {why}", path.child("topologyKey")));
        }
        if tree::at(constraint, &["labelSelector"]).is_none() {
            warnings.push(format!("{}: {SELECTOR}", path.child("labelSelector")));
        }
    }
    for kind in ["podAffinity", "podAntiAffinity"] {
        let affinity = tree::at(spec, &["affinity", kind]).unwrap_or(&Value::Null);
        for (i, term) in tree::list(affinity, &[REQUIRED]).iter().enumerate() {
            if tree::at(term, &["labelSelector"]).is_none() {
                let path = path_of(kind, REQUIRED).index(i).child("labelSelector");
                warnings.push(format!("{path}: {SELECTOR}"));
            }
        }
        for (i, term) in tree::list(affinity, &[PREFERRED]).iter().enumerate() {
            if tree::at(term, &["podAffinityTerm", "labelSelector"]).is_none() {
                let path = path_of(kind, PREFERRED).index(i).child("podAffinityTerm");
                warnings.push(format!("{}: {SELECTOR}", path.child("labelSelector")));
            }
        }
    }
    warnings
}

fn annotations(pod: &Value, spec: &Value, path: &FieldPath) -> Vec<String> {
    let has = |key: &str| tree::annotation(pod, key).is_some();
    let mut warnings = Vec::new();
    let mut warn = |key: &str, why: &str| warnings.push(format!("{}: {why}", path.key(key)));
    for (key, why) in DEPRECATED_ANNOTATIONS {
        if has(key) {
            warn(key, why);
        }
    }
    let field = |at: &Value, field: &str| tree::at(at, &["securityContext", field]).is_some();
    let why = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
    if has(SECCOMP) && !field(spec, "seccompProfile") {
        warn(SECCOMP, why);
    }
    for (container, _) in containers(spec, &FieldPath::new("spec")) {
        let name = tree::text(container, &["name"]);
        let key = format!("{CONTAINER_SECCOMP}{name}");
        if has(&key) && !field(container, "seccompProfile") {
            warn(&key, why);
        }
        let key = format!("{APP_ARMOR}{name}");
        if has(&key) && !field(container, "appArmorProfile") && !field(spec, "appArmorProfile") {
            warn(
                &key,
                "deprecated since v1.30; use the \"appArmorProfile\" field instead",
            );
        }
    }
    warnings
}

fn volumes(spec: &Value, path: &FieldPath) -> Vec<String> {
    let mut warnings = Vec::new();
    for (i, volume) in tree::list(spec, &["volumes"]).iter().enumerate() {
        let path = path.child("volumes").index(i);
        for (kind, since, until) in DEPRECATED_VOLUMES {
            if tree::at(volume, &[kind]).is_some() {
                let path = path.child(kind);
                warnings.push(format!(
                    "{path}: deprecated in {since}, non-functional in {until}+"
                ));
            }
        }
        if tree::at(volume, &["gitRepo"]).is_some() {
            let path = path.child("gitRepo");
            warnings.push(format!(
                "{path}: deprecated in v1.11, and disabled by default in v1.33+"
            ));
        }
        if let Some(claim) = tree::at(volume, &["ephemeral", "volumeClaimTemplate", "spec"]) {
            let path = path.child("ephemeral").child("volumeClaimTemplate").child("spec");
            for side in ["requests", "limits"] {
                warnings.extend(fractional(claim, &["resources", side], "storage", &path));
            }
        }
        warnings.extend(overlapping_paths(volume));
    }
    warnings
}

/// Warns about files of a volume with equal or nested paths, which hide each other or make the mount fail.
fn overlapping_paths(volume: &Value) -> Vec<String> {
    let name = tree::text(volume, &["name"]);
    let mut warnings = Vec::new();
    let mut check_overlaps = |shown: &str, files: Vec<(String, String)>| {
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
    let files = |source: &Value, from: &str| -> Vec<(String, String)> {
        let items = tree::list(source, &["items"]).iter();
        items
            .map(|item| {
                let path = tree::text(item, &["path"]).trim_end_matches('/');
                (path.to_owned(), from.to_owned())
            })
            .collect()
    };
    for (kind, word, field) in [
        ("configMap", "ConfigMap", "name"),
        ("secret", "Secret", "secretName"),
    ] {
        if let Some(source) = tree::at(volume, &[kind]) {
            let shown = format!("{word} {:?}", tree::text(source, &[field]));
            check_overlaps(&shown, files(source, ""));
        }
    }
    if let Some(source) = tree::at(volume, &["downwardAPI"]) {
        check_overlaps("DownwardAPI", files(source, ""));
    }
    let mut projected = Vec::new();
    for source in tree::list(volume, &["projected", "sources"]) {
        for (kind, word) in [("configMap", "ConfigMap"), ("secret", "Secret")] {
            if let Some(source) = tree::at(source, &[kind]) {
                // Truncate the name: it is copied for each file, and validation doesn't limit its length.
                let from = format!(" ({word} \"{:.253}\")", tree::text(source, &["name"]));
                projected.extend(files(source, &from));
            }
        }
        if let Some(source) = tree::at(source, &["downwardAPI"]) {
            projected.extend(files(source, " (DownwardAPI)"));
        }
        if let Some(token) = tree::at(source, &["serviceAccountToken"]) {
            let path = tree::text(token, &["path"]).to_owned();
            projected.push((path, " (ServiceAccountToken)".to_owned()));
        }
    }
    check_overlaps("Projected", projected);
    warnings
}

/// Warns about duplicate environment variables, unless the later value references the earlier one.
fn hidden_variables(container: &Value, path: &FieldPath) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut seen = BTreeSet::new();
    for (i, variable) in tree::list(container, &["env"]).iter().enumerate() {
        let (name, value) = (tree::text(variable, &["name"]), tree::text(variable, &["value"]));
        let reference = format!("$({name})");
        let builds_on_it =
            tree::at(variable, &["valueFrom"]).is_none() && value != reference && value.contains(&reference);
        if !seen.insert(name) && !builds_on_it {
            let path = path.child("env").index(i);
            warnings.push(format!(
                "{path}: hides previous definition of \"{name}\", which may be dropped when using apply"
            ));
        }
    }
    warnings
}

/// Warns about conflicting ports across all containers, which share the pod's IP address.
fn ports(spec: &Value, path: &FieldPath) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut seen: Vec<(&Value, FieldPath)> = Vec::new();
    let mut names: BTreeMap<&str, FieldPath> = BTreeMap::new();
    for (container, path) in containers(spec, path) {
        for (i, port) in tree::list(container, &["ports"]).iter().enumerate() {
            let path = path.child("ports").index(i);
            let host = |port: &Value| tree::int(port, &["hostPort"]).unwrap_or(0);
            let address = |port: &Value| tree::text(port, &["hostIP"]).to_owned();
            let number = tree::int(port, &["containerPort"]).unwrap_or(0);
            if !address(port).is_empty() && host(port) == 0 {
                warnings.push(format!("{path}: hostIP set without hostPort: {port}"));
            }
            let protocol = tree::text(port, &["protocol"]);
            for (other, other_path) in seen.iter().take(MAX_COMPARED) {
                if warnings.len() >= MAX_PAIRS {
                    break;
                }
                let same = tree::int(other, &["containerPort"]).unwrap_or(0) == number
                    && tree::text(other, &["protocol"]) == protocol;
                if !same {
                    continue;
                }
                let (one_address, one_host) = (address(port) == address(other), host(port) == host(other));
                let one_is_any = address(port).is_empty() != address(other).is_empty();
                let why = if one_address && one_host {
                    "duplicate"
                } else if host(port) == 0 || host(other) == 0 {
                    "overlapping"
                } else if one_host && one_is_any {
                    "dangerously ambiguous"
                } else {
                    continue;
                };
                warnings.push(format!("{path}: {why} port definition with {other_path}"));
            }
            let name = tree::text(port, &["name"]);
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
