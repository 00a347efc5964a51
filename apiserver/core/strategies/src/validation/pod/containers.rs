//! Validates the regular, init and ephemeral containers of a pod (`validateContainers`,
//! `validateInitContainers`, `validateEphemeralContainers`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::{names, tree};
use kubeview::core_v1::{Container, ContainerPort, PodSpec, VolumeMount};
use kubeview::{Field, View};

use super::super::check;
use super::mounts::Volumes;
use super::{environment, handlers, mounts, resources, security};
use crate::validation::check::{at_most, items, supported};

pub(super) const PULL_POLICIES: [&str; 3] = ["Always", "IfNotPresent", "Never"];

/// The parts of a pod to which its containers refer.
pub(super) struct PodContext<'a> {
    pub spec: PodSpec<'a>,
    pub volumes: Volumes<'a>,
    /// The names of the pod's `resourceClaims`.
    pub claims: BTreeSet<&'a str>,
}

pub(super) fn all(context: &PodContext<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = regular(context, &path.child("containers"));
    errors.extend(init(context, &path.child("initContainers")));
    errors.extend(ephemeral(context, &path.child("ephemeralContainers")));
    errors
}

fn regular(context: &PodContext<'_>, path: &FieldPath) -> ErrorList {
    if context.spec.containers().is_empty() {
        return vec![FieldError::required(path, "")];
    }
    let mut errors = ErrorList::new();
    let mut conflicts = ErrorList::new();
    let mut names = BTreeSet::new();
    let mut ports = BTreeSet::new();
    for (container, path) in items(context.spec.containers(), path) {
        errors.extend(common(container, context, &path));
        errors.extend(check::unique(&mut names, container.name(), &path.child("name")));
        errors.extend(handlers::all(container, context.spec, &path));
        errors.extend(restart_policy(container, &path));
        conflicts.extend(host_ports(container, &mut ports, &path));
    }
    errors.extend(conflicts);
    errors
}

/// Fields that an init container may have only if it is a sidecar.
const ONLY_SIDECARS: [Field<Container>; 4] = [
    Container::LIFECYCLE,
    Container::LIVENESS_PROBE,
    Container::READINESS_PROBE,
    Container::STARTUP_PROBE,
];

fn init(context: &PodContext<'_>, list_path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut names: BTreeSet<_> = context.spec.containers().iter().map(Container::name).collect();
    for (container, path) in items(context.spec.init_containers(), list_path) {
        errors.extend(common(container, context, &path));
        // As in upstream, the rules of an init container without a policy aren't looked at.
        let problems = restart_policy(container, &path).into_iter();
        errors.extend(problems.take(if container.restart_policy().is_some() {
            usize::MAX
        } else {
            1
        }));
        let name = container.name();
        if !name.is_empty() && !names.insert(name) {
            errors.push(FieldError::duplicate(&path.child("name"), name));
        }
        // Init containers run one at a time, so they may use the same host ports.
        // As in upstream, a conflict is reported at the first init container.
        errors.extend(host_ports(container, &mut BTreeSet::new(), &list_path.index(0)));
        if container.is_sidecar() {
            errors.extend(handlers::all(container, context.spec, &path));
            continue;
        }
        for field in ONLY_SIDECARS.into_iter().filter(|&field| container.has(field)) {
            let why = "may not be set for init containers without restartPolicy=Always";
            errors.push(FieldError::forbidden(&path.child(field), why));
        }
        for (policy, path) in items(container.resize_policy(), &path.child("resizePolicy")) {
            if policy.restart_policy() == "RestartContainer" {
                let why = "must not be set to 'RestartContainer' for non-sidecar initContainers";
                errors.push(FieldError::invalid(
                    &path.child("restartPolicy"),
                    "RestartContainer",
                    why,
                ));
            }
        }
    }
    errors
}

/// Fields that ephemeral containers can't have, because nothing in a pod may depend on them.
const NOT_EPHEMERAL: [Field<Container>; 9] = [
    Container::PORTS,
    Container::RESOURCES,
    Container::RESIZE_POLICY,
    Container::RESTART_POLICY,
    Container::RESTART_POLICY_RULES,
    Container::LIVENESS_PROBE,
    Container::READINESS_PROBE,
    Container::STARTUP_PROBE,
    Container::LIFECYCLE,
];

fn ephemeral(context: &PodContext<'_>, path: &FieldPath) -> ErrorList {
    const WHY: &str = "cannot be set for an Ephemeral Container";
    let mut errors = ErrorList::new();
    let spec = context.spec;
    let targets = spec.containers().iter().chain(spec.init_containers());
    let targets: BTreeSet<_> = targets.map(Container::name).collect();
    let mut names = targets.clone();
    for (container, path) in items(spec.ephemeral_containers(), path) {
        let target = container.target_container_name();
        let container: Container = container.cast();
        errors.extend(common(container, context, &path));
        errors.extend(image_padding(container, &path));
        errors.extend(check::unique(&mut names, container.name(), &path.child("name")));
        if !target.is_empty() && !targets.contains(target) {
            errors.push(FieldError::not_found(&path.child("targetContainerName"), target));
        }
        for field in NOT_EPHEMERAL {
            // `resources` isn't a pointer, so it is always present.
            if container
                .get(field)
                .is_some_and(|value| field != Container::RESOURCES || !tree::is_empty(value))
            {
                errors.push(FieldError::forbidden(&path.child(field), WHY));
            }
        }
        for (mount, path) in items(container.volume_mounts(), &path.child("volumeMounts")) {
            for field in [VolumeMount::SUB_PATH, VolumeMount::SUB_PATH_EXPR] {
                if !mount.get_as::<&str>(field).is_empty() {
                    errors.push(FieldError::forbidden(&path.child(field), WHY));
                }
            }
        }
    }
    errors
}

