//! Security contexts: the pod's, overridden by the container's.

use super::app_armor::app_armor;
use super::{ConfigError, RootUser};
use crate::pod_model::{PodContainer, PodModel};
use crate::runtime_spec::{CapabilitySet, SeLinuxLabel, SecurityContext, SecurityProfile};
use k8s_openapi::api::core::v1::{SELinuxOptions, SeccompProfile as ApiSeccomp};

/// Paths that are hidden from an unprivileged container, as in the examples of runtime-spec and
/// `pkg/securitycontext`.
const MASKED: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
const READ_ONLY: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];

/// The directory of seccomp profiles of type `Localhost`, as in the kubelet.
const SECCOMP_ROOT: &str = "/var/lib/kubelet/seccomp";

/// The image's default user, as a UID or a name. It applies if the pod specifies none.
pub(super) struct ImageUser<'a> {
    pub uid: Option<i64>,
    pub name: &'a str,
    /// The number or name after the colon in `USER`, if any.
    pub group: &'a str,
}

impl ImageUser<'_> {
    /// Returns the UID, user name and GID for the runtime, given those of the pod.
    ///
    /// The kubelet passes on only the image's user, which drops its group.
    /// Containers get that group here, and the files on their volumes may need it.
    fn complete(&self, uid: Option<i64>, gid: Option<i64>) -> (Option<i64>, String, Option<i64>) {
        if uid.is_some() {
            return (uid, String::new(), gid);
        }
        match gid.or(self.group.parse::<u32>().ok().map(i64::from)) {
            // The CRI has no field for a group's name, so the runtime has to read the image itself.
            None if !self.group.is_empty() => (None, String::new(), None),
            gid if self.uid.is_none() && !self.name.is_empty() => (None, self.name.to_owned(), gid),
            gid => (self.uid.or(Some(0)), String::new(), gid),
        }
    }
}

/// Whether the pod sets `supplementalGroupsPolicy: Strict`.
pub fn has_strict_groups(model: &PodModel) -> bool {
    let security = model.security_context();
    let policy = security.and_then(|s| s.supplemental_groups_policy.as_deref());
    policy == Some("Strict")
}

/// Whether the container or its pod asks for an SELinux label.
pub fn has_se_linux_options(model: &PodModel, container: &PodContainer) -> bool {
    se_linux_options(model, container).is_some_and(|options| *options != SELinuxOptions::default())
}

fn se_linux_options<'a>(model: &'a PodModel, container: &'a PodContainer) -> Option<&'a SELinuxOptions> {
    let own = || {
        container
            .spec
            .security_context
            .as_ref()?
            .se_linux_options
            .as_ref()
    };
    own().or_else(|| model.security_context()?.se_linux_options.as_ref())
}

pub(super) fn se_linux_label(options: &SELinuxOptions) -> SeLinuxLabel {
    let parts = [&options.user, &options.role, &options.type_, &options.level];
    let [user, role, type_, level] = parts.map(|part| part.clone().unwrap_or_default());
    SeLinuxLabel {
        user,
        role,
        type_,
        level,
    }
}

pub(super) fn security_context(
    model: &PodModel,
    container: &PodContainer,
    image_user: &ImageUser<'_>,
    supplemental_groups: Vec<i64>,
    also_masked: &[String],
) -> Result<SecurityContext, ConfigError> {
    let pod = model.security_context();
    let own = container.spec.security_context.as_ref();
    let privileged = own.and_then(|c| c.privileged) == Some(true);
    let run_as_user = own
        .and_then(|c| c.run_as_user)
        .or(pod.and_then(|p| p.run_as_user));
    let run_as_group = own
        .and_then(|c| c.run_as_group)
        .or(pod.and_then(|p| p.run_as_group));
    let non_root = own
        .and_then(|c| c.run_as_non_root)
        .or(pod.and_then(|p| p.run_as_non_root));
    if non_root == Some(true)
        && let Some(why) = root_user(run_as_user, image_user)
    {
        return Err(ConfigError::MayBeRoot {
            why,
            pod: model.full_name(),
            container: container.name().to_owned(),
        });
    }
    let (run_as_user, run_as_user_name, run_as_group) = image_user.complete(run_as_user, run_as_group);
    // For a privileged container, the runtime itself ignores these paths and the seccomp profile.
    let unmasked = own.and_then(|c| c.proc_mount.as_deref()) == Some("Unmasked");
    let paths = |list: &[&str]| -> Vec<String> {
        let list = if unmasked { &[] } else { list };
        list.iter().map(|p| (*p).to_owned()).collect()
    };
    let masked: Vec<&str> = MASKED
        .into_iter()
        .chain(also_masked.iter().map(String::as_str))
        .collect();
    let profile = given_seccomp(model, container);
    let lacks_file =
        |p: &ApiSeccomp| p.type_ == "Localhost" && p.localhost_profile.as_deref().is_none_or(str::is_empty);
    if !privileged && profile.is_some_and(lacks_file) {
        return Err(ConfigError::Invalid(
            "localhostProfile must be set if seccompProfile type is Localhost.".to_owned(),
        ));
    }
    Ok(SecurityContext {
        privileged,
        run_as_user,
        run_as_user_name,
        run_as_group,
        supplemental_groups,
        strict_groups: has_strict_groups(model),
        read_only_root: own.and_then(|c| c.read_only_root_filesystem) == Some(true),
        no_new_privileges: own.and_then(|c| c.allow_privilege_escalation) == Some(false),
        capabilities: own
            .and_then(|c| c.capabilities.as_ref())
            .map(|c| CapabilitySet {
                add: c.add.clone().unwrap_or_default(),
                drop: c.drop.clone().unwrap_or_default(),
            })
            .unwrap_or_default(),
        seccomp: seccomp(profile),
        se_linux: se_linux_options(model, container).map(se_linux_label),
        app_armor: app_armor(&model.pod, &container.spec)?,
        masked_paths: paths(&masked),
        readonly_paths: paths(&READ_ONLY),
    })
}

