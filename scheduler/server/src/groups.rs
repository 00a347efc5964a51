//! Finds the pods that belong together implicitly: those of one Service or controller.
//!
//! Follows upstream's `plugins/helper/spread.go`, `DefaultSelector`.

use crate::service_selector::selecting;
use crate::watches::Watches;
use scheduler_core::{PodInfo, Selector};

/// Selects the pods that `pod` should be spread with. `None` if it belongs to no Service or controller.
pub(crate) fn selector(watches: &Watches, pod: &PodInfo) -> Option<Selector> {
    let mut selector = Selector::default();
    for for_service in selecting(&watches.services_by_selector(), pod) {
        selector.extend(for_service);
    }
    if let Some(chosen) = for_controller(watches, pod) {
        selector.extend(chosen);
    }
    (!selector.is_empty()).then_some(selector)
}

fn for_controller(watches: &Watches, pod: &PodInfo) -> Option<Selector> {
    let owner = pod.controller.as_ref()?;
    let owners = match owner.kind.as_str() {
        "ReplicaSet" => &watches.replica_sets,
        "StatefulSet" => &watches.stateful_sets,
        "ReplicationController" => &watches.replication_controllers,
        _ => return None,
    };
    let selector = owners.store().get(&format!("{}/{}", pod.namespace, owner.name))?;
    Some(Selector::clone(&selector))
}
