//! The usage of a single object. The API server's admission counts in the same way; a test compares the two. Source:
//! `pkg/quota/v1/evaluator/core` (1.36).

use crate::object::MetaView;
use crate::pod_state;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaim, Pod, PodSpec, ResourceQuotaSpec, ResourceRequirements,
    ScopedResourceSelectorRequirement, Service,
};
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use quantity::Quantity;
use std::collections::BTreeMap;

/// The number of devices charged for `allocationMode: All`: the most that a claim can have.
const ALL_DEVICES: i64 = 32;

/// Amounts by quota resource name, such as `requests.cpu`.
pub type Usage = BTreeMap<String, Quantity>;

/// The quota usage of a pod and, if the pod is terminating, the time at which it stops counting.
pub fn of_pod(pod: &Pod, now: Timestamp) -> (Usage, Option<Timestamp>) {
    let one = Quantity::from_int(1);
    let mut usage = Usage::from([("count/pods".to_owned(), one)]);
    let until = gone_at(pod);
    if pod_state::is_finished(pod) || until.is_some_and(|until| until <= now) {
        return (usage, None);
    }
    usage.insert("pods".to_owned(), one);
    let Some(spec) = &pod.spec else {
        return (usage, until);
    };
    for (name, amount) in requests(pod, spec) {
        let stands_alone = is_native(&name);
        if stands_alone {
            usage.insert(name.clone(), amount);
        }
        usage.insert(format!("requests.{name}"), amount);
    }
    for (name, amount) in limits(spec) {
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") {
            usage.insert(format!("limits.{name}"), amount);
        }
    }
    (usage, until)
}