fn root_user(run_as_user: Option<i64>, image: &ImageUser<'_>) -> Option<RootUser> {
    match (run_as_user, image.uid, image.name) {
        (Some(uid), ..) => (uid == 0).then_some(RootUser::Requested),
        (_, Some(0), _) | (_, None, "") => Some(RootUser::OfImage),
        (_, Some(1..=0x7fff_ffff), _) => None,
        (_, Some(uid), _) => Some(RootUser::OutOfRange(uid)),
        (_, None, name) => Some(RootUser::NotNumeric(name.to_owned())),
    }
}

impl SecurityContext {
    /// Applies `--seccomp-default`: a container that names no profile gets the runtime's, unless
    /// it is privileged.
    pub fn default_seccomp(&mut self, model: &PodModel, container: &PodContainer) {
        if !self.privileged && given_seccomp(model, container).is_none() {
            self.seccomp = SecurityProfile::RuntimeDefault;
        }
    }
}

fn given_seccomp<'a>(model: &'a PodModel, container: &'a PodContainer) -> Option<&'a ApiSeccomp> {
    let own = || container.spec.security_context.as_ref()?.seccomp_profile.as_ref();
    own().or_else(|| {
        model
            .pod
            .spec
            .as_ref()?
            .security_context
            .as_ref()?
            .seccomp_profile
            .as_ref()
    })
}

fn seccomp(profile: Option<&ApiSeccomp>) -> SecurityProfile {
    match profile.map(|p| (p.type_.as_str(), p.localhost_profile.as_deref())) {
        Some(("RuntimeDefault", _)) => SecurityProfile::RuntimeDefault,
        Some(("Localhost", Some(path))) => SecurityProfile::Localhost(format!("{SECCOMP_ROOT}/{path}")),
        _ => SecurityProfile::Unconfined,
    }
}

#[cfg(test)]
mod tests {
    use super::{ImageUser, security_context};
    use crate::pod_model::PodModel;
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn root_is_blamed_on_whoever_has_chosen_it() {
        for (run_as_user, uid, expected) in [
            (
                None,
                1 << 32,
                "container has runAsNonRoot and image has an invalid user id",
            ),
            (Some(0), 0, "container's runAsUser breaks non-root policy"),
            (None, 0, "container has runAsNonRoot and image will run as root"),
        ] {
            let security = json!({"runAsNonRoot": true, "runAsUser": run_as_user});
            let pod = json!({"spec": {"securityContext": security, "containers": [{"name": "c"}]}});
            let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
            let user = ImageUser {
                uid: Some(uid),
                name: "",
                group: "",
            };
            let context = security_context(&model, &model.containers[0], &user, Vec::new(), &[]);
            let text = context.expect_err("a refusal").to_string();
            assert!(
                text.starts_with(expected) && text.ends_with("container: c)"),
                "{text}"
            );
        }
    }

    #[test]
    fn the_group_of_the_image_goes_with_its_user() {
        for (group, for_pod, (uid, gid)) in [
            ("", None, (Some(1), None)),
            ("2", None, (Some(1), Some(2))),
            ("staff", None, (None, None)),
            ("2", Some(3), (Some(3), None)),
        ] {
            let user = ImageUser {
                uid: Some(1),
                name: "",
                group,
            };
            assert_eq!(user.complete(for_pod, None), (uid, String::new(), gid));
        }
    }

    #[test]
    fn a_group_without_a_user_goes_with_the_user_of_the_image() {
        let pod = json!({"spec": {"securityContext": {"runAsGroup": 3000}, "containers": [{"name": "c"}]}});
        let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
        let container = model.container("c").expect("a container");
        let users = [
            (None, "", (Some(0), "")),
            (Some(1001), "", (Some(1001), "")),
            (None, "postgres", (None, "postgres")),
        ];
        for (uid, name, expected) in users {
            let user = ImageUser {
                uid,
                name,
                group: "staff",
            };
            let context = security_context(&model, container, &user, Vec::new(), &[]).expect("a context");
            assert_eq!((context.run_as_user, context.run_as_user_name.as_str()), expected);
            assert_eq!(context.run_as_group, Some(3000));
        }
    }

    #[test]
    fn power_and_thermal_counters_are_masked_by_default() {
        let thermal = ["/sys/devices/system/cpu/cpu0/thermal_throttle".to_owned()];
        for mount in ["Default", "Unmasked"] {
            let container = json!({"name": "c", "securityContext": {"procMount": mount}});
            let pod = json!({"spec": {"containers": [container]}});
            let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
            let user = ImageUser {
                uid: None,
                name: "",
                group: "",
            };
            let context = security_context(&model, &model.containers[0], &user, Vec::new(), &thermal);
            let masked = context.expect("a context").masked_paths;
            for path in ["/sys/devices/virtual/powercap", &thermal[0]] {
                assert_eq!(
                    masked.iter().any(|masked| masked == path),
                    mount == "Default",
                    "{path}"
                );
            }
        }
    }
}