/// Rejects whitespace around a pod's image. Templates aren't checked, because they may use `" "`
/// as a placeholder.
pub(super) fn image_padding(container: Container<'_>, path: &FieldPath) -> Option<FieldError> {
    let image = container.image();
    let why = "must not have leading or trailing whitespace";
    (image.trim() != image).then(|| FieldError::invalid(&path.child("image"), image, why))
}

fn common(container: Container<'_>, context: &PodContext<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::non_empty(container.name(), &path.child("name"), check::label);
    errors.extend(check::required(container, Container::IMAGE, path));
    let one_of = |field, values: &[&str]| check::one_of(container, field, path, values);
    let policies = ["File", "FallbackToLogsOnError"];
    errors.extend(one_of(Container::TERMINATION_MESSAGE_POLICY, &policies));
    errors.extend(ports(container, path));
    errors.extend(environment::variables(container, path));
    errors.extend(environment::bulk_sources(container, path));
    errors.extend(mounts::mounts(container, &context.volumes, path));
    errors.extend(mounts::devices(container, &context.volumes, path));
    errors.extend(one_of(Container::IMAGE_PULL_POLICY, &PULL_POLICIES));
    if let Some(amounts) = container.resources().present() {
        let path = path.child("resources");
        errors.extend(resources::container(amounts, &context.claims, &path));
    }
    errors.extend(resize_policy(container, context.spec, path));
    errors.extend(security::container(container, context.spec, path));
    errors
}

fn ports(container: Container<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (port, path) in items(container.ports(), &path.child("ports")) {
        let name = port.name();
        if !name.is_empty() {
            let problems = check::invalid(&path.child("name"), name, names::port_name(name));
            if problems.is_empty() && !seen.insert(name) {
                errors.push(FieldError::duplicate(&path.child("name"), name));
            }
            errors.extend(problems);
        }
        match port.container_port() {
            0 => errors.push(FieldError::required(&path.child("containerPort"), "")),
            number => errors.extend(check::port_number(number, &path.child("containerPort"))),
        }
        if port.host_port() != 0 {
            errors.extend(check::port_number(port.host_port(), &path.child("hostPort")));
        }
        errors.extend(check::protocol(port, ContainerPort::PROTOCOL, &path));
    }
    errors
}

/// Reports the container's host ports that are already in `taken`, and adds the others to `taken`.
fn host_ports(container: Container<'_>, taken: &mut BTreeSet<String>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (port, path) in items(container.ports(), &path.child("ports")) {
        let key = format!("{}/{}/{}", port.protocol(), port.host_ip(), port.host_port());
        if port.host_port() != 0 && !taken.insert(key.clone()) {
            errors.push(FieldError::duplicate(&path.child("hostPort"), key));
        }
    }
    errors
}

fn resize_policy(container: Container<'_>, spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    let list_path = path.child("resizePolicy");
    for (policy, path) in items(container.resize_policy(), &list_path) {
        let resource = policy.resource_name();
        let restart = policy.restart_policy();
        errors.extend(check::unique(&mut seen, resource, &path));
        for (text, values) in [
            (resource, ["cpu", "memory"]),
            (restart, ["NotRequired", "RestartContainer"]),
        ] {
            match text {
                "" => errors.push(FieldError::required(&list_path, "")),
                _ => errors.extend(supported(text, &list_path, &values)),
            }
        }
        if spec.restart_policy() == "Never" && restart != "NotRequired" {
            let why = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            errors.push(FieldError::invalid(&list_path, restart, why));
        }
    }
    errors
}

/// The most `restartPolicyRules` that a container may have.
const MAX_RESTART_RULES: usize = 20;
/// The most exit codes that a restart rule may list.
const MAX_EXIT_CODES: usize = 255;

/// Validates a container's `restartPolicy` and `restartPolicyRules` (`ContainerRestartRules`).
fn restart_policy(container: Container<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let rules = container.restart_policy_rules();
    let policy_path = path.child("restartPolicy");
    if let Some(policy) = container.restart_policy() {
        errors.extend(supported(policy, &policy_path, &["Always", "Never", "OnFailure"]));
    } else if !rules.is_empty() {
        let why = "must specify restartPolicy when restart rules are used";
        errors.push(FieldError::required(&policy_path, why));
    }
    let path = path.child("restartPolicyRules");
    errors.extend(at_most(rules.len(), MAX_RESTART_RULES, &path));
    for (rule, path) in items(rules, &path) {
        let actions = ["Restart", "RestartAllContainers"];
        errors.extend(supported(rule.action(), &path.child("action"), &actions));
        let codes = rule.exit_codes();
        let path = path.child("exitCodes");
        if !codes.is_set() {
            errors.push(FieldError::required(&path, "must be specified"));
            continue;
        }
        let operators = ["In", "NotIn"];
        errors.extend(supported(codes.operator(), &path.child("operator"), &operators));
        let count = codes.values().len();
        errors.extend(at_most(count, MAX_EXIT_CODES, &path.child("values")));
    }
    errors
}
