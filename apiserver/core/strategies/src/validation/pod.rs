//! Validates pods and pod templates (`ValidatePodSpec` and related functions in
//! `pkg/apis/core/validation/validation.go`).

mod affinity;
mod containers;
mod environment;
pub(super) mod fields;
mod handlers;
mod mounts;
mod platform;
mod profiles;
mod remote_volumes;
mod resize;
mod resources;
mod security;
mod status;
#[cfg(test)]
mod tests;
mod update;
mod volumes;

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::field_validation::normalize;
use apiserver_objects_core::pod::MIRROR;
use apiserver_objects_core::{names, object_meta};
use jsontree::Value;
use kubeview::core_v1::{Pod, PodResourceClaim, PodSpec, PodTemplateSpec, Toleration};
use kubeview::meta_v1::ObjectMeta;
use kubeview::{List, Read, View};

use self::containers::{PodContext, image_padding};
use super::check;
use crate::validation::check::{items, supported};

pub(super) use affinity::{node_selector, taint_effect, tolerations};
pub(super) use profiles::{CONTAINER_SECCOMP, SECCOMP};
pub(super) use resize::resize;
pub(super) use resources::{allows_overcommit, container_name, overhead, quantities, resource_name};
pub(super) use status::{contents as status_contents, status};
pub(super) use update::{ephemeral_containers, fixed_annotations, update};
pub(super) use volumes::plain_source;

/// Runs the rules that apply only to a new pod.
pub(super) fn create(pod: &Value) -> ErrorList {
    let pod = Pod::new(pod);
    let spec = pod.spec();
    let path = FieldPath::new("spec");
    let mut errors = ErrorList::new();
    if !spec.ephemeral_containers().is_empty() {
        let path = path.child("ephemeralContainers");
        errors.push(FieldError::forbidden(&path, "cannot be set on create"));
    }
    if !spec.scheduling_gates().is_empty() && !spec.node_name().is_empty() {
        let why = "cannot be set until all schedulingGates have been cleared";
        errors.push(FieldError::forbidden(&path.child("nodeName"), why));
    }
    errors.extend(profiles::match_annotations(pod.cast(), &path));
    errors
}

/// Runs the validation that applies to both new and updated pods.
pub(super) fn any(pod: Pod<'_>) -> ErrorList {
    let spec = pod.spec();
    let path = FieldPath::new("spec");
    let mut errors = annotations(pod.cast(), &FieldPath::new("metadata.annotations"));
    errors.extend(pod_spec(spec, Some(pod.metadata().name()), &path));
    errors.extend(claims_of_mirror(pod));
    if spec.service_account_name().is_empty() {
        for (volume, path) in items(spec.volumes(), &path.child("volumes")) {
            for (source, path) in items(volume.projected().sources(), &path.child("projected.sources")) {
                if source.service_account_token().is_set() {
                    let why = "must not be specified when serviceAccountName is not set";
                    errors.push(FieldError::forbidden(&path.child("serviceAccountToken"), why));
                }
            }
        }
    }
    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        errors.extend(check::each(spec.get_as(list), &path.child(list), image_padding));
    }
    errors
}

/// Runs the rules of [`any`] that read the metadata.
pub(super) fn metadata(pod: Pod<'_>) -> ErrorList {
    let mut errors = annotations(pod.cast(), &FieldPath::new("metadata.annotations"));
    errors.extend(claims_of_mirror(pod));
    errors
}

fn claims_of_mirror(pod: Pod<'_>) -> Option<FieldError> {
    let is_mirror = pod.metadata().annotations().contains_key(MIRROR);
    (is_mirror && !pod.spec().resource_claims().is_empty())
        .then(|| whole_pod("static pods do not support resource claims"))
}

/// Returns an error about the pod as a whole. Upstream gives it a path with one empty name, which
/// prints as `[]`.
fn whole_pod(why: &str) -> FieldError {
    FieldError::forbidden(&FieldPath::new("[]"), why)
}

