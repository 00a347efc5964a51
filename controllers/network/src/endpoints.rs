//! Endpoints and EndpointSlices: the destinations of a Service's traffic.

mod legacy;
mod mirror;
mod pods;
mod service_slices;
mod serving;
mod slices;
mod subsets;
#[cfg(test)]
mod tests;
mod topology;
mod trigger_time;

pub use legacy::EndpointsController;
pub use mirror::EndpointSliceMirroringController;
pub use pods::selects;
pub use service_slices::{EndpointSliceController, SERVICE_NAME, service_of};

use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Selectors, Urgency, Watches};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kubeclient::Change;
use service_slices::MANAGED_BY;

/// Requeues the Services that selected a pod before its change, and those that select it now.
/// `is_bypassed` says whether a Service's traffic avoids a terminating pod, even if that is
/// published as serving.
fn watch_pods(
    watches: &mut Watches<'_>,
    pods: &Cache<Pod>,
    services: &Cache<Service>,
    is_bypassed: impl Fn(&Service, &Pod) -> bool + Send + Sync + 'static,
) {
    let services = Selectors::new(services);
    watches.paced_by_key(pods, move |change| {
        let urgency = urgency(change);
        if urgency == Urgency::Never {
            return Vec::new();
        }
        let mut states: Vec<_> = [&change.old, &change.new].into_iter().flatten().collect();
        states.dedup_by(|a, b| a.metadata.labels == b.metadata.labels);
        let mut keys = Vec::new();
        for pod in states {
            let candidates = services.candidates(&pod.metadata);
            for service in candidates.iter().filter(|service| selects(service, pod)) {
                let waits = moves_no_traffic(change, service, || is_bypassed(service, pod));
                keys.push((
                    Key::from_meta(&service.metadata),
                    if waits { Urgency::Later } else { urgency },
                ));
            }
        }
        keys
    });
}

/// Whether the pod gets none of the Service's traffic, both before and after the change.
fn moves_no_traffic(change: &Change<Pod>, service: &Service, is_bypassed: impl FnOnce() -> bool) -> bool {
    let old = change.old.as_deref();
    let new = change.new.as_deref();
    let spec = service.spec.as_ref();
    let was_unused = || !old.is_some_and(pod_state::is_ready) && !new.is_some_and(pod_state::is_ready);
    spec.and_then(|spec| spec.publish_not_ready_addresses) != Some(true)
        && (pod_state::is_starting(old, new)
            || (pod_state::was_terminating(old, new) && (was_unused() || is_bypassed())))
}

/// The Services for which `manager` kept a slice before its change, or keeps it now.
fn services_of_slice(change: &Change<EndpointSlice>, manager: &str) -> Vec<Key> {
    let states = [&change.old, &change.new].into_iter().flatten();
    let managed = states.filter(|slice| slice.metadata.label(MANAGED_BY) == Some(manager));
    let mut keys: Vec<_> = managed.filter_map(|slice| service_of(slice)).collect();
    keys.dedup();
    keys
}

fn services_of(services: &Selectors<Service>, pod: &Pod) -> Vec<Key> {
    let candidates = services.candidates(&pod.metadata);
    let selecting = candidates.iter().filter(|service| selects(service, pod));
    selecting
        .map(|service| Key::from_meta(&service.metadata))
        .collect()
}

/// A pod that starts may wait for others. A pod that must get no more traffic may not.
fn urgency(change: &Change<Pod>) -> Urgency {
    let lacks_address = |pod: &Pod| pod_state::is_active(pod) && pods::addresses(pod).is_empty();
    match (change.old.as_deref(), change.new.as_deref()) {
        (_, Some(new)) if lacks_address(new) && change.old.as_deref().is_none_or(lacks_address) => {
            Urgency::Never
        }
        (None, Some(_)) => Urgency::Soon,
        (Some(old), Some(new)) if !pods::matters(old, new) => Urgency::Never,
        (Some(old), Some(new)) => match (pods::addresses(old), pods::addresses(new)) {
            (before, after) if !before.is_empty() && before != after => Urgency::Now,
            _ if Urgency::for_pod(change) == Urgency::Now => Urgency::Now,
            _ => Urgency::Soon,
        },
        (_, None) => Urgency::Now,
    }
}
