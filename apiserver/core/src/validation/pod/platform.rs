//! Validates OS-specific pod settings (`validateWindows`, `validateLinux`, `ValidateAppArmorPodAnnotations`,
//! `ValidateSeccompPodAnnotations`), and runs the other pod rules that stored objects may violate.
//!
//! PodSecurity skips checks of Linux settings in Windows pods. That is safe only because this module forbids them.
//! Stored objects may violate these rules, so an update is rejected only for the errors that it adds.

use std::collections::BTreeSet;

use kubeview::core_v1::{Container, PodSecurityContext, PodSpec, PodTemplateSpec, SecurityContext};
use kubeview::{Field, Read, View};
use serde_json::Value;

use super::super::check;
use super::environment::file_volumes;
use super::fields::all_containers;
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::pod::template_path;
use crate::tree;

/// The prefix of the annotation that sets a container's AppArmor profile.
pub(in super::super) const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
/// The annotation that sets a pod's seccomp profile.
pub(in super::super) const SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// The prefix of the annotation that sets a container's seccomp profile.
pub(in super::super) const CONTAINER_SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// The fields that pods of one operating system may not set.
struct ForbiddenFields {
    /// The boolean fields of the pod spec that may not be true.
    switches: &'static [Field<PodSpec<'static>>],
    spec: &'static [Field<PodSpec<'static>>],
    pod_context: &'static [Field<PodSecurityContext<'static>>],
    container_context: &'static [Field<SecurityContext<'static>>],
    why: &'static str,
}

const ON_LINUX: ForbiddenFields = ForbiddenFields {
    switches: &[],
    spec: &[],
    pod_context: &[PodSecurityContext::WINDOWS_OPTIONS],
    container_context: &[SecurityContext::WINDOWS_OPTIONS],
    why: "windows options cannot be set for a linux pod",
};

const ON_WINDOWS: ForbiddenFields = ForbiddenFields {
    switches: &[PodSpec::HOST_PID, PodSpec::HOST_IPC],
    spec: &[PodSpec::HOST_USERS, PodSpec::SHARE_PROCESS_NAMESPACE],
    pod_context: &[
        PodSecurityContext::APP_ARMOR_PROFILE,
        PodSecurityContext::SE_LINUX_OPTIONS,
        PodSecurityContext::SECCOMP_PROFILE,
        PodSecurityContext::FS_GROUP,
        PodSecurityContext::FS_GROUP_CHANGE_POLICY,
        PodSecurityContext::SYSCTLS,
        PodSecurityContext::RUN_AS_USER,
        PodSecurityContext::RUN_AS_GROUP,
        PodSecurityContext::SUPPLEMENTAL_GROUPS,
        PodSecurityContext::SUPPLEMENTAL_GROUPS_POLICY,
        PodSecurityContext::SE_LINUX_CHANGE_POLICY,
    ],
    container_context: &[
        SecurityContext::APP_ARMOR_PROFILE,
        SecurityContext::SE_LINUX_OPTIONS,
        SecurityContext::SECCOMP_PROFILE,
        SecurityContext::CAPABILITIES,
        SecurityContext::READ_ONLY_ROOT_FILESYSTEM,
        SecurityContext::PRIVILEGED,
        SecurityContext::ALLOW_PRIVILEGE_ESCALATION,
        SecurityContext::PROC_MOUNT,
        SecurityContext::RUN_AS_USER,
        SecurityContext::RUN_AS_GROUP,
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
        let pod = PodTemplateSpec::read(tree::at(object, at));
        let mut errors = seccomp(pod, &annotations);
        errors.extend(app_armor(pod, &annotations));
        if pod.spec().runtime_class_name() == Some("") {
            errors.extend(check::subdomain("", &spec.child("runtimeClassName")));
        }
        errors.extend(forbidden_settings(pod.spec(), &spec));
        errors.extend(file_volumes(pod.spec(), &spec));
        errors
    };
    let mut errors = check(new);
    if let Some(old) = old.filter(|_| !errors.is_empty()) {
        let stored: BTreeSet<String> = check(old).iter().map(ToString::to_string).collect();
        errors.retain(|error| !stored.contains(&error.to_string()));
    }
    errors
}