/// Validates a workload's pod template, which is at `path`.
pub(super) fn template(template: &Value, path: &FieldPath) -> ErrorList {
    let template = PodTemplateSpec::new(template);
    let mut errors = template_metadata(template.metadata(), path);
    errors.extend(annotations(template, &path.child("annotations")));
    errors.extend(pod_spec(template.spec(), None, &path.child("spec")));
    errors.extend(profiles::match_annotations(template, &path.child("spec")));
    if !template.spec().ephemeral_containers().is_empty() {
        let path = path.child("spec.ephemeralContainers");
        let why = "ephemeral containers not allowed in pod template";
        errors.push(FieldError::forbidden(&path, why));
    }
    errors
}

/// Validates a template's labels and annotations. As in upstream, error paths omit `metadata`.
fn template_metadata(meta: ObjectMeta<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = object_meta::validate_labels(meta.labels(), &path.child("labels"));
    let annotations = meta.annotations();
    let path = path.child("annotations");
    errors.extend(object_meta::validate_annotations(annotations, &path));
    errors
}

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";

fn annotations(pod: PodTemplateSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let annotations = pod.metadata().annotations();
    if let Some(value) = annotations.get(MIRROR)
        && pod.spec().node_name().is_empty()
    {
        let why = "must set spec.nodeName if mirror pod annotation is set";
        errors.push(FieldError::invalid(&path.key(MIRROR), value, why));
    }
    if let Some(text) = annotations.get(TOLERATIONS).filter(|text| !text.is_empty()) {
        errors.extend(annotated_tolerations(text, path));
    }
    if let Some(cost) = annotations.get(DELETION_COST) {
        let canonical = cost == "0" || !cost.starts_with(['0', '+']);
        if !canonical || cost.parse::<i32>().is_err() {
            let why = "must be a 32bit integer";
            errors.push(FieldError::invalid(&path.key(DELETION_COST), cost, why));
        }
    }
    errors.extend(profiles::annotations(pod, path));
    errors
}

/// Validates the tolerations in a deprecated annotation, which holds them as JSON.
fn annotated_tolerations(text: &str, path: &FieldPath) -> ErrorList {
    let unreadable = |why: String| vec![FieldError::invalid(path, TOLERATIONS, why)];
    let mut list = match jsontree::parse(text.as_bytes()) {
        Ok(Value::Null) => return ErrorList::new(),
        Ok(list) => list,
        Err(error) => return unreadable(error.to_string()),
    };
    let spec = kubeschema::builtin().schema_named(PodSpec::TYPE_NAME);
    let field = spec.and_then(|spec| spec.object()?.field(PodSpec::TOLERATIONS.name()));
    match field.map(|(_, schema)| normalize(&mut list, schema)) {
        Some(Err(error)) => unreadable(error.to_string()),
        _ => tolerations(List::<Toleration>::read(Some(&list)), &path.child(TOLERATIONS)),
    }
}

