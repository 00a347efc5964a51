//! The individual checks of the baseline and restricted levels, each with the versions of the
//! standard that contain it.
//!
//! Names, order and texts are upstream's (`policy/check_*.go`), because users search the
//! documentation for them.

use super::policy::{LATEST, Level, Policy};
use jsontree::Value;
use kubeview::core_v1::{Container, LifecycleHandler, PodSpec, PodTemplateSpec, SecurityContext, Volume};
use kubeview::{Field, Map, View};
use std::collections::BTreeSet;

/// A violation: the reason and the affected fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Violation {
    pub(super) name: String,
    pub(super) detail: String,
}

/// A pod or pod template, with the level and the minor version of the standard to check it against.
#[derive(Clone, Copy)]
struct Subject<'a> {
    annotations: Map<'a, &'a str>,
    spec: PodSpec<'a>,
    minor: u32,
    level: Level,
}

type Check = fn(&Subject<'_>) -> Option<Violation>;

const BASELINE: &[Check] = &[
    app_armor,
    added_capabilities,
    host_namespaces,
    host_paths,
    host_ports,
    probe_hosts,
    privileged,
    proc_mounts,
    se_linux,
    seccomp_baseline,
    sysctls,
    windows_host_process,
];

const RESTRICTED: &[Check] = &[
    privilege_escalation,
    restricted_capabilities,
    restricted_volumes,
    run_as_non_root,
    run_as_root_user,
    seccomp_restricted,
];

const BASELINE_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// The safe sysctls, each with the Kubernetes minor version that first allowed it.
const SAFE_SYSCTLS: [(u32, &str); 12] = [
    (0, "kernel.shm_rmid_forced"),
    (0, "net.ipv4.ip_local_port_range"),
    (0, "net.ipv4.tcp_syncookies"),
    (0, "net.ipv4.ping_group_range"),
    (0, "net.ipv4.ip_unprivileged_port_start"),
    (27, "net.ipv4.ip_local_reserved_ports"),
    (29, "net.ipv4.tcp_keepalive_time"),
    (29, "net.ipv4.tcp_fin_timeout"),
    (29, "net.ipv4.tcp_keepalive_intvl"),
    (29, "net.ipv4.tcp_keepalive_probes"),
    (32, "net.ipv4.tcp_rmem"),
    (32, "net.ipv4.tcp_wmem"),
];
const VOLUME_KINDS: [Field<Volume>; 9] = [
    Volume::CONFIG_MAP,
    Volume::CSI,
    Volume::DOWNWARD_API,
    Volume::EMPTY_DIR,
    Volume::EPHEMERAL,
    Volume::IMAGE,
    Volume::PERSISTENT_VOLUME_CLAIM,
    Volume::PROJECTED,
    Volume::SECRET,
];
const SE_LINUX_TYPES: [(u32, &str); 5] = [
    (0, ""),
    (0, "container_t"),
    (0, "container_init_t"),
    (0, "container_kvm_t"),
    (31, "container_engine_t"),
];
const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
const SECCOMP_ANNOTATION: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER_ANNOTATION: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// Returns all violations of `policy` in `pod`.
pub(super) fn violations(pod: PodTemplateSpec<'_>, policy: Policy) -> Vec<Violation> {
    let subject = Subject {
        annotations: pod.metadata().annotations(),
        spec: pod.spec(),
        minor: policy.minor.unwrap_or(LATEST),
        level: policy.level,
    };
    let checks_from = |least: Level, checks: &'static [Check]| {
        let applies = policy.level >= least;
        checks.iter().take(if applies { checks.len() } else { 0 })
    };
    checks_from(Level::Baseline, BASELINE)
        .chain(checks_from(Level::Restricted, RESTRICTED))
        .filter_map(|check| check(&subject))
        .collect()
}

