//! Endpoints and EndpointSlices: the destinations of a Service's traffic.

mod legacy;
mod mirror;
mod pods;
mod service_slices;
mod slices;
#[cfg(test)]
mod tests;
mod topology;
mod trigger_time;

pub use legacy::EndpointsController;
pub use mirror::EndpointSliceMirroringController;
pub use pods::selects;
pub use service_slices::{EndpointSliceController, SERVICE_NAME, service_of};

use crate::object::MetaView;
use crate::runner::{Cache, Watches};
use k8s_openapi::api::core::v1::{Pod, Service};

/// Requeues the Services that selected a pod before its change, and those that select it now.
fn watch_pods(watches: &mut Watches<'_>, pods: &Cache<Pod>, services: &Cache<Service>) {
    let services = services.clone();
    watches.on(pods, move |change| {
        let states: Vec<&Pod> = [&change.old, &change.new]
            .into_iter()
            .flatten()
            .map(AsRef::as_ref)
            .collect();
        if let [old, new] = states.as_slice()
            && !pods::matters(old, new)
        {
            return Vec::new();
        }
        let Some(namespace) = states.first().map(|pod| pod.metadata.namespace()) else {
            return Vec::new();
        };
        services.keys_in(namespace, |service| {
            states.iter().any(|pod| pods::selects(service, pod))
        })
    });
}
