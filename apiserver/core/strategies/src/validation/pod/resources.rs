//! Validates resource requests, limits and names
//! (`validateResourceRequirements` and `pkg/apis/core/helper/helpers.go`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::names;
use apiserver_objects_core::pod::{SpecResources, amounts};
use jsontree::Value;
use kuberules::resources::{Side, is_huge_page, is_pod_level};
use kubeview::core_v1::{PodSpec, ResourceRequirements};
use kubeview::{Map, Read, View};
use quantity::Quantity;

use super::super::check;

type ResourceList<'a> = Map<'a, &'a Value>;

/// Validates a container's requests, limits and claims.
pub(super) fn container(
    resources: ResourceRequirements<'_>,
    claims: &BTreeSet<&str>,
    path: &FieldPath,
) -> ErrorList {
    let mut errors = requirements(resources.requests(), resources.limits(), path, container_name);
    errors.extend(claim_names(resources, claims, &path.child("claims")));
    errors
}

/// Validates a pod's `overhead`, which upstream treats as limits.
pub(in super::super) fn overhead(amounts: ResourceList<'_>, path: &FieldPath) -> ErrorList {
    requirements(Map::read(None), amounts, path, container_name)
}

/// Validates pod-level requests and limits.
pub(super) fn pod(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let Some(resources) = spec.resources().present() else {
        return errors;
    };
    let path = path.child("resources");
    if spec.os().name() == "windows" {
        return vec![FieldError::forbidden(&path, "may not be set for a windows pod")];
    }
    if !resources.claims().is_empty() {
        let known = spec.resource_claims().iter().map(|claim| claim.name()).collect();
        errors.extend(claim_names(resources, &known, &path.child("claims")));
        let why = "claims may not be set for Resources at pod-level";
        errors.push(FieldError::forbidden(&path.child("claims"), why));
    }
    errors.extend(requirements(
        resources.requests(),
        resources.limits(),
        &path,
        pod_level_name,
    ));
    for (name, total) in SpecResources(spec).for_containers(Side::Requests) {
        if let Some(pod_amount) = amount(resources.requests(), &name).filter(|pod_amount| total > *pod_amount)
        {
            let why = format!("must be greater than or equal to aggregate container requests of {total}");
            let path = path.child("requests").key(&name);
            errors.push(FieldError::invalid(&path, pod_amount.to_string(), why));
        }
    }
    for (name, total) in SpecResources(spec).for_containers(Side::Limits) {
        let pod_amount = amount(resources.limits(), &name).filter(|_| is_huge_page(&name));
        if let Some(pod_amount) = pod_amount.filter(|pod_amount| total > *pod_amount) {
            let why = format!("must be greater than or equal to aggregate container limits of {total}");
            errors.push(FieldError::invalid(
                &path.child("limits").key(&name),
                pod_amount.to_string(),
                why,
            ));
        }
    }
    for (i, container) in spec.containers().iter().enumerate() {
        for (name, limit) in amounts(container.resources().limits()) {
            if let Some(pod_amount) =
                amount(resources.limits(), &name).filter(|pod_amount| limit > *pod_amount)
            {
                let path = path.child("containers").index(i).key(&name).child("limits");
                let why = format!("must be less than or equal to pod limits of {pod_amount}");
                errors.push(FieldError::invalid(&path, limit.to_string(), why));
            }
        }
    }
    errors
}

fn amount(list: ResourceList<'_>, name: &str) -> Option<Quantity> {
    Quantity::from_value(list.get(name)?).ok()
}

fn requirements<'a>(
    requests: ResourceList<'a>,
    limits: ResourceList<'a>,
    path: &FieldPath,
    check_name: fn(&str, &FieldPath) -> ErrorList,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut huge_pages = false;
    let mut compute = false;
    for (side, list) in [("limits", limits), ("requests", requests)] {
        let side_path = path.child(side);
        for (name, value) in list.iter() {
            let key_path = side_path.key(name);
            errors.extend(check_name(name, &key_path));
            huge_pages |= is_huge_page(name);
            compute |= matches!(name, "cpu" | "memory");
            let quantity = match check::quantity(value, &key_path) {
                Ok(quantity) => quantity,
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            };
            errors.extend(quantity_value(name, quantity, &key_path));
            if is_huge_page(name) && !is_whole_pages(name, quantity) {
                let why = format!("{quantity} is not positive integer multiple of {name}");
                errors.push(FieldError::invalid(&key_path, quantity.to_string(), why));
            }
            if side == "requests" {
                errors.extend(within_limit(limits, name, quantity, path));
            }
        }
    }
    if huge_pages && !compute {
        errors.push(FieldError::forbidden(path, "HugePages require cpu or memory"));
    }
    errors
}

fn within_limit(
    limits: ResourceList<'_>,
    name: &str,
    request: Quantity,
    path: &FieldPath,
) -> Option<FieldError> {
    let Some(limit) = amount(limits, name) else {
        let why = "Limit must be set for non overcommitable resources";
        return (!allows_overcommit(name)).then(|| FieldError::required(&path.child("limits"), why));
    };
    let why = if request != limit && !allows_overcommit(name) {
        format!("must be equal to {name} limit of {limit}")
    } else if request > limit {
        format!("must be less than or equal to {name} limit of {limit}")
    } else {
        return None;
    };
    Some(FieldError::invalid(
        &path.child("requests"),
        request.to_string(),
        why,
    ))
}

