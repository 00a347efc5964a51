//! Validates an update of a pod's `status` subresource (`ValidatePodStatusUpdate`).

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::core_v1::{
    Container, ContainerRestartRule, ContainerStatus, Pod, PodExtendedResourceClaimStatus, PodSpec,
    PodStatus, ResourceStatus,
};
use kubeview::{List, View};

use super::super::check;
use super::update::fixed_annotations;
use crate::validation::check::{items, supported};

/// Checks what a status update changes.
pub(in super::super) fn status(new: &Value, old: &Value) -> ErrorList {
    let (new, old, path) = (Pod::new(new), Pod::new(old), FieldPath::new("status"));
    let mut errors = fixed_annotations(new, old);
    let spec = old.spec();
    let now = new.status();
    let before = old.status();
    let nominated = now.nominated_node_name();
    if !nominated.is_empty() && nominated != before.nominated_node_name() {
        let path = path.child("nominatedNodeName");
        errors.extend(check::subdomain(nominated, &path));
        if !spec.node_name().is_empty() {
            let why = "may not be set on pods that are already bound to a node";
            errors.push(FieldError::forbidden(&path, why));
        }
    }
    errors.extend(check::immutable(now, before, &[PodStatus::QOS_CLASS], &path));
    let rules = || spec.all_containers().flat_map(Container::restart_policy_rules);
    let restarts_all = LazyCell::new(|| rules().any(|rule| rule.action() == "RestartAllContainers"));
    for list in lists() {
        let running = now.get_as::<List<ContainerStatus>>(list).iter();
        let running = running.filter(|status| !status.state().terminated().is_set());
        let running: BTreeSet<&str> = running.map(ContainerStatus::name).collect();
        for (i, status) in before.get_as::<List<ContainerStatus>>(list).iter().enumerate() {
            let ended = status.state().terminated();
            if !ended.is_set() || !running.contains(status.name()) {
                continue;
            }
            let restarts = |container| may_restart(container, spec, ended.exit_code());
            if !containers(spec, list.name())
                .is_some_and(|all| *restarts_all || named(all, status.name()).is_some_and(restarts))
            {
                let why = "may not be transitioned to non-terminated state";
                errors.push(FieldError::forbidden(
                    &path.child(list).index(i).child("state"),
                    why,
                ));
            }
        }
    }
    errors
}

type Containers<'a> = List<'a, Container<'a>>;

fn lists<'a>() -> [kubeview::Field<PodStatus<'a>>; 3] {
    [
        PodStatus::CONTAINER_STATUSES,
        PodStatus::INIT_CONTAINER_STATUSES,
        PodStatus::EPHEMERAL_CONTAINER_STATUSES,
    ]
}

/// Returns the containers of one of the [`lists`], except for ephemeral ones, which have neither restarts nor
/// resources. This parses the spec, which most updates don't need.
fn containers<'a>(spec: PodSpec<'a>, list: &str) -> Option<Containers<'a>> {
    if list == PodStatus::CONTAINER_STATUSES.name() {
        return Some(spec.containers());
    }
    (list == PodStatus::INIT_CONTAINER_STATUSES.name()).then(|| spec.init_containers())
}

fn named<'a>(containers: Containers<'a>, name: &str) -> Option<Container<'a>> {
    containers.iter().find(|container| container.name() == name)
}

/// Whether a container is restarted after it has exited with `code` (`ContainerShouldRestart`).
fn may_restart(container: Container<'_>, spec: PodSpec<'_>, code: i64) -> bool {
    let matches = |rule: ContainerRestartRule<'_>| {
        let codes = rule.exit_codes();
        codes.values().iter().any(|listed| listed == code) == (codes.operator() == "In")
    };
    container.restart_policy_rules().iter().any(matches)
        || match container.restart_policy().unwrap_or(spec.restart_policy()) {
            "Never" => false,
            "OnFailure" => code != 0,
            _ => true,
        }
}

/// Validates a pod's status by itself, and the annotations that a status update may change too.
pub(in super::super) fn contents(pod: &Value) -> ErrorList {
    let pod = Pod::new(pod);
    let path = FieldPath::new("status");
    let spec = pod.spec();
    let status = pod.status();
    let mut errors = super::annotations(pod.cast(), &FieldPath::new("metadata.annotations"));
    for (condition, path) in items(status.conditions(), &path.child("conditions")) {
        errors.extend(generation(condition.observed_generation(), &path));
        errors.extend(check::qualified_name(condition.type_(), &path.child("Type")));
    }
    errors.extend(generation(status.observed_generation(), &path));
    errors.extend(claims(status, spec, &path));
    if let Some(claim) = status.extended_resource_claim_status().present() {
        errors.extend(extended_claim(
            claim,
            spec,
            &path.child("extendedResourceClaimStatus"),
        ));
    }
    let pod_ips: Vec<&str> = status.pod_ips().iter().map(|item| item.ip()).collect();
    errors.extend(addresses(&pod_ips, &path.child("podIPs")));
    let host_ips: Vec<&str> = status.host_ips().iter().map(|item| item.ip()).collect();
    if let Some(&first) = host_ips.first().filter(|first| **first != status.host_ip()) {
        let path = path.child("hostIPs[0].ip");
        errors.push(FieldError::invalid(&path, first, "must be equal to `hostIP`"));
    }
    errors.extend(addresses(&host_ips, &path.child("hostIPs")));
    for list in lists() {
        for (status, path) in items(status.get_as::<List<ContainerStatus>>(list), &path.child(list)) {
            errors.extend(user(status, spec, &path));
            let resources = status.allocated_resources_status();
            if resources.is_empty() {
                continue;
            }
            let path = path.child("allocatedResourcesStatus");
            match containers(spec, list.name()).map(|all| named(all, status.name())) {
                Some(container) => errors.extend(check::each(resources, &path, |resource, path| {
                    resource_health(resource, container, path)
                })),
                None => errors.push(FieldError::forbidden(
                    &path,
                    "must not be specified in container status",
                )),
            }
        }
    }
    errors
}

