//! Finds the pods that belong together implicitly: those of one Service or controller.
//!
//! Follows upstream's `plugins/helper/spread.go`, `DefaultSelector`.

use crate::watches::Watches;
use scheduler_core::{PodInfo, Selector};

/// Selects the pods that `pod` should be spread with. `None` if it belongs to no Service or controller.
pub(crate) fn selector(watches: &Watches, pod: &PodInfo) -> Option<Selector> {
    let mut selector = Selector::default();
    for service in watches.services.store().list_namespace(&pod.namespace) {
        let labels = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let Some(labels) = labels.filter(|labels| !labels.is_empty()) else {
            continue;
        };
        let chosen = Selector::from_labels(labels);
        if chosen.matches(&pod.labels) {
            selector.extend(chosen);
        }
    }
    if let Some(chosen) = of_controller(watches, pod) {
        selector.extend(chosen);
    }
    (!selector.is_empty()).then_some(selector)
}

fn of_controller(watches: &Watches, pod: &PodInfo) -> Option<Selector> {
    let owner = pod.controller.as_ref()?;
    let key = format!("{}/{}", pod.namespace, owner.name);
    match owner.kind.as_str() {
        "ReplicaSet" => {
            let set = watches.replica_sets.store().get(&key)?;
            Some(Selector::from_label_selector(&set.spec.as_ref()?.selector))
        }
        "StatefulSet" => {
            let set = watches.stateful_sets.store().get(&key)?;
            Some(Selector::from_label_selector(&set.spec.as_ref()?.selector))
        }
        "ReplicationController" => {
            let set = watches.replication_controllers.store().get(&key)?;
            Some(Selector::from_labels(set.spec.as_ref()?.selector.as_ref()?))
        }
        _ => None,
    }
}
