//! The total requests and limits of a pod. Source: `component-helpers/resource/helpers.go`.

#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::{self, Pod, PodStatus, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource;
use quantity::Quantity;
use std::collections::BTreeMap;

/// Quantities by resource name (`ResourceList`).
pub type Amounts = BTreeMap<String, Quantity>;

/// Selects either the `requests` or the `limits` of `ResourceRequirements`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Requests,
    Limits,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerKind {
    Regular,
    /// An init container that runs to completion.
    Init,
    /// An init container that keeps running.
    Sidecar,
}

/// The requests or the limits of a container.
#[derive(Debug, Clone)]
pub struct Container<'a> {
    pub name: &'a str,
    pub kind: ContainerKind,
    pub amounts: Amounts,
}

/// The parts of a pod that its totals and its QoS class depend on.
pub trait PodResources {
    /// Returns the regular containers, and then the init containers in their order.
    fn containers(&self, side: Side) -> impl Iterator<Item = Container<'_>>;

    /// Returns the requests or the limits in `spec.resources`.
    fn pod_level(&self, side: Side) -> Amounts;

    fn overhead(&self) -> Amounts;

    /// Returns the status, which only [`Options::use_status`] reads.
    fn status(&self) -> Option<&PodStatus> {
        None
    }
}

/// What a total includes (`PodResourcesOptions`). By default, that is the spec with its overhead.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options<'a> {
    /// Whether to use the largest of a container's desired, allocated and actual amounts, which differ during
    /// a resize. The desired amounts are ignored if the resize is infeasible.
    pub use_status: bool,
    /// Extends `use_status` to pod-level resources.
    pub use_pod_level_status: bool,
    pub skip_pod_level: bool,
    pub exclude_overhead: bool,
    /// Whether a missing request defaults to the limit.
    /// This is for pods that no API server has defaulted, such as static pods.
    pub requests_from_limits: bool,
    /// The default amount of each listed resource, for containers that don't specify that resource.
    pub container_defaults: &'a [(&'a str, Quantity)],
}

/// Returns the pod's total requests (`PodRequests`).
pub fn requests(pod: &impl PodResources, options: Options<'_>) -> Amounts {
    total(pod, Side::Requests, options)
}

/// Returns the pod's total limits (`PodLimits`). Containers without a limit add nothing.
pub fn limits(pod: &impl PodResources, options: Options<'_>) -> Amounts {
    total(pod, Side::Limits, options)
}

fn total(pod: &impl PodResources, side: Side, options: Options<'_>) -> Amounts {
    let resize = Resize::new(pod.status().filter(|_| options.use_status), side);
    let from_limits = options.requests_from_limits && side == Side::Requests;
    let mut limits = from_limits.then(|| pod.containers(Side::Limits));
    let mut total = aggregate(pod.containers(side).map(|mut container| {
        if let Some(limits) = limits.as_mut().and_then(Iterator::next) {
            fill(&mut container.amounts, limits.amounts);
        }
        resize.apply_to_container(&mut container);
        let defaults = options.container_defaults.iter();
        let defaults = defaults.map(|&(name, amount)| (name.to_owned(), amount));
        fill(&mut container.amounts, defaults);
        container
    }));
    if !options.skip_pod_level {
        let mut desired = pod.pod_level(side);
        if from_limits {
            fill(&mut desired, pod.pod_level(Side::Limits));
        }
        if options.use_pod_level_status {
            resize.apply_to_pod(&mut desired);
        }
        total.extend(desired.into_iter().filter(|(name, _)| is_pod_level(name)));
    }
    if !options.exclude_overhead {
        let mut overhead = pod.overhead();
        if side == Side::Limits {
            // Overhead is added only to existing limits, so that a resource without a limit stays unlimited.
            overhead.retain(|name, _| total.get(name).is_some_and(|limit| !limit.is_zero()));
        }
        add(&mut total, overhead);
    }
    total
}

/// Returns the peak amount of each resource that the containers need at any one time. Regular containers and
/// sidecars run together. An init container runs beside the sidecars that started before it.
fn aggregate<'a>(containers: impl Iterator<Item = Container<'a>>) -> Amounts {
    let mut running = Amounts::new();
    let mut sidecars = Amounts::new();
    let mut starting = Amounts::new();
    for mut container in containers {
        match container.kind {
            ContainerKind::Regular => add(&mut running, container.amounts),
            ContainerKind::Sidecar => add(&mut sidecars, container.amounts),
            ContainerKind::Init => {
                // Resources that only sidecars use are skipped here, because the running pod's
                // total includes them.
                for (name, amount) in &mut container.amounts {
                    *amount = *amount + sidecars.get(name).copied().unwrap_or_default();
                }
                raise(&mut starting, container.amounts);
            }
        }
    }
    add(&mut running, sidecars);
    raise(&mut running, starting);
    running
}

/// What the pod's status says about an in-place resize.
struct Resize<'a> {
    side: Side,
    status: Option<&'a PodStatus>,
    containers: BTreeMap<&'a str, &'a v1::ContainerStatus>,
    is_infeasible: bool,
}