fn generation(observed: i64, path: &FieldPath) -> Option<FieldError> {
    let why = "must be a non-negative integer";
    (observed < 0).then(|| FieldError::invalid(&path.child("observedGeneration"), observed, why))
}

fn addresses(addresses: &[&str], path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (i, address) in addresses.iter().enumerate() {
        errors.extend(check::ip(address, &path.index(i)));
    }
    let ipv6 = addresses.iter().filter(|address| address.contains(':')).count();
    if addresses.len() > 2 || (addresses.len() == 2 && ipv6 != 1) {
        let why = "may specify no more than one IP for each IP family";
        errors.push(FieldError::invalid(path, addresses, why));
    }
    errors
}

fn claims(status: PodStatus<'_>, spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    let known = LazyCell::new(|| {
        spec.resource_claims()
            .iter()
            .map(|claim| claim.name())
            .collect::<BTreeSet<_>>()
    });
    for (claim, path) in items(
        status.resource_claim_statuses(),
        &path.child("resourceClaimStatuses"),
    ) {
        if !known.contains(claim.name()) {
            let why = "must match the name of an entry in `spec.resourceClaims`";
            errors.push(FieldError::invalid(&path.child("name"), claim.name(), why));
        }
        errors.extend(check::unique(&mut seen, claim.name(), &path.child("name")));
        if let Some(name) = claim.resource_claim_name() {
            errors.extend(check::subdomain(name, &path.child("resourceClaimName")));
        }
    }
    errors
}

fn extended_claim(
    claim: PodExtendedResourceClaimStatus<'_>,
    spec: PodSpec<'_>,
    path: &FieldPath,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    let containers = spec.init_containers().iter().chain(spec.containers());
    let containers: BTreeMap<_, _> = containers
        .map(|container| (container.name(), container))
        .collect();
    let list_path = path.child("requestMappings");
    if claim.request_mappings().is_empty() {
        errors.push(FieldError::required(
            &list_path,
            "at least one request mapping is required",
        ));
    }
    for (mapping, at) in items(claim.request_mappings(), &list_path) {
        let container = mapping.container_name();
        let resource = mapping.resource_name();
        match containers.get(container) {
            Some(found) if found.resources().requests().contains_key(resource) => {}
            Some(_) => {
                let why = "must match the extended resource name of an entry in \
                           spec.initContainers.resources.requests or spec.containers.resources.requests";
                errors.push(FieldError::invalid(&at.child("resourceName"), resource, why));
            }
            None => {
                let why =
                    "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                errors.push(FieldError::invalid(&at.child("containerName"), container, why));
            }
        }
        // As in upstream, this path lacks the mapping.
        errors.extend(check::label(mapping.request_name(), &path.child("requestName")));
        let key = [
            ("containerName", container),
            ("resourceName", resource),
            ("requestName", mapping.request_name()),
        ];
        if !seen.insert(key) {
            errors.extend(key.map(|(field, value)| FieldError::duplicate(&at.child(field), value)));
        }
    }
    errors.extend(check::non_empty(
        claim.resource_claim_name(),
        &path.child("resourceClaimName"),
        check::subdomain,
    ));
    errors
}

fn user(status: ContainerStatus<'_>, spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let Some(user) = status.user().linux().present() else {
        return ErrorList::new();
    };
    let path = path.child("user.linux");
    if spec.os().name() == "windows" {
        return vec![FieldError::forbidden(&path, "cannot be set for a windows pod")];
    }
    let mut errors: Vec<_> = check::id_in_range(user.uid(), &path.child("uid"))
        .into_iter()
        .collect();
    errors.extend(check::id_in_range(user.gid(), &path.child("gid")));
    errors.extend(check::each(
        user.supplemental_groups(),
        &path.child("supplementalGroups"),
        check::id_in_range,
    ));
    errors
}

fn resource_health(
    status: ResourceStatus<'_>,
    container: Option<Container<'_>>,
    path: &FieldPath,
) -> ErrorList {
    const MAX_MESSAGE: usize = 1024;
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    if let Some(resources) = container.map(Container::resources) {
        let (is_known, why) = match status.name().strip_prefix("claim:") {
            Some(name) => {
                let wanted = name.split_once('/').unwrap_or((name, ""));
                (
                    resources
                        .claims()
                        .iter()
                        .any(|claim| (claim.name(), claim.request()) == wanted),
                    "must match one of the container's resource claims in a format 'claim:<claimName>/<request>' or \
                     'claim:<claimName>' if request is empty",
                )
            }
            None => (
                resources.requests().contains_key(status.name()),
                "must match one of the container's resource requests",
            ),
        };
        errors.extend((!is_known).then(|| FieldError::invalid(&path.child("name"), status.name(), why)));
    }
    for (device, path) in items(status.resources(), &path.child("resources")) {
        errors.extend(supported(
            device.health(),
            &path.child("health"),
            &["Healthy", "Unhealthy", "Unknown"],
        ));
        match device.message().map(str::len) {
            Some(0) => errors.push(FieldError::required(
                &path.child("message"),
                "must be non-empty if specified",
            )),
            None | Some(1..=MAX_MESSAGE) => {}
            Some(_) => errors.push(FieldError::too_long(&path.child("message"), MAX_MESSAGE)),
        }
        errors.extend(check::unique(
            &mut seen,
            device.resource_id(),
            &path.child("resourceID"),
        ));
    }
    errors
}