/// Validates a pod spec. `pod` is the pod's name, or `None` for a template.
fn pod_spec(spec: PodSpec<'_>, pod: Option<&str>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if spec.termination_grace_period_seconds().is_none() {
        let path = path.child("terminationGracePeriodSeconds");
        errors.push(FieldError::required(&path, ""));
    }
    let (volumes, problems) = volumes::all(spec, pod, &path.child("volumes"));
    errors.extend(problems);
    let claims = spec.resource_claims().iter().map(PodResourceClaim::name);
    let claims = claims.filter(|name| !name.is_empty()).collect();
    errors.extend(resource_claims(spec, path));
    let context = PodContext {
        spec,
        volumes,
        claims,
    };
    errors.extend(containers::all(&context, path));
    errors.extend(resources::pod(spec, path));
    errors.extend(host_network_ports(spec, pod.is_some(), path));
    let policies = ["Always", "OnFailure", "Never"];
    errors.extend(check::one_of(spec, PodSpec::RESTART_POLICY, path, &policies));
    let policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    errors.extend(check::one_of(spec, PodSpec::DNS_POLICY, path, &policies));
    errors.extend(object_meta::validate_labels(
        spec.node_selector(),
        &path.child("nodeSelector"),
    ));
    errors.extend(security::pod(spec, path));
    errors.extend(affinity::affinity(spec.affinity(), &path.child("affinity")));
    errors.extend(dns_config(spec, &path.child("dnsConfig")));
    for (gate, path) in items(spec.readiness_gates(), &path.child("readinessGates")) {
        let path = path.child("conditionType");
        errors.extend(check::qualified_name(gate.condition_type(), &path));
    }
    errors.extend(scheduling_gates(spec, path));
    errors.extend(affinity::spread(spec, &path.child("topologySpreadConstraints")));
    errors.extend(single_fields(spec, path));
    errors.extend(tolerations(spec.tolerations(), &path.child("tolerations")));
    for (alias, path) in items(spec.host_aliases(), &path.child("hostAliases")) {
        errors.extend(check::ip(alias.ip(), &path.child("ip")));
        for (name, path) in items(alias.hostnames(), &path.child("hostnames")) {
            errors.extend(check::subdomain(name, &path));
        }
    }
    errors.extend(overhead(spec.overhead(), &path.child("overhead")));
    errors.extend(hostname_override(spec, path));
    errors.extend(platform::settings(spec, path));
    errors.extend(environment::file_volumes(spec, path));
    errors
}

/// Validates the fields of a pod spec that don't depend on other fields.
fn single_fields(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let names: [(_, check::Rule); 5] = [
        (PodSpec::SERVICE_ACCOUNT_NAME, check::subdomain),
        (PodSpec::NODE_NAME, check::subdomain),
        (PodSpec::HOSTNAME, check::label),
        (PodSpec::SUBDOMAIN, check::label),
        (PodSpec::PRIORITY_CLASS_NAME, check::subdomain),
    ];
    for (field, rule) in names {
        errors.extend(check::unless_empty(spec.get_as(field), &path.child(field), rule));
    }
    if let Some(name) = spec.runtime_class_name() {
        errors.extend(check::subdomain(name, &path.child("runtimeClassName")));
    }
    if let Some(seconds) = spec.active_deadline_seconds()
        && !(1..=i64::from(i32::MAX)).contains(&seconds)
    {
        let path = path.child("activeDeadlineSeconds");
        let why = "must be between 1 and 2147483647, inclusive";
        errors.push(FieldError::invalid(&path, seconds, why));
    }
    let field = PodSpec::PREEMPTION_POLICY;
    let policies = ["PreemptLowerPriority", "Never"];
    if spec.has(field) {
        errors.extend(check::one_of(spec, field, path, &policies));
    }
    if let Some(os) = spec.os().present() {
        match os.name() {
            "" => errors.push(FieldError::required(&path.child("os.name"), "cannot be empty")),
            name => errors.extend(supported(name, &path.child("os"), &["linux", "windows"])),
        }
    }
    errors
}

fn hostname_override(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    const MAX_LENGTH: usize = 64;
    let Some(name) = spec.hostname_override() else {
        return ErrorList::new();
    };
    let mut errors = ErrorList::new();
    let path = path.child("hostnameOverride");
    for field in [PodSpec::SET_HOSTNAME_AS_FQDN, PodSpec::HOST_NETWORK] {
        if spec.get_as(field) {
            let why = format!("may not be specified when {field} is true");
            errors.push(FieldError::forbidden(&path, why));
        }
    }
    if name.len() > MAX_LENGTH {
        errors.push(FieldError::too_long(&path, MAX_LENGTH));
    }
    errors.extend(check::subdomain(name, &path));
    errors
}