fn is_native(name: &str) -> bool {
    matches!(name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-")
}

/// When the grace period of a deleted pod ends. From then on, it doesn't count, so that a stuck pod doesn't block its
/// successor.
fn gone_at(pod: &Pod) -> Option<Timestamp> {
    let deleted = pod.metadata.deletion_timestamp.as_ref()?.0;
    let grace = SignedDuration::from_secs(pod.metadata.deletion_grace_period_seconds?);
    deleted.checked_add(grace).ok()
}

fn amounts(list: Option<&BTreeMap<String, Text>>) -> Usage {
    list.into_iter()
        .flatten()
        .filter_map(|(name, text)| Some((name.clone(), text.0.parse().ok()?)))
        .collect()
}

fn add(total: &mut Usage, more: Usage) {
    for (name, amount) in more {
        let sum = total.entry(name).or_insert(Quantity::from_int(0));
        *sum = *sum + amount;
    }
}

fn raise(total: &mut Usage, other: Usage) {
    for (name, amount) in other {
        let most = total.entry(name).or_insert(amount);
        *most = (*most).max(amount);
    }
}

/// Computes a pod's effective requests or limits. Containers run concurrently; init containers run one at a
/// time, alongside the sidecars that started before them.
fn total(spec: &PodSpec, of: impl Fn(&Container) -> Usage) -> Usage {
    let mut sum = Usage::new();
    for container in &spec.containers {
        add(&mut sum, of(container));
    }
    let (mut sidecars, mut most) = (Usage::new(), Usage::new());
    for container in spec.init_containers.iter().flatten() {
        let mut peak = of(container);
        if container.restart_policy.as_deref() == Some("Always") {
            add(&mut sum, peak.clone());
            add(&mut sidecars, peak);
            continue;
        }
        // Resources that only the sidecars use can be skipped here, because `sum` already covers them.
        for (name, amount) in &mut peak {
            if let Some(beside) = sidecars.get(name) {
                *amount = *amount + *beside;
            }
        }
        raise(&mut most, peak);
    }
    raise(&mut sum, most);
    sum
}

/// What a pod requests from its node.
pub fn requests(pod: &Pod, spec: &PodSpec) -> Usage {
    let of = |resources: Option<&ResourceRequirements>| {
        amounts(resources.and_then(|resources| resources.requests.as_ref()))
    };
    let lists = pod
        .status
        .iter()
        .flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    let statuses: BTreeMap<_, _> = lists
        .flatten()
        .flatten()
        .map(|status| (&status.name, status))
        .collect();
    let mut sum = total(spec, |container| {
        let mut asked = of(container.resources.as_ref());
        // While a pod is being resized, the larger value counts.
        if let Some(status) = statuses.get(&container.name) {
            raise(&mut asked, amounts(status.allocated_resources.as_ref()));
            raise(&mut asked, of(status.resources.as_ref()));
        }
        asked
    });
    sum.extend(of(spec.resources.as_ref()));
    add(&mut sum, amounts(spec.overhead.as_ref()));
    sum
}

fn limits(spec: &PodSpec) -> Usage {
    let of = |resources: Option<&ResourceRequirements>| {
        amounts(resources.and_then(|resources| resources.limits.as_ref()))
    };
    let mut sum = total(spec, |container| of(container.resources.as_ref()));
    sum.extend(of(spec.resources.as_ref()));
    // Overhead is added only to resources that have a limit.
    let overhead = amounts(spec.overhead.as_ref());
    let limited = overhead.into_iter().filter(|(name, _)| sum.contains_key(name));
    let limited: Usage = limited.collect();
    add(&mut sum, limited);
    sum
}

pub fn of_service(service: &Service) -> Usage {
    let one = Quantity::from_int(1);
    let mut usage = Usage::from([("count/services".to_owned(), one), ("services".to_owned(), one)]);
    let spec = service.spec.clone().unwrap_or_default();
    let ports = spec.ports.unwrap_or_default();
    let number = |count: usize| Quantity::from_int(i64::try_from(count).unwrap_or(i64::MAX));
    match spec.type_.as_deref() {
        Some("NodePort") => {
            usage.insert("services.nodeports".to_owned(), number(ports.len()));
        }
        Some("LoadBalancer") => {
            let given = ports
                .iter()
                .filter(|port| port.node_port.is_some_and(|port| port != 0));
            let count = if spec.allocate_load_balancer_node_ports == Some(false) {
                given.count()
            } else {
                ports.len()
            };
            usage.insert("services.nodeports".to_owned(), number(count));
            usage.insert("services.loadbalancers".to_owned(), one);
        }
        _ => {}
    }
    usage
}

pub fn of_claim(claim: &PersistentVolumeClaim) -> Usage {
    let one = Quantity::from_int(1);
    let mut usage = Usage::from([
        ("count/persistentvolumeclaims".to_owned(), one),
        ("persistentvolumeclaims".to_owned(), one),
    ]);
    let spec = claim.spec.as_ref();
    let class = claim
        .metadata
        .annotation("volume.beta.kubernetes.io/storage-class")
        .or(spec.and_then(|spec| spec.storage_class_name.as_deref()))
        .filter(|class| !class.is_empty());
    let of_class = |what: &str| class.map(|class| format!("{class}.storageclass.storage.k8s.io/{what}"));
    usage.extend(of_class("persistentvolumeclaims").map(|name| (name, one)));
    let requests = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    if let Some(storage) = amounts(requests).get("storage") {
        usage.extend(of_class("requests.storage").map(|name| (name, *storage)));
        usage.insert("requests.storage".to_owned(), *storage);
    }
    usage
}

/// The number of devices by class. If there are alternatives, the largest number for each class counts.
pub fn of_device_claim(claim: &ResourceClaim) -> Usage {
    let mut usage = Usage::from([(
        "count/resourceclaims.resource.k8s.io".to_owned(),
        Quantity::from_int(1),
    )]);
    let devices = claim.spec.devices.iter();
    for request in devices.flat_map(|devices| devices.requests.iter().flatten()) {
        let exactly = request.exactly.iter();
        let exactly = exactly.map(|one| (&one.device_class_name, &one.allocation_mode, one.count));
        let others = request.first_available.iter().flatten();
        let others = others.map(|one| (&one.device_class_name, &one.allocation_mode, one.count));
        let mut most = Usage::new();
        for (class, mode, count) in exactly.chain(others) {
            let count = match mode.as_deref() {
                Some("All") => ALL_DEVICES,
                _ => count.unwrap_or(0),
            };
            let name = format!("{class}.deviceclass.resource.k8s.io/devices");
            raise(&mut most, Usage::from([(name, Quantity::from_int(count))]));
        }
        add(&mut usage, most);
    }
    usage
}

/// Whether the quota's scopes include the pod. Source: `podMatchesScopeFunc`.
pub fn covers(quota: &ResourceQuotaSpec, pod: &Pod) -> bool {
    let plain = quota.scopes.iter().flatten();
    let plain = plain.map(|scope| ScopedResourceSelectorRequirement {
        scope_name: scope.clone(),
        operator: "Exists".to_owned(),
        values: None,
    });
    let selected = quota
        .scope_selector
        .iter()
        .flat_map(|selector| selector.match_expressions.iter().flatten().cloned());
    plain.chain(selected).all(|scope| in_scope(&scope, pod))
}

fn in_scope(scope: &ScopedResourceSelectorRequirement, pod: &Pod) -> bool {
    let spec = pod.spec.as_ref();
    let ends = spec.is_some_and(|spec| spec.active_deadline_seconds.is_some_and(|seconds| seconds >= 0));
    let quality = pod.status.as_ref().and_then(|status| status.qos_class.as_deref());
    let best_effort = quality == Some("BestEffort");
    match scope.scope_name.as_str() {
        "Terminating" => ends,
        "NotTerminating" => !ends,
        "BestEffort" => best_effort,
        "NotBestEffort" => !best_effort,
        "PriorityClass" => {
            let class = spec
                .and_then(|spec| spec.priority_class_name.clone())
                .filter(|class| !class.is_empty());
            let listed = class
                .as_ref()
                .is_some_and(|class| scope.values.iter().flatten().any(|value| value == class));
            match scope.operator.as_str() {
                "In" => listed,
                "NotIn" => !listed,
                "Exists" => class.is_some(),
                "DoesNotExist" => class.is_none(),
                _ => false,
            }
        }
        "CrossNamespacePodAffinity" => spec.is_some_and(reaches_other_namespaces),
        _ => false,
    }
}

fn reaches_other_namespaces(spec: &PodSpec) -> bool {
    let Some(affinity) = &spec.affinity else {
        return false;
    };
    let (with, against) = (
        affinity.pod_affinity.as_ref(),
        affinity.pod_anti_affinity.as_ref(),
    );
    let required = with
        .and_then(|with| with.required_during_scheduling_ignored_during_execution.as_ref())
        .into_iter()
        .chain(against.and_then(|against| {
            against
                .required_during_scheduling_ignored_during_execution
                .as_ref()
        }))
        .flatten();
    let preferred = with
        .and_then(|with| with.preferred_during_scheduling_ignored_during_execution.as_ref())
        .into_iter()
        .chain(against.and_then(|against| {
            against
                .preferred_during_scheduling_ignored_during_execution
                .as_ref()
        }))
        .flatten()
        .map(|weighted| &weighted.pod_affinity_term);
    required.chain(preferred).any(|term| {
        term.namespace_selector.is_some() || term.namespaces.as_ref().is_some_and(|all| !all.is_empty())
    })
}