impl<'a> Resize<'a> {
    fn new(status: Option<&'a PodStatus>, side: Side) -> Self {
        let lists = status.map(|status| [&status.container_statuses, &status.init_container_statuses]);
        let containers = lists.into_iter().flatten().flatten().flatten();
        let conditions = status.and_then(|status| status.conditions.as_ref());
        let mut conditions = conditions.into_iter().flatten();
        let pending = conditions.find(|condition| condition.type_ == "PodResizePending");
        Self {
            side,
            status,
            containers: containers.map(|status| (status.name.as_str(), status)).collect(),
            is_infeasible: pending.is_some_and(|pending| pending.reason.as_deref() == Some("Infeasible")),
        }
    }

    fn apply_to_container(&self, container: &mut Container<'_>) {
        if container.kind != ContainerKind::Init
            && let Some(status) = self.containers.get(container.name)
            && let Some(actual) = &status.resources
        {
            self.apply(
                &mut container.amounts,
                actual,
                status.allocated_resources.as_ref(),
            );
        }
    }

    /// Adjusts the pod-level amounts in `desired` for a resize.
    /// Resources that aren't in `desired` aren't added.
    fn apply_to_pod(&self, desired: &mut Amounts) {
        if let Some(status) = self.status
            && let Some(actual) = &status.resources
        {
            let mut effective = desired.clone();
            self.apply(&mut effective, actual, status.allocated_resources.as_ref());
            for (name, amount) in desired {
                *amount = effective.get(name).copied().unwrap_or_default();
            }
        }
    }

    fn apply(&self, desired: &mut Amounts, actual: &ResourceRequirements, allocated: Option<&ResourceList>) {
        if self.is_infeasible {
            desired.clear();
        }
        raise(desired, side_of(Some(actual), self.side));
        if self.side == Side::Requests {
            raise(desired, parse(allocated));
        }
    }
}

/// Whether the resource can be set at pod level (`IsSupportedPodLevelResource`).
pub fn is_pod_level(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || is_huge_page(name)
}

pub fn is_huge_page(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Whether the pod has a pod-level request or limit (`IsPodLevelResourcesSet`).
pub fn has_pod_level(pod: &impl PodResources) -> bool {
    let is_set = |side| pod.pod_level(side).keys().any(|name| is_pod_level(name));
    is_set(Side::Requests) || is_set(Side::Limits)
}

/// Adds `more` to `total`, resource by resource.
pub fn add(total: &mut Amounts, more: Amounts) {
    for (name, amount) in more {
        let sum = total.entry(name).or_default();
        *sum = *sum + amount;
    }
}

/// Raises each amount in `total` to at least the one in `least`.
pub(crate) fn raise(total: &mut Amounts, least: impl IntoIterator<Item = (String, Quantity)>) {
    for (name, amount) in least {
        let most = total.entry(name).or_insert(amount);
        *most = amount.max(*most);
    }
}

/// Inserts the entry from `defaults` for each resource that `amounts` lacks.
fn fill(amounts: &mut Amounts, defaults: impl IntoIterator<Item = (String, Quantity)>) {
    for (name, amount) in defaults {
        amounts.entry(name).or_insert(amount);
    }
}

type ResourceList = BTreeMap<String, resource::Quantity>;

/// Parses a resource list. Invalid quantities, which the API server rejects, are skipped.
pub fn parse(list: Option<&ResourceList>) -> Amounts {
    let entries = list.into_iter().flatten();
    entries
        .filter_map(|(name, text)| Some((name.clone(), text.0.trim().parse().ok()?)))
        .collect()
}

fn side_of(resources: Option<&ResourceRequirements>, side: Side) -> Amounts {
    parse(resources.and_then(|resources| match side {
        Side::Requests => resources.requests.as_ref(),
        Side::Limits => resources.limits.as_ref(),
    }))
}

impl PodResources for Pod {
    fn containers(&self, side: Side) -> impl Iterator<Item = Container<'_>> {
        let regular = self.spec.iter().flat_map(|spec| &spec.containers);
        let regular = regular.map(|container| (container, ContainerKind::Regular));
        let init = self
            .spec
            .iter()
            .flat_map(|spec| spec.init_containers.iter().flatten());
        let init = init.map(|container| match container.restart_policy.as_deref() {
            Some("Always") => (container, ContainerKind::Sidecar),
            _ => (container, ContainerKind::Init),
        });
        regular.chain(init).map(move |(container, kind)| Container {
            name: &container.name,
            kind,
            amounts: side_of(container.resources.as_ref(), side),
        })
    }

    fn pod_level(&self, side: Side) -> Amounts {
        side_of(self.spec.as_ref().and_then(|spec| spec.resources.as_ref()), side)
    }

    fn overhead(&self) -> Amounts {
        parse(self.spec.as_ref().and_then(|spec| spec.overhead.as_ref()))
    }

    fn status(&self) -> Option<&PodStatus> {
        self.status.as_ref()
    }
}
