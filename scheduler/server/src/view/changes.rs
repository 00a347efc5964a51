//! Applies the changes that the watches reported.

use super::{View, freed_by_pod};
use crate::watches::Watches;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass};
use kubeclient::{Change, Changes};
use scheduler_core::{Attachment, Capacity, Claim, Class, Limits, NodeInfo, Plugins, PodInfo, Volume};
use std::sync::Arc;

/// How many changes of pods are applied before other tasks may run.
const PODS_PER_TURN: usize = 512;

/// The watches whose events the loop handles. The other informers are only used as caches.
pub(super) struct Subscriptions {
    pods: Changes<PodInfo>,
    nodes: Changes<Option<NodeInfo>>,
    namespaces: Changes<Namespace>,
    claims: Changes<PersistentVolumeClaim>,
    volumes: Changes<PersistentVolume>,
    classes: Changes<StorageClass>,
    storage_nodes: Changes<CSINode>,
    storage_drivers: Changes<CSIDriver>,
    attachments: Changes<Attachment>,
    capacities: Changes<CSIStorageCapacity>,
    budgets: Changes<PodDisruptionBudget>,
    device_claims: Changes<ResourceClaim>,
    device_classes: Changes<DeviceClass>,
    device_slices: Changes<ResourceSlice>,
}

impl Subscriptions {
    pub(super) fn new(watches: &Watches) -> Self {
        Self {
            pods: watches.pods.subscribe(),
            nodes: watches.nodes.subscribe(),
            namespaces: watches.namespaces.subscribe(),
            claims: watches.claims.subscribe(),
            volumes: watches.volumes.subscribe(),
            classes: watches.classes.subscribe(),
            storage_nodes: watches.storage_nodes.subscribe(),
            storage_drivers: watches.storage_drivers.subscribe(),
            attachments: watches.attachments.subscribe(),
            capacities: watches.capacities.subscribe(),
            budgets: watches.budgets.subscribe(),
            device_claims: watches.device_claims.subscribe(),
            device_classes: watches.device_classes.subscribe(),
            device_slices: watches.device_slices.subscribe(),
        }
    }

    /// Waits until there is a change to apply.
    pub(super) async fn ready(&mut self) {
        tokio::select! {
            biased;
            () = self.pods.ready() => {}
            () = self.nodes.ready() => {}
            () = self.namespaces.ready() => {}
            () = self.claims.ready() => {}
            () = self.volumes.ready() => {}
            () = self.classes.ready() => {}
            () = self.storage_nodes.ready() => {}
            () = self.storage_drivers.ready() => {}
            () = self.attachments.ready() => {}
            () = self.capacities.ready() => {}
            () = self.budgets.ready() => {}
            () = self.device_claims.ready() => {}
            () = self.device_classes.ready() => {}
            () = self.device_slices.ready() => {}
        }
    }
}

impl View {
    /// Applies pending watch events, and returns whether none is left.
    /// Nodes and volumes come before the pods that may need them.
    pub(super) fn apply_changes(&mut self) -> bool {
        while let Some(change) = self.suspects.next(&mut self.changes.namespaces) {
            let labels = change
                .new
                .map(|namespace| namespace.metadata.labels.clone().unwrap_or_default());
            keep(&mut self.cluster.namespaces, change.key, labels);
            self.wake(Plugins::INTER_POD_AFFINITY.with(Plugins::HOLD));
        }
        while let Some(change) = self.suspects.next(&mut self.changes.nodes) {
            self.node_changed(&change);
        }
        while let Some(change) = self.suspects.next(&mut self.changes.classes) {
            let class = change.new.map(|class| Class::new(&class));
            keep(&mut self.volumes.classes, change.key, class);
            self.wake(Plugins::VOLUME_BINDING);
        }
        while let Some(change) = self.suspects.next(&mut self.changes.storage_nodes) {
            let limits = change.new.map(|node| Limits::new(&node));
            keep(&mut self.volumes.limits, change.key, limits);
            self.wake(Plugins::NODE_VOLUME_LIMITS);
        }
        while let Some(change) = self.suspects.next(&mut self.changes.storage_drivers) {
            let reports = change.new.and_then(|driver| driver.spec.storage_capacity);
            keep(&mut self.volumes.reports_capacity, change.key, reports);
            self.wake(Plugins::VOLUME_BINDING);
        }
        while let Some(change) = self.suspects.next(&mut self.changes.attachments) {
            self.volumes
                .replace_attachment(&change.key, change.old.as_deref(), change.new.as_deref());
            if change.new.is_none() {
                self.wake(Plugins::NODE_VOLUME_LIMITS);
            }
        }
        while let Some(change) = self.suspects.next(&mut self.changes.capacities) {
            let capacity = change.new.and_then(|capacity| Capacity::new(&capacity));
            keep(&mut self.volumes.capacities, change.key, capacity);
            self.wake(Plugins::VOLUME_BINDING);
        }
        while let Some(change) = self.suspects.next(&mut self.changes.volumes) {
            let volume = change.new.map(|volume| Volume::new(&volume));
            keep(&mut self.volumes.volumes, change.key, volume);
            self.wake(Plugins::VOLUME_BINDING);
        }
        while let Some(change) = self.suspects.next(&mut self.changes.claims) {
            let claim = change.new.map(|claim| Claim::new(&claim));
            keep(&mut self.volumes.claims, change.key, claim);
            self.wake(Plugins::VOLUME_BINDING.with(Plugins::NODE_VOLUME_LIMITS));
        }
        self.apply_device_changes();
        while self.changes.budgets.try_recv().is_some() {
            self.budgets = None;
        }
        for _ in 0..PODS_PER_TURN {
            let Some(change) = self.suspects.next(&mut self.changes.pods) else {
                return true;
            };
            self.pod_changed(&change);
        }
        self.suspects.current = None;
        false
    }

