//! Validates OS-specific pod settings (`validateWindows`, `validateLinux`, `ValidateAppArmorPodAnnotations`).
//!
//! PodSecurity skips checks of Linux settings in Windows pods. That is safe only because they can't have any.
//! Stored objects may violate these rules, so an update is rejected only for the errors that it adds.

use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::pod::{CONTAINER_LISTS, template_path};
use crate::tree;
use serde_json::Value;
use std::collections::BTreeSet;

/// The prefix of the annotation that sets a container's AppArmor profile.
pub(super) const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// The fields that pods of one operating system may not set.
struct ForbiddenFields {
    /// The boolean fields of the pod spec that may not be true.
    switches: &'static [&'static str],
    spec: &'static [&'static str],
    pod_context: &'static [&'static str],
    container_context: &'static [&'static str],
    why: &'static str,
}

const ON_LINUX: ForbiddenFields = ForbiddenFields {
    switches: &[],
    spec: &[],
    pod_context: &["windowsOptions"],
    container_context: &["windowsOptions"],
    why: "windows options cannot be set for a linux pod",
};

const ON_WINDOWS: ForbiddenFields = ForbiddenFields {
    switches: &["hostPID", "hostIPC"],
    spec: &["hostUsers", "shareProcessNamespace"],
    pod_context: &[
        "appArmorProfile",
        "seLinuxOptions",
        "seccompProfile",
        "fsGroup",
        "fsGroupChangePolicy",
        "sysctls",
        "runAsUser",
        "runAsGroup",
        "supplementalGroups",
        "supplementalGroupsPolicy",
        "seLinuxChangePolicy",
    ],
    container_context: &[
        "appArmorProfile",
        "seLinuxOptions",
        "seccompProfile",
        "capabilities",
        "readOnlyRootFilesystem",
        "privileged",
        "allowPrivilegeEscalation",
        "procMount",
        "runAsUser",
        "runAsGroup",
    ],
    why: "cannot be set for a windows pod",
};

/// Checks a pod or the pod template of a workload. Other objects pass.
pub(in super::super) fn platform(group: &str, plural: &str, new: &Value, old: Option<&Value>) -> ErrorList {
    let (at, spec, annotations) = match template_path(group, plural) {
        Some(at) => {
            let path = FieldPath::new(&at.join("."));
            (at, path.child("spec"), path.child("annotations"))
        }
        None if (group, plural) == ("", "pods") => (
            &[][..],
            FieldPath::new("spec"),
            FieldPath::new("metadata.annotations"),
        ),
        None => return ErrorList::new(),
    };
    let check = |object: &Value| {
        let pod = tree::at(object, at).unwrap_or(&Value::Null);
        let mut errors = app_armor(pod, &annotations);
        errors.extend(forbidden_settings(&pod["spec"], &spec));
        errors
    };
    let mut errors = check(new);
    if let Some(old) = old.filter(|_| !errors.is_empty()) {
        let stored: BTreeSet<String> = check(old).iter().map(ToString::to_string).collect();
        errors.retain(|error| !stored.contains(&error.to_string()));
    }
    errors
}

fn forbidden_settings(spec: &Value, path: &FieldPath) -> ErrorList {
    const CONTEXT: &str = "securityContext";
    let forbidden = match tree::text(spec, &["os", "name"]) {
        "linux" => ON_LINUX,
        "windows" => ON_WINDOWS,
        _ => return ErrorList::new(),
    };
    let switched_on = forbidden
        .switches
        .iter()
        .filter(|field| tree::flag(spec, &[field]));
    let mut found: Vec<FieldPath> = switched_on.map(|field| path.child(field)).collect();
    let mut look = |holder: &Value, fields: &[&str], path: &FieldPath| {
        let is_set = |value: &Value| !value.is_null() && !value.as_array().is_some_and(Vec::is_empty);
        let set = fields.iter().filter(|field| is_set(&holder[**field]));
        found.extend(set.map(|field| path.child(field)));
    };
    look(spec, forbidden.spec, path);
    look(&spec[CONTEXT], forbidden.pod_context, &path.child(CONTEXT));
    for list in CONTAINER_LISTS {
        for (i, container) in tree::list(spec, &[list]).iter().enumerate() {
            let path = path.child(list).index(i).child(CONTEXT);
            look(&container[CONTEXT], forbidden.container_context, &path);
        }
    }
    found
        .iter()
        .map(|path| FieldError::forbidden(path, forbidden.why))
        .collect()
}

fn app_armor(pod: &Value, path: &FieldPath) -> ErrorList {
    let containers = CONTAINER_LISTS
        .into_iter()
        .flat_map(|list| tree::list(pod, &["spec", list]));
    let names: BTreeSet<&str> = containers
        .map(|container| tree::text(container, &["name"]))
        .collect();
    let mut errors = ErrorList::new();
    for (key, profile) in tree::strings(pod, &["metadata", "annotations"]) {
        let Some(container) = key.strip_prefix(APP_ARMOR) else {
            continue;
        };
        if !names.contains(container) {
            errors.push(FieldError::invalid(
                &path.key(key),
                container,
                "container not found",
            ));
        }
        if !matches!(profile, "" | "runtime/default" | "unconfined") && !profile.starts_with("localhost/") {
            let why = format!("invalid AppArmor profile name: {profile:?}");
            errors.push(FieldError::invalid(&path.key(key), profile, why));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::platform;
    use serde_json::json;

    #[test]
    fn a_stored_pod_keeps_its_foreign_settings_but_gets_no_more() {
        let containers = json!([{"name": "c", "securityContext": {"runAsUser": 1}}]);
        let old = json!({"spec": {"os": {"name": "windows"}, "containers": containers}});
        assert_eq!(platform("", "pods", &old, None).len(), 1);
        assert_eq!(platform("", "pods", &old, Some(&old)), []);
        let mut new = old.clone();
        new["spec"]["ephemeralContainers"] = containers;
        assert_eq!(platform("", "pods", &new, Some(&old)).len(), 1);
    }
}
