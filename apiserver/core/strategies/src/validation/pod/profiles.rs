//! Validates seccomp and AppArmor profiles, both in security contexts and in their deprecated annotations
//! (`validateSeccompProfileField`, `ValidateAppArmorProfileField`, `ValidateSeccompPodAnnotations`,
//! `ValidateAppArmorPodAnnotations`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::pod::app_armor::{ANNOTATION as APP_ARMOR, MAX_NAME};
use kubeview::View;
use kubeview::core_v1::{AppArmorProfile, Container, PodTemplateSpec, SeccompProfile, SecurityContext};

use super::super::check;
use super::fields::all_containers;

/// The annotation that sets a pod's seccomp profile.
pub(in super::super) const SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// The prefix of the annotation that sets a container's seccomp profile.
pub(in super::super) const CONTAINER_SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";

const TYPES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];

/// Validates the profiles of a security context.
pub(super) fn fields(context: SecurityContext<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if let Some(profile) = context.seccomp_profile().present() {
        errors.extend(seccomp(profile, &path.child("seccompProfile")));
    }
    if let Some(profile) = context.app_armor_profile().present() {
        errors.extend(app_armor(profile, &path.child("appArmorProfile")));
    }
    errors
}

fn profile_type(kind: &str, field: &str, path: &FieldPath) -> Option<FieldError> {
    let path = path.child("type");
    match kind {
        "" => Some(FieldError::required(
            &path,
            format!("type is required when {field} is set"),
        )),
        _ => check::supported(kind, &path, &TYPES),
    }
}

fn seccomp(profile: SeccompProfile<'_>, path: &FieldPath) -> ErrorList {
    let mut errors: Vec<_> = profile_type(profile.type_(), "seccompProfile", path)
        .into_iter()
        .collect();
    let path = path.child("localhostProfile");
    match (profile.type_(), profile.localhost_profile()) {
        ("Localhost", None) => {
            errors.push(FieldError::required(
                &path,
                "must be set when seccomp type is Localhost",
            ));
        }
        ("Localhost", Some(file)) => errors.extend(check::descending_path(file, &path)),
        (_, Some(file)) => {
            let why = "can only be set when seccomp type is Localhost";
            errors.push(FieldError::invalid(&path, file, why));
        }
        (_, None) => {}
    }
    errors
}

fn app_armor(profile: AppArmorProfile<'_>, path: &FieldPath) -> Option<FieldError> {
    let at = path.child("localhostProfile");
    match (profile.type_(), profile.localhost_profile()) {
        ("Localhost", None | Some("")) => Some(FieldError::required(
            &at,
            "must be set when AppArmor type is Localhost",
        )),
        ("Localhost", Some(name)) if name.trim() != name => Some(FieldError::invalid(
            &at,
            name,
            "must not be padded with whitespace",
        )),
        ("Localhost", Some(name)) => (name.len() > MAX_NAME).then(|| FieldError::too_long(&at, MAX_NAME)),
        ("RuntimeDefault" | "Unconfined", Some(name)) => Some(FieldError::invalid(
            &at,
            name,
            "can only be set when AppArmor type is Localhost",
        )),
        (kind, _) => profile_type(kind, "appArmorProfile", path),
    }
}

/// Validates the profiles in the annotations at `path`.
pub(super) fn annotations(pod: PodTemplateSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut names: Option<BTreeSet<&str>> = None;
    for (key, profile) in pod.metadata().annotations().iter() {
        let file = profile.strip_prefix("localhost/");
        if key == SECCOMP || key.starts_with(CONTAINER_SECCOMP) {
            if let Some(file) = file {
                errors.extend(check::descending_path(file, &path.child(key)));
            } else if !matches!(profile, "runtime/default" | "docker/default" | "unconfined") {
                let why = "must be a valid seccomp profile";
                errors.push(FieldError::invalid(&path.child(key), profile, why));
            }
        } else if let Some(container) = key.strip_prefix(APP_ARMOR) {
            let names =
                names.get_or_insert_with(|| pod.spec().all_containers().map(Container::name).collect());
            if !names.contains(container) {
                errors.push(FieldError::invalid(
                    &path.key(key),
                    container,
                    "container not found",
                ));
            }
            if file.is_none() && !matches!(profile, "" | "runtime/default" | "unconfined") {
                let why = format!("invalid AppArmor profile name: {profile:?}");
                errors.push(FieldError::invalid(&path.key(key), profile, why));
            }
        }
    }
    errors
}

/// Checks that an annotation and a field of the spec at `path` don't name different profiles.
pub(super) fn match_annotations(pod: PodTemplateSpec<'_>, path: &FieldPath) -> ErrorList {
    let spec = pod.spec();
    let annotations = pod.metadata().annotations();
    let mut errors = ErrorList::new();
    if annotations.is_empty() {
        return errors;
    }
    let mut compare = |kind: &str, key: &str, profile: SeccompProfile<'_>, path: FieldPath| {
        let Some(annotated) = annotations.get(key) else {
            return;
        };
        let (field, what) = match (profile.type_(), annotated, annotated.strip_prefix("localhost/")) {
            ("Unconfined", "unconfined", _) | ("RuntimeDefault", "runtime/default", _) => return,
            ("RuntimeDefault", "docker/default", _) if kind == "seccomp" => return,
            ("Localhost", _, Some(name)) if profile.localhost_profile() == Some(name) => return,
            ("Localhost", _, Some(_)) => ("localhostProfile", "profile"),
            (known, ..) if TYPES.contains(&known) => ("type", "type"),
            _ => return,
        };
        let why = format!("{kind} {what} in annotation and field must match");
        errors.push(FieldError::forbidden(&path.child(field), why));
    };
    let pod_context = spec.security_context();
    let seccomp = "securityContext.seccompProfile";
    compare(
        "seccomp",
        SECCOMP,
        pod_context.seccomp_profile(),
        path.child(seccomp),
    );
    for (container, path) in all_containers(spec, path) {
        let name = container.name();
        let context = container.security_context();
        let key = [CONTAINER_SECCOMP, name].concat();
        compare("seccomp", &key, context.seccomp_profile(), path.child(seccomp));
        if spec.os().name() != "windows" {
            let profile = context
                .app_armor_profile()
                .present()
                .unwrap_or(pod_context.app_armor_profile());
            let path = path.child("securityContext.appArmorProfile");
            compare("apparmor", &[APP_ARMOR, name].concat(), profile.cast(), path);
        }
    }
    errors
}