    fn apply_device_changes(&mut self) {
        let devices = &mut self.cluster.devices;
        let mut changed = false;
        while let Some(change) = self.suspects.next(&mut self.changes.device_classes) {
            devices.set_class(&change.key, change.new);
            changed = true;
        }
        while let Some(change) = self.suspects.next(&mut self.changes.device_slices) {
            devices.set_slice(&change.key, change.new);
            changed = true;
        }
        while let Some(change) = self.suspects.next(&mut self.changes.device_claims) {
            changed |= match &change.new {
                Some(claim) => devices.observe_claim(&change.key, claim),
                None => {
                    let old = change.old.as_ref();
                    devices.remove_claim(&change.key, old.and_then(|old| old.metadata.uid.as_deref()));
                    true
                }
            };
        }
        if changed {
            self.wake(Plugins::DYNAMIC_RESOURCES);
        }
    }

    fn node_changed(&mut self, change: &Change<Option<NodeInfo>>) {
        let Some(Some(info)) = change.new.as_deref() else {
            self.cluster.remove_node(&change.key);
            // Removing a node may remove a topology domain, or pods that blocked others by anti-affinity.
            self.wake(Plugins::POD_TOPOLOGY_SPREAD.with(Plugins::INTER_POD_AFFINITY));
            return;
        };
        let helps = match self.cluster.node(&change.key) {
            None => true,
            Some(old) if old == info => return,
            Some(old) => {
                let mut images_apart = info.clone();
                images_apart.images.clone_from(&old.images);
                *old != images_apart
            }
        };
        self.cluster.set_node(&change.key, info.clone());
        if helps {
            self.wake(Plugins::ALL);
        }
    }

    fn pod_changed(&mut self, change: &Change<PodInfo>) {
        if let Some(pod) = &change.new {
            self.observe_pod(Arc::clone(pod));
            return;
        }
        self.queue.remove(&change.key);
        self.withdraw(&change.key);
        if self.cluster.remove_pod(&change.key).is_some() {
            self.wake(freed_by_pod());
        }
    }

    fn observe_pod(&mut self, info: Arc<PodInfo>) {
        tracing::trace!(pod = info.key, "observed a change of a pod");
        if info.node_name.is_empty() && !info.finished {
            return self.observe_pending_pod(info);
        }
        self.queue.remove(&info.key);
        // The pod has no claim to the reservation of an earlier pod with its name.
        let nominee = self.nominated.get(&info.key);
        if info.uses_node() && nominee.is_some_and(|(pod, _)| pod.uid == info.uid) {
            self.arrived(&info.key, &info.node_name);
        } else {
            self.withdraw(&info.key);
        }
        let known = self
            .cluster
            .placement(&info.key)
            .is_some_and(|(_, _, assumed)| !assumed);
        let uses_node = info.uses_node();
        let shrinks = self.cluster.placement(&info.key).is_some_and(|(old, node, _)| {
            info.uid != old.uid
                || info.node_name != node
                || info.requests.milli_cpu < old.requests.milli_cpu
                || info.requests.memory < old.requests.memory
                || info.terminating != old.terminating
                || info.labels != old.labels
        });
        let freed = self.cluster.observe_pod(info);
        if freed || shrinks {
            self.wake(freed_by_pod());
        } else if uses_node && !known {
            self.wake(Plugins::INTER_POD_AFFINITY.with(Plugins::POD_TOPOLOGY_SPREAD));
        }
    }

    fn observe_pending_pod(&mut self, info: Arc<PodInfo>) {
        let now = self.now();
        let is_placed = self
            .cluster
            .placement(&info.key)
            .is_some_and(|(placed, _, _)| placed.uid == info.uid);
        // A pod that is being deleted can't be bound any more.
        if is_placed && !info.terminating {
            if self.queue.holds(&info) {
                // If the binding fails, the next attempt is made for this version.
                self.queue.add(info, now);
            }
            return;
        }
        if self.cluster.remove_pod(&info.key).is_some() {
            self.wake(freed_by_pod());
        }
        if info.terminating || !self.cluster.profiles().serves(&info.scheduler_name) || info.is_partial {
            self.queue.remove(&info.key);
            self.withdraw(&info.key);
            return;
        }
        // This scheduler's own nomination is newer than the status, until the status changes.
        let node = match self.queue.version_of(&info) {
            Some(known) if known.nominated_node == info.nominated_node => {
                self.nominated_node(&info.key).to_owned()
            }
            _ => info.nominated_node.clone(),
        };
        if node != self.nominated_node(&info.key) {
            // The status may be an outdated write of this scheduler, which only another attempt corrects.
            self.queue.wake_one(&info.key, now);
        }
        self.nominate(&info, &node);
        self.queue.add(info, now);
    }
}

fn keep<T>(map: &mut std::collections::BTreeMap<String, T>, key: String, value: Option<T>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