/// Checks that a quantity isn't negative, and is an integer if the resource is counted in whole units.
fn quantity_value(name: &str, quantity: Quantity, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if quantity.is_negative() {
        errors.push(FieldError::invalid(path, quantity.to_string(), check::NEGATIVE));
    }
    if is_counted(name) && !quantity.is_integer() {
        errors.push(FieldError::invalid(
            path,
            quantity.to_string(),
            "must be an integer",
        ));
    }
    errors
}

/// Validates every quantity in a map with [`quantity_value`].
pub(in super::super) fn quantities(list: ResourceList<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (name, value) in list.iter() {
        let path = path.key(name);
        match check::quantity(value, &path) {
            Ok(quantity) => errors.extend(quantity_value(name, quantity, &path)),
            Err(error) => errors.push(error),
        }
    }
    errors
}

fn claim_names(resources: ResourceRequirements<'_>, known: &BTreeSet<&str>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen: BTreeSet<(&str, &str)> = BTreeSet::new();
    for (i, claim) in resources.claims().iter().enumerate() {
        let path = path.index(i);
        let name = claim.name();
        let request = claim.request();
        if name.is_empty() {
            errors.push(FieldError::required(&path, ""));
            continue;
        }
        if !request.is_empty() {
            errors.extend(check::label(request, &path.child("request")));
        }
        // An entry without `request` uses the whole claim, so it overlaps with every other entry
        // for that claim.
        let overlaps = |(known, part): &(&str, &str)| {
            *known == name && (part.is_empty() || request.is_empty() || *part == request)
        };
        if seen.iter().any(overlaps) {
            errors.push(FieldError::duplicate(&path, name));
        }
        seen.insert((name, request));
        if !known.contains(name) {
            let mut error = FieldError::not_found(&path, name);
            "must be one of the names in pod.spec.resourceClaims".clone_into(&mut error.detail);
            if known.is_empty() {
                error.detail.push_str(" which is empty");
            } else {
                let names: Vec<&str> = known.iter().copied().collect();
                error.detail.push_str(&format!(": {}", names.join(", ")));
            }
            errors.push(error);
        }
    }
    errors
}

/// The standard resource names, which need no domain prefix.
const STANDARD: [&str; 20] = [
    "cpu",
    "memory",
    "ephemeral-storage",
    "requests.cpu",
    "requests.memory",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
    "pods",
    "resourcequotas",
    "services",
    "replicationcontrollers",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "storage",
    "requests.storage",
    "services.nodeports",
    "services.loadbalancers",
];

/// Checks that a resource name is a standard one or fully qualified.
pub(in super::super) fn resource_name(name: &str, path: &FieldPath) -> ErrorList {
    let errors = check::qualified_name(name, path);
    if !errors.is_empty() || name.contains('/') || is_standard(name) {
        return errors;
    }
    vec![FieldError::invalid(
        path,
        name,
        "must be a standard resource type or fully qualified",
    )]
}

fn is_standard(name: &str) -> bool {
    STANDARD.contains(&name) || is_huge_page(name) || name.starts_with("requests.hugepages-")
}

/// Checks that containers may request the resource `name`.
pub(in super::super) fn container_name(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = resource_name(name, path);
    let is_container_resource = matches!(name, "cpu" | "memory" | "ephemeral-storage") || is_huge_page(name);
    if !name.contains('/') && !is_container_resource {
        let why = "must be a standard resource for containers";
        errors.push(FieldError::invalid(path, name, why));
    } else if !names::is_native_resource(name) && !names::is_extended_resource(name) {
        let why = "doesn't follow extended resource name standard";
        errors.push(FieldError::invalid(path, name, why));
    }
    errors
}

fn pod_level_name(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = resource_name(name, path);
    if errors.is_empty() && !is_pod_level(name) {
        let supported = ["cpu", "hugepages-", "memory"];
        errors.push(FieldError::not_supported(path, name, &supported));
    }
    errors
}

/// Whether the resource can be overcommitted, so that its request may be below its limit.
pub(in super::super) fn allows_overcommit(name: &str) -> bool {
    names::is_native_resource(name) && !is_huge_page(name)
}

/// Whether the resource is counted in whole units.
fn is_counted(name: &str) -> bool {
    matches!(
        name,
        "pods"
            | "resourcequotas"
            | "services"
            | "replicationcontrollers"
            | "secrets"
            | "configmaps"
            | "persistentvolumeclaims"
            | "services.nodeports"
            | "services.loadbalancers"
    ) || names::is_extended_resource(name)
}

fn is_whole_pages(name: &str, quantity: Quantity) -> bool {
    let size = name
        .strip_prefix("hugepages-")
        .and_then(|size| size.parse::<Quantity>().ok());
    size.is_some_and(|size| size.value() > 0 && size.is_integer() && quantity.value() % size.value() == 0)
}
