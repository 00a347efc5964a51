//! Validates the settings that depend on a pod's operating system (`validateWindows`, `validateLinux`,
//! `validateWindowsHostProcessPod`, `validateWindowsSecurityContextOptions`).
//!
//! PodSecurity skips checks of Linux settings in Windows pods.
//! That is safe only because this module forbids them.

use std::sync::LazyLock;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::core_v1::{
    Container, PodSecurityContext, PodSpec, SecurityContext, WindowsSecurityContextOptions,
};
use kubeview::{Field, View};
use regex::Regex;

use super::super::check;
use super::fields::all_containers;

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

pub(super) fn settings(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = host_processes(spec, path);
    errors.extend(forbidden_settings(spec, path));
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
    let context = spec.security_context();
    let at = path.child("securityContext");
    found.extend(set_fields(context, forbidden.pod_context, &at));
    for (container, path) in all_containers(spec, path) {
        let context = container.security_context();
        let at = path.child("securityContext");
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

/// Checks that either no container of a pod is a host process, or all are and use the host's network.
fn host_processes(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let own = |container: Container<'_>| container.security_context().windows_options().host_process();
    let pod_setting = spec.security_context().windows_options().host_process();
    if let Some(pod_setting) = pod_setting {
        for (container, path) in all_containers(spec, path) {
            if own(container) == Some(!pod_setting) {
                let why = format!(
                    "pod hostProcess value must be identical if both are specified, was {pod_setting}"
                );
                let path = path.child("securityContext.windowsOptions.hostProcess");
                errors.push(FieldError::invalid(&path, !pod_setting, why));
            }
        }
    }
    let is_host_process = |container: Container<'_>| own(container).or(pod_setting) == Some(true);
    if !spec.all_containers().any(is_host_process) {
        return errors;
    }
    if !spec.all_containers().all(is_host_process) {
        let why =
            "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.push(FieldError::invalid(path, "", why));
    }
    if !spec.host_network() {
        let why = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.push(FieldError::invalid(&path.child("hostNetwork"), false, why));
    }
    errors
}

/// Validates the `windowsOptions` of the security context at `path`.
pub(super) fn windows_options(options: WindowsSecurityContextOptions<'_>, path: &FieldPath) -> ErrorList {
    const MAX_SPEC_BYTES: usize = 64 * 1024;
    let mut errors = ErrorList::new();
    if let Some(name) = options.gmsa_credential_spec_name() {
        errors.extend(check::subdomain(
            name,
            &path.child("windowsOptions.gmsaCredentialSpecName"),
        ));
    }
    if let Some(text) = options.gmsa_credential_spec() {
        let why = match text.len() {
            0 => Some("gmsaCredentialSpec cannot be an empty string"),
            1..=MAX_SPEC_BYTES => None,
            _ => Some("gmsaCredentialSpec size must be under 64 KiB"),
        };
        let path = path.child("windowsOptions.gmsaCredentialSpec");
        errors.extend(why.map(|why| FieldError::invalid(&path, text, why)));
    }
    if let Some(name) = options.run_as_user_name() {
        let path = path.child("windowsOptions.runAsUserName");
        let error = |why| FieldError::invalid(&path, name, format!("runAsUserName{why}"));
        errors.extend(user_name_problems(name).into_iter().map(error));
    }
    errors
}

/// A NetBIOS name or a DNS name.
static DOMAIN: LazyLock<Regex> = LazyLock::new(|| {
    let netbios = r#"[^\\/:*?"<>|.][^\\/:*?"<>|]{0,14}"#;
    let label = "[a-zA-Z0-9]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?";
    Regex::new(&format!(r"^({netbios}|{label}(\.{label})*)$")).expect("the pattern is valid")
});

/// Checks a name of the form `USER` or `DOMAIN\USER`. Returns the messages without their subject.
fn user_name_problems(name: &str) -> Vec<&'static str> {
    if name.is_empty() {
        return vec![" cannot be an empty string"];
    } else if name.contains(|c: char| c.is_ascii_control()) {
        return vec![" cannot contain control characters"];
    } else if name.matches('\\').count() > 1 {
        return vec![" cannot contain more than one backslash"];
    }
    let parts = name.split_once('\\');
    let (domain, user) = parts.unwrap_or(("", name));
    let problems = [
        (
            domain.len() >= 256,
            "'s Domain length must be under 256 characters",
        ),
        (
            parts.is_some() && !DOMAIN.is_match(domain),
            "'s Domain doesn't match the NetBios nor the DNS format",
        ),
        (user.is_empty(), "'s User cannot be empty"),
        (
            user.len() > 104,
            "'s User length must not be longer than 104 characters",
        ),
        (
            !user.is_empty() && user.trim_matches(['.', ' ']).is_empty(),
            "'s User cannot contain only periods or spaces",
        ),
        (
            user.contains(|c: char| r#""/\:;|=,+*?<>@[]"#.contains(c)),
            r#"'s User cannot contain the following characters: "/\:;|=,+*?<>@[]"#,
        ),
    ];
    problems
        .into_iter()
        .filter_map(|(holds, why)| holds.then_some(why))
        .collect()
}
