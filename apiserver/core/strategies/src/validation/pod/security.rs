//! Validates the security contexts of pods and containers (`validatePodSpecSecurityContext`,
//! `ValidateSecurityContext`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use kubeview::View;
use kubeview::core_v1::{Container, PodSecurityContext, PodSpec, SecurityContext};

use super::super::check;
use super::fields::all_containers;
use super::{platform, profiles};
use crate::validation::check::{items, supported};

pub(super) fn pod(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = pod_context(spec, &path.child("securityContext"));
    if spec.share_process_namespace() == Some(true) && spec.host_pid() {
        let why = "ShareProcessNamespace and HostPID cannot both be enabled";
        let path = path.child("securityContext.shareProcessNamespace");
        errors.push(FieldError::invalid(&path, true, why));
    }
    if spec.host_users() != Some(false) {
        return errors;
    }
    let why = "when `hostUsers` is false";
    for (is_shared, shown) in [
        (spec.host_network(), "hostNetwork"),
        (spec.host_pid(), "HostPID"),
        (spec.host_ipc(), "HostIPC"),
    ] {
        errors.extend(is_shared.then(|| FieldError::forbidden(&path.child(shown), why)));
    }
    for (container, path) in all_containers(spec, path) {
        if !container.volume_devices().is_empty() {
            errors.push(FieldError::forbidden(&path.child("volumeDevices"), why));
        }
    }
    errors
}

fn pod_context(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    use PodSecurityContext as Context;
    let context = spec.security_context();
    let mut errors = ErrorList::new();
    for field in [Context::FS_GROUP, Context::RUN_AS_USER, Context::RUN_AS_GROUP] {
        errors.extend(check::user_id(context, field, path));
    }
    for (group, path) in items(context.supplemental_groups(), &path.child("supplementalGroups")) {
        errors.extend(check::id_in_range(group, &path));
    }
    errors.extend(sysctls(spec, &path.child("sysctls")));
    for (field, supported) in [
        (Context::FS_GROUP_CHANGE_POLICY, ["Always", "OnRootMismatch"]),
        (Context::SUPPLEMENTAL_GROUPS_POLICY, ["Merge", "Strict"]),
    ] {
        errors.extend(check::optional_one_of(context, field, path, &supported));
    }
    // `MountOption` needs the feature `SELinuxMount`, which is off in 1.36.
    errors.extend(check::optional_one_of(
        context,
        Context::SE_LINUX_CHANGE_POLICY,
        path,
        &["Recursive"],
    ));
    errors.extend(profiles::fields(context.cast(), path));
    errors.extend(platform::windows_options(context.windows_options(), path));
    errors
}

/// The sysctls of the IPC namespace, besides `fs.mqueue.*`.
const IPC_SYSCTLS: [&str; 10] = [
    "kernel.sem",
    "kernel.shm",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
    "kernel.msg",
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
];

fn sysctls(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    const MAX: usize = 253;
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (sysctl, path) in items(spec.security_context().sysctls(), path) {
        let path = path.child("name");
        let name = sysctl.name();
        if name.is_empty() {
            errors.push(FieldError::required(&path, ""));
        } else if name.len() > MAX || !name.split(['.', '/']).all(is_word) {
            let why = format!(
                "must have at most {MAX} characters and match regex \
                 ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
            );
            errors.push(FieldError::invalid(&path, name, why));
        } else if !seen.insert(name) {
            errors.push(FieldError::duplicate(&path, name));
        }
        let dotted = name.replace('/', ".");
        let is_ipc = dotted.starts_with("fs.mqueue.") || IPC_SYSCTLS.contains(&dotted.as_str());
        if spec.host_network() && dotted.starts_with("net.") {
            let why = "may not be specified when 'hostNetwork' is true";
            errors.push(FieldError::invalid(&path, name, why));
        } else if spec.host_ipc() && is_ipc {
            let why = "may not be specified when 'hostIPC' is true";
            errors.push(FieldError::invalid(&path, name, why));
        }
    }
    errors
}

/// Whether `segment` has only lowercase letters and digits, with `-` or `_` between them.
pub(super) fn is_word(segment: &str) -> bool {
    let plain = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit();
    let bytes = segment.as_bytes();
    bytes.first().is_some_and(|c| plain(*c))
        && bytes.last().is_some_and(|c| plain(*c))
        && bytes.iter().all(|c| plain(*c) || matches!(c, b'-' | b'_'))
}

pub(super) fn container(container: Container<'_>, spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let context = container.security_context();
    let path = path.child("securityContext");
    let mut errors = ErrorList::new();
    for field in [SecurityContext::RUN_AS_USER, SecurityContext::RUN_AS_GROUP] {
        errors.extend(check::user_id(context, field, &path));
    }
    if let Some(mount) = context.proc_mount() {
        let path = path.child("procMount");
        errors.extend(supported(mount, &path, &["Default", "Unmasked"]));
        if mount == "Unmasked" && spec.host_users() != Some(false) {
            let why = "`hostUsers` must be false to use `Unmasked`";
            errors.push(FieldError::invalid(&path, mount, why));
        }
    }
    if context.allow_privilege_escalation() == Some(false) {
        if context.privileged() == Some(true) {
            let why = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            errors.push(FieldError::invalid(&path, context.raw().cloned(), why));
        }
        if context.capabilities().add().contains("CAP_SYS_ADMIN") {
            let why = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
            errors.push(FieldError::invalid(&path, context.raw().cloned(), why));
        }
    }
    errors.extend(profiles::fields(context, &path));
    errors.extend(platform::windows_options(context.windows_options(), &path));
    errors
}
