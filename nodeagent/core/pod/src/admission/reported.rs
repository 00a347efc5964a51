//! Reads from a pod's status how far an earlier agent got with a resize.
//!
//! The status takes the place of the kubelet's checkpoints of allocated and actuated resources. Unlike a new
//! file, it is also there after an upgrade. A resize that was granted but not yet reported is decided again.

use super::resize::RESIZABLE;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use kuberules::resources::{self, Amounts, Options, parse};
use quantity::Quantity;
use std::collections::BTreeMap;

type List = Option<BTreeMap<String, ApiQuantity>>;

#[derive(Clone, Copy)]
enum Stage {
    Allocated,
    Actuated,
}

/// Returns the pod with the requests that the node has granted, unless it can't have been resized.
pub fn allocated(pod: &Pod) -> Option<Pod> {
    reported(pod, Stage::Allocated)
}

/// Returns the pod with the resources that its cgroups have, unless it can't have been resized.
pub(crate) fn actuated(pod: &Pod) -> Option<Pod> {
    reported(pod, Stage::Actuated)
}

/// A pod from a release without generations has the first one after its first resize.
fn may_be_resized(pod: &Pod, status: &PodStatus) -> bool {
    let mut conditions = status.conditions.iter().flatten();
    (pod.metadata.generation, status.observed_generation) != (Some(1), Some(1))
        || conditions.any(|c| c.type_.starts_with("PodResize"))
}

fn reported(pod: &Pod, stage: Stage) -> Option<Pod> {
    let status = pod.status.as_ref().filter(|status| may_be_resized(pod, status))?;
    let requests = |allocated: &List, actuated: &List| match stage {
        Stage::Allocated => parse(allocated.as_ref()),
        Stage::Actuated => parse(actuated.as_ref()),
    };
    let mut earlier = pod.clone();
    let spec = earlier.spec.as_mut()?;
    for container in spec
        .init_containers
        .iter_mut()
        .flatten()
        .chain(&mut spec.containers)
    {
        let mut all = status
            .init_container_statuses
            .iter()
            .chain(&status.container_statuses)
            .flatten();
        if let Some(status) = all.find(|status| status.name == container.name)
            && let (Some(own), Some(actual)) = (&mut container.resources, &status.resources)
        {
            let requests = requests(&status.allocated_resources, &actual.requests);
            for name in RESIZABLE {
                set(&mut own.requests, name, requests.get(name).copied());
                set(&mut own.limits, name, parse(actual.limits.as_ref()).remove(name));
            }
        }
    }
    if let Some(actual) = &status.resources {
        let requests = requests(&status.allocated_resources, &actual.requests);
        set_totals(&mut earlier, &requests, &parse(actual.limits.as_ref()));
    }
    Some(earlier)
}

/// Restores the pod-level resources from totals that include the overhead. A container that hasn't been
/// created has no resources in its status, so a pod-level request also holds back its resize.
fn set_totals(pod: &mut Pod, requests: &Amounts, limits: &Amounts) {
    let present = resources::requests(&*pod, Options::default());
    let Some(spec) = &mut pod.spec else { return };
    let overhead = parse(spec.overhead.as_ref());
    for name in RESIZABLE {
        let net =
            |totals: &Amounts| Some(*totals.get(name)? - overhead.get(name).copied().unwrap_or_default());
        if present.get(name) != requests.get(name) {
            let own = spec.resources.get_or_insert_default();
            set(&mut own.requests, name, Some(net(requests).unwrap_or_default()));
        }
        if let Some(own) = &mut spec.resources
            && own.limits.as_ref().is_some_and(|own| own.contains_key(name))
        {
            set(&mut own.limits, name, net(limits));
        }
    }
}

/// An equal amount keeps its notation, so that it doesn't look like a resize.
fn set(list: &mut List, name: &str, amount: Option<Quantity>) {
    if parse(list.as_ref()).remove(name) == amount {
        return;
    }
    let entries = list.get_or_insert_default();
    match amount {
        Some(amount) => entries.insert(name.to_owned(), ApiQuantity(amount.to_string())),
        None => entries.remove(name),
    };
    list.take_if(|entries| entries.is_empty());
}