fn resource_claims(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut names = BTreeSet::new();
    for (claim, path) in items(spec.resource_claims(), &path.child("resourceClaims")) {
        let name = claim.name();
        if name.is_empty() || names.insert(name) {
            errors.extend(check::non_empty(name, &path.child("name"), check::label));
        } else {
            errors.push(FieldError::duplicate(&path.child("name"), name));
        }
        let direct = claim.resource_claim_name();
        let template = claim.resource_claim_template_name();
        if direct.is_some() == template.is_some() {
            let why = if direct.is_some() {
                "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"
            } else {
                "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"
            };
            errors.push(FieldError::invalid(&path, claim.raw().cloned(), why));
        }
        if let Some(name) = direct {
            errors.extend(check::subdomain(name, &path.child("resourceClaimName")));
        }
        if let Some(name) = template {
            errors.extend(check::subdomain(name, &path.child("resourceClaimTemplateName")));
        }
    }
    errors
}

/// With `hostNetwork`, `hostPort` must equal `containerPort`.
/// Pod templates may omit `hostPort`, because it is defaulted when the pod is created.
fn host_network_ports(spec: PodSpec<'_>, is_pod: bool, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if !spec.host_network() {
        return errors;
    }
    for (container, path) in items(spec.containers(), &path.child("containers")) {
        for (port, path) in items(container.ports(), &path.child("ports")) {
            let host = port.host_port();
            if host != port.container_port() && (is_pod || host != 0) {
                let why = "must match `containerPort` when `hostNetwork` is true";
                errors.push(FieldError::invalid(&path.child("hostPort"), host, why));
            }
        }
    }
    errors
}

/// The most nameservers that libc's resolver supports.
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_CHARS: usize = 2048;

fn dns_config(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let config = spec.dns_config();
    let servers = config.nameservers();
    let server_path = path.child("nameservers");
    if spec.dns_policy() == "None" {
        if !config.is_set() {
            let why = "must provide `dnsConfig` when `dnsPolicy` is None";
            return vec![FieldError::required(path, why)];
        }
        if servers.is_empty() {
            let why = "must provide at least one DNS nameserver when `dnsPolicy` is None";
            return vec![FieldError::required(&server_path, why)];
        }
    }
    if servers.len() > MAX_NAMESERVERS {
        let why = format!("must not have more than {MAX_NAMESERVERS} nameservers");
        errors.push(FieldError::invalid(&server_path, servers.as_slice(), why));
    }
    errors.extend(check::each(servers, &server_path, check::ip));
    let searches = config.searches();
    let search_path = path.child("searches");
    if searches.len() > MAX_SEARCHES {
        let why = format!("must not have more than {MAX_SEARCHES} search paths");
        errors.push(FieldError::invalid(&search_path, searches.as_slice(), why));
    }
    if searches.to_vec().join(" ").len() > MAX_SEARCH_CHARS {
        let why = format!(
            "must not have more than {MAX_SEARCH_CHARS} characters (including spaces) in the search list"
        );
        errors.push(FieldError::invalid(&search_path, searches.as_slice(), why));
    }
    for (search, path) in items(searches, &search_path).filter(|(search, _)| *search != ".") {
        errors.extend(search_domain(search.strip_suffix('.').unwrap_or(search), &path));
    }
    for (option, path) in items(config.options(), &path.child("options")) {
        if option.name().is_empty() {
            errors.push(FieldError::required(&path, "must not be empty"));
        }
    }
    errors
}

/// Unlike other DNS names, search domains may contain underscores (`IsDNS1123SubdomainWithUnderscore`).
fn search_domain(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if name.len() > names::SUBDOMAIN_MAX {
        let why = format!("must be no more than {} characters", names::SUBDOMAIN_MAX);
        errors.push(FieldError::invalid(path, name, why));
    }
    let is_label = |label: &str| security::is_word(label.strip_prefix('_').unwrap_or(label));
    if !name.split('.').all(is_label) {
        let why = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', \
                   and must start and end with an alphanumeric character (e.g. 'example.com', regex used for \
                   validation is '_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*')";
        errors.push(FieldError::invalid(path, name, why));
    }
    errors
}

fn scheduling_gates(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (gate, path) in items(spec.scheduling_gates(), &path.child("schedulingGates")) {
        errors.extend(check::qualified_name(gate.name(), &path));
        errors.extend(check::unique(&mut seen, gate.name(), &path));
    }
    errors
}