impl<'a> Subject<'a> {
    /// Formats the names of the containers for which `fails` is true: `container "a"` or
    /// `containers "a", "b"`.
    fn failing(&self, mut fails: impl FnMut(Container<'a>) -> bool) -> Option<String> {
        let failing = self.spec.all_containers().filter(|container| fails(*container));
        let names: Vec<&str> = failing.map(|container| container.name()).collect();
        (!names.is_empty()).then(|| format!("{} {}", plural("container", names.len()), quoted(&names)))
    }

    /// Formats the pod and containers for whose security context `sets` is true, such as
    /// `pod and container "a"`. `sets` may read only the fields that the security contexts of pods and
    /// containers share.
    fn setters(&self, mut sets: impl FnMut(SecurityContext<'a>) -> bool) -> Option<String> {
        let pod = sets(self.spec.security_context().cast()).then(|| "pod".to_owned());
        let containers = self.failing(|container| sets(container.security_context()));
        let setters: Vec<String> = pod.into_iter().chain(containers).collect();
        (!setters.is_empty()).then(|| setters.join(" and "))
    }

    fn is_windows(&self) -> bool {
        self.minor >= 25 && self.spec.os().name() == "windows"
    }

    /// Whether the pod runs in a user namespace, where root has no privileges on the host.
    fn uses_user_namespace(&self) -> bool {
        self.minor >= 35 && self.spec.host_users() == Some(false)
    }
}

fn plural(word: &str, count: usize) -> String {
    if count == 1 {
        word.to_owned()
    } else {
        format!("{word}s")
    }
}

fn quoted<T: AsRef<str>>(items: impl IntoIterator<Item = T>) -> String {
    let items = items.into_iter().map(|item| format!("\"{}\"", item.as_ref()));
    items.collect::<Vec<_>>().join(", ")
}

fn violation(name: impl Into<String>, detail: impl Into<String>) -> Option<Violation> {
    Some(Violation {
        name: name.into(),
        detail: detail.into(),
    })
}

fn app_armor(subject: &Subject<'_>) -> Option<Violation> {
    let mut bad = BTreeSet::new();
    let setters = subject.setters(|context| {
        let kind = context.app_armor_profile().type_();
        let allowed = matches!(kind, "" | "RuntimeDefault" | "Localhost");
        if !allowed {
            bad.insert(kind.to_owned());
        }
        !allowed
    });
    let annotations: Vec<String> = subject
        .annotations
        .iter()
        .filter(|(key, value)| {
            key.starts_with(APP_ARMOR_ANNOTATION)
                && !(value.is_empty() || *value == "runtime/default" || value.starts_with("localhost/"))
        })
        .map(|(key, value)| format!("{key}=\"{value}\""))
        .collect();
    let annotation_setter = (!annotations.is_empty()).then(|| plural("annotation", annotations.len()));
    let setters: Vec<String> = setters.into_iter().chain(annotation_setter).collect();
    if setters.is_empty() {
        return None;
    }
    let values: Vec<String> = bad.into_iter().chain(annotations).collect();
    violation(
        plural("forbidden AppArmor profile", values.len()),
        format!(
            "{} must not set AppArmor profile type to {}",
            setters.join(" and "),
            quoted(values)
        ),
    )
}

fn added_capabilities(subject: &Subject<'_>) -> Option<Violation> {
    // The restricted level has a more detailed check.
    if subject.level == Level::Restricted && subject.minor >= 22 {
        return None;
    }
    let (who, bad) = capabilities_beyond(subject, &BASELINE_CAPABILITIES)?;
    violation(
        "non-default capabilities",
        format!("{who} must not include {bad} in securityContext.capabilities.add"),
    )
}

/// Returns the containers that add capabilities outside `allowed`, and those capabilities,
/// formatted for a message.
fn capabilities_beyond(subject: &Subject<'_>, allowed: &[&str]) -> Option<(String, String)> {
    let mut bad = BTreeSet::new();
    let who = subject.failing(|container| {
        let added = container.security_context().capabilities().add().iter();
        let forbidden: Vec<&str> = added.filter(|name| !allowed.contains(name)).collect();
        let fails = !forbidden.is_empty();
        bad.extend(forbidden);
        fails
    })?;
    Some((who, quoted(bad)))
}

fn host_namespaces(subject: &Subject<'_>) -> Option<Violation> {
    let used: Vec<String> = [PodSpec::HOST_NETWORK, PodSpec::HOST_PID, PodSpec::HOST_IPC]
        .into_iter()
        .filter(|field| subject.spec.get_as::<bool>(*field))
        .map(|field| format!("{field}=true"))
        .collect();
    if used.is_empty() {
        return None;
    }
    violation("host namespaces", used.join(", "))
}

fn host_paths(subject: &Subject<'_>) -> Option<Violation> {
    // The restricted level has a more detailed check.
    if subject.level == Level::Restricted {
        return None;
    }
    let names: Vec<&str> = subject
        .spec
        .volumes()
        .iter()
        .filter(|volume| volume.host_path().is_set())
        .map(|volume| volume.name())
        .collect();
    if names.is_empty() {
        return None;
    }
    violation(
        "hostPath volumes",
        format!("{} {}", plural("volume", names.len()), quoted(&names)),
    )
}

fn host_ports(subject: &Subject<'_>) -> Option<Violation> {
    let mut ports = BTreeSet::new();
    let mut count = 0;
    let who = subject.failing(|container| {
        let used: Vec<String> = container
            .ports()
            .iter()
            .map(|port| port.host_port())
            .filter(|port| *port != 0)
            .map(|port| port.to_string())
            .collect();
        let fails = !used.is_empty();
        count += usize::from(fails);
        ports.extend(used);
        fails
    })?;
    let uses = if count == 1 { "uses" } else { "use" };
    let word = plural("hostPort", ports.len());
    let ports: Vec<_> = ports.into_iter().collect();
    violation("hostPort", format!("{who} {uses} {word} {}", ports.join(", ")))
}

fn probe_hosts(subject: &Subject<'_>) -> Option<Violation> {
    if subject.minor < 34 {
        return None;
    }
    let mut hosts = BTreeSet::new();
    let mut names = BTreeSet::new();
    for container in subject.spec.all_containers() {
        let handlers: [LifecycleHandler<'_>; 5] = [
            container.liveness_probe().cast(),
            container.readiness_probe().cast(),
            container.startup_probe().cast(),
            container.lifecycle().post_start(),
            container.lifecycle().pre_stop(),
        ];
        for handler in handlers {
            for host in [handler.http_get().host(), handler.tcp_socket().host()] {
                if !host.is_empty() {
                    hosts.insert(host);
                    names.insert(container.name());
                }
            }
        }
    }
    if names.is_empty() {
        return None;
    }
    let count = names.len();
    let uses = if names.len() == 1 { "uses" } else { "use" };
    violation(
        "probe or lifecycle host",
        format!(
            "{} {} {uses} {} {}",
            plural("container", count),
            quoted(names),
            plural("probe or lifecycle host", hosts.len()),
            quoted(hosts)
        ),
    )
}

fn privileged(subject: &Subject<'_>) -> Option<Violation> {
    let who = subject.failing(|container| container.security_context().privileged() == Some(true))?;
    violation(
        "privileged",
        format!("{who} must not set securityContext.privileged=true"),
    )
}

fn proc_mounts(subject: &Subject<'_>) -> Option<Violation> {
    if subject.level == Level::Baseline && subject.uses_user_namespace() {
        return None;
    }
    let mut bad = BTreeSet::new();
    let who = subject.failing(|container| {
        let mount = container.security_context().proc_mount().unwrap_or_default();
        let fails = !matches!(mount, "" | "Default");
        if fails {
            bad.insert(mount);
        }
        fails
    })?;
    violation(
        "procMount",
        format!("{who} must not set securityContext.procMount to {}", quoted(bad)),
    )
}

fn se_linux(subject: &Subject<'_>) -> Option<Violation> {
    let mut types = BTreeSet::new();
    let mut user = false;
    let mut role = false;
    let setters = subject.setters(|context| {
        let options = context.se_linux_options();
        let kind = options.type_();
        let known = SE_LINUX_TYPES
            .iter()
            .any(|(since, name)| *since <= subject.minor && *name == kind);
        let sets_user = !options.user().is_empty();
        let sets_role = !options.role().is_empty();
        if !known {
            types.insert(kind);
        }
        user |= sets_user;
        role |= sets_role;
        !known || sets_user || sets_role
    })?;
    let mut bad = Vec::new();
    if !types.is_empty() {
        bad.push(format!("{} {}", plural("type", types.len()), quoted(types)));
    }
    if user {
        bad.push("user may not be set".to_owned());
    }
    if role {
        bad.push("role may not be set".to_owned());
    }
    violation(
        "seLinuxOptions",
        format!(
            "{setters} set forbidden securityContext.seLinuxOptions: {}",
            bad.join("; ")
        ),
    )
}

fn seccomp_baseline(subject: &Subject<'_>) -> Option<Violation> {
    if subject.minor < 19 {
        return seccomp_annotations(subject);
    }
    // The restricted level has a more detailed check.
    if subject.level == Level::Restricted {
        return None;
    }
    seccomp_set(subject)
}

fn seccomp_annotations(subject: &Subject<'_>) -> Option<Violation> {
    let container_keys = subject.spec.all_containers().map(|container| {
        let name = container.name();
        format!("{SECCOMP_CONTAINER_ANNOTATION}{name}")
    });
    let keys = std::iter::once(SECCOMP_ANNOTATION.to_owned()).chain(container_keys);
    let bad: BTreeSet<String> = keys
        .filter_map(|key| {
            let value = subject.annotations.get(&key)?;
            let allowed =
                matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/");
            (!allowed).then(|| format!("{key}=\"{value}\""))
        })
        .collect();
    if bad.is_empty() {
        return None;
    }
    let word = plural("annotation", bad.len());
    violation(
        "seccompProfile",
        format!(
            "forbidden {word} {}",
            bad.into_iter().collect::<Vec<_>>().join(", ")
        ),
    )
}

/// Reports seccomp profile types that both the baseline and the restricted level forbid.
fn seccomp_set(subject: &Subject<'_>) -> Option<Violation> {
    let mut bad = BTreeSet::new();
    let setters = subject.setters(|context| {
        let kind = context.seccomp_profile().type_();
        let fails = !matches!(kind, "" | "RuntimeDefault" | "Localhost");
        if fails {
            bad.insert(kind);
        }
        fails
    })?;
    violation(
        "seccompProfile",
        format!(
            "{setters} must not set securityContext.seccompProfile.type to {}",
            quoted(bad)
        ),
    )
}

fn sysctls(subject: &Subject<'_>) -> Option<Violation> {
    let safe = |name: &str| {
        SAFE_SYSCTLS
            .iter()
            .any(|(since, known)| *since <= subject.minor && *known == name)
    };
    let bad: Vec<&str> = subject
        .spec
        .security_context()
        .sysctls()
        .iter()
        .map(|sysctl| sysctl.name())
        .filter(|name| !safe(name))
        .collect();
    if bad.is_empty() {
        return None;
    }
    violation("forbidden sysctls", bad.join(", "))
}

fn windows_host_process(subject: &Subject<'_>) -> Option<Violation> {
    let setters = subject.setters(|context| context.windows_options().host_process() == Some(true))?;
    violation(
        "hostProcess",
        format!("{setters} must not set securityContext.windowsOptions.hostProcess=true"),
    )
}

fn privilege_escalation(subject: &Subject<'_>) -> Option<Violation> {
    if subject.minor < 8 || subject.is_windows() {
        return None;
    }
    let who = subject
        .failing(|container| container.security_context().allow_privilege_escalation() != Some(false))?;
    violation(
        "allowPrivilegeEscalation != false",
        format!("{who} must set securityContext.allowPrivilegeEscalation=false"),
    )
}

fn restricted_capabilities(subject: &Subject<'_>) -> Option<Violation> {
    if subject.minor < 22 || subject.is_windows() {
        return None;
    }
    let keep_some =
        subject.failing(|container| !container.security_context().capabilities().drop().contains("ALL"));
    let keep_some =
        keep_some.map(|who| format!("{who} must set securityContext.capabilities.drop=[\"ALL\"]"));
    let add_some = capabilities_beyond(subject, &["NET_BIND_SERVICE"])
        .map(|(who, bad)| format!("{who} must not include {bad} in securityContext.capabilities.add"));
    let details: Vec<String> = keep_some.into_iter().chain(add_some).collect();
    if details.is_empty() {
        return None;
    }
    violation("unrestricted capabilities", details.join("; "))
}

fn restricted_volumes(subject: &Subject<'_>) -> Option<Violation> {
    let mut names = Vec::new();
    let mut kinds = BTreeSet::new();
    for volume in subject.spec.volumes() {
        let mut sources = volume.raw().and_then(Value::as_object).into_iter().flatten();
        let source = sources.find(|(field, source)| *field != Volume::NAME.name() && !source.is_null());
        let kind = source.map_or("unknown", |(field, _)| field.as_str());
        if !VOLUME_KINDS.iter().any(|allowed| allowed.name() == kind) {
            names.push(volume.name());
            kinds.insert(kind);
        }
    }
    if names.is_empty() {
        return None;
    }
    let uses = if names.len() == 1 { "uses" } else { "use" };
    violation(
        "restricted volume types",
        format!(
            "{} {} {uses} {} {}",
            plural("volume", names.len()),
            quoted(&names),
            plural("restricted volume type", kinds.len()),
            quoted(kinds)
        ),
    )
}

fn run_as_non_root(subject: &Subject<'_>) -> Option<Violation> {
    if subject.uses_user_namespace() {
        return None;
    }
    if let Some(setters) = subject.setters(|context| context.run_as_non_root() == Some(false)) {
        return violation(
            "runAsNonRoot != true",
            format!("{setters} must not set securityContext.runAsNonRoot=false"),
        );
    }
    if subject.spec.security_context().run_as_non_root() == Some(true) {
        return None;
    }
    let who = subject.failing(|container| container.security_context().run_as_non_root() != Some(true))?;
    violation(
        "runAsNonRoot != true",
        format!("pod or {who} must set securityContext.runAsNonRoot=true"),
    )
}

fn run_as_root_user(subject: &Subject<'_>) -> Option<Violation> {
    if subject.minor < 23 || subject.uses_user_namespace() {
        return None;
    }
    let setters = subject.setters(|context| context.run_as_user() == Some(0))?;
    violation("runAsUser=0", format!("{setters} must not set runAsUser=0"))
}

fn seccomp_restricted(subject: &Subject<'_>) -> Option<Violation> {
    if subject.minor < 19 || subject.is_windows() {
        return None;
    }
    if let Some(violation) = seccomp_set(subject) {
        return Some(violation);
    }
    if !subject
        .spec
        .security_context()
        .seccomp_profile()
        .type_()
        .is_empty()
    {
        return None;
    }
    let who =
        subject.failing(|container| container.security_context().seccomp_profile().type_().is_empty())?;
    violation(
        "seccompProfile",
        format!(
            "pod or {who} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\""
        ),
    )
}