fn forbidden_settings(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let forbidden = match spec.os().name() {
        "linux" => ON_LINUX,
        "windows" => ON_WINDOWS,
        _ => return ErrorList::new(),
    };
    let switched_on = forbidden.switches.iter().filter(|&&field| spec.get_as(field));
    let mut found: Vec<FieldPath> = switched_on.map(|field| path.child(field)).collect();
    found.extend(set_fields(spec, forbidden.spec, path));
    let (context, at) = (spec.security_context(), path.child("securityContext"));
    found.extend(set_fields(context, forbidden.pod_context, &at));
    for (container, path) in all_containers(spec, path) {
        let (context, at) = (container.security_context(), path.child("securityContext"));
        found.extend(set_fields(context, forbidden.container_context, &at));
    }
    let forbid = |path| FieldError::forbidden(path, forbidden.why);
    found.iter().map(forbid).collect()
}

/// Returns the paths of the `fields` that are set. An empty list counts as unset.
fn set_fields<'a, V: View<'a>>(holder: V, fields: &[Field<V>], path: &FieldPath) -> Vec<FieldPath> {
    let is_set = |value: &Value| !value.as_array().is_some_and(Vec::is_empty);
    let set = fields
        .iter()
        .filter(|&&field| holder.get(field).is_some_and(is_set));
    set.map(|field| path.child(field)).collect()
}

fn seccomp(pod: PodTemplateSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let annotations = pod.metadata().annotations().iter();
    for (key, profile) in annotations.filter(|(key, _)| *key == SECCOMP || key.starts_with(CONTAINER_SECCOMP))
    {
        if let Some(file) = profile.strip_prefix("localhost/") {
            errors.extend(check::descending_path(file, &path.child(key)));
        } else if !matches!(profile, "runtime/default" | "docker/default" | "unconfined") {
            let why = "must be a valid seccomp profile";
            errors.push(FieldError::invalid(&path.child(key), profile, why));
        }
    }
    errors
}

fn app_armor(pod: PodTemplateSpec<'_>, path: &FieldPath) -> ErrorList {
    let names: BTreeSet<&str> = pod.spec().all_containers().map(Container::name).collect();
    let mut errors = ErrorList::new();
    for (key, profile) in pod.metadata().annotations().iter() {
        let Some(container) = key.strip_prefix(APP_ARMOR) else {
            continue;
        };
        if !names.contains(container) {
            let why = "container not found";
            errors.push(FieldError::invalid(&path.key(key), container, why));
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

    #[test]
    fn bad_profiles_and_references_are_rejected_unless_they_are_stored() {
        let from = |volume| json!({"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": volume}}});
        let pod = json!({
            "metadata": {"annotations": {"seccomp.security.alpha.kubernetes.io/pod": "other",
                "container.seccomp.security.alpha.kubernetes.io/c": "localhost/a"}},
            "spec": {"runtimeClassName": "", "containers": [{"env": [from("a"), from("b"), from("c")]}],
                "volumes": [{"name": "a", "emptyDir": {}}, {"name": "b", "hostPath": {}}]},
        });
        let expected = [
            "metadata.annotations.seccomp.security.alpha.kubernetes.io/pod: Invalid value: \"other\": must be a valid \
             seccomp profile",
            "spec.runtimeClassName: Invalid value: \"\": a lowercase RFC 1123 subdomain",
            "spec.containers[0].env[1].valueFrom.fileKeyRef.volumeName: Invalid value: \"b\": referenced volume must \
             be of type emptyDir",
            "spec.containers[0].env[2].valueFrom.fileKeyRef.volumeName: Not found: \"c\"",
        ];
        let errors = platform("", "pods", &pod, None);
        assert_eq!(errors.len(), expected.len(), "{errors:?}");
        for (error, expected) in errors.iter().zip(expected) {
            assert!(error.to_string().starts_with(expected), "{error}");
        }
        assert_eq!(platform("", "pods", &pod, Some(&pod)), []);
    }
}
