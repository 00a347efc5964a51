//! All objects that the scheduler watches.

use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{
    Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, Service,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use k8s_openapi::api::storage::v1::{CSINode, StorageClass};
use kube::{Api, Client};
use kubeclient::{Degraded, Informer};
use support::Env;

/// The scheduler's informers. They also run in a standby.
#[derive(Clone)]
pub(crate) struct Watches {
    pub(crate) pods: Informer<Pod>,
    pub(crate) nodes: Informer<Node>,
    pub(crate) namespaces: Informer<Namespace>,
    pub(crate) claims: Informer<PersistentVolumeClaim>,
    pub(crate) volumes: Informer<PersistentVolume>,
    pub(crate) classes: Informer<StorageClass>,
    pub(crate) storage_nodes: Informer<CSINode>,
    pub(crate) device_claims: Informer<ResourceClaim>,
    pub(crate) device_classes: Informer<DeviceClass>,
    pub(crate) device_slices: Informer<ResourceSlice>,
    pub(crate) budgets: Informer<PodDisruptionBudget>,
    pub(crate) services: Informer<Service>,
    pub(crate) replica_sets: Informer<ReplicaSet>,
    pub(crate) replication_controllers: Informer<ReplicationController>,
    pub(crate) stateful_sets: Informer<StatefulSet>,
}

impl Watches {
    pub(crate) fn start(client: &Client, env: &Env) -> Self {
        Self {
            pods: Informer::all(Api::all(client.clone()), env),
            nodes: Informer::all(Api::all(client.clone()), env),
            namespaces: Informer::all(Api::all(client.clone()), env),
            claims: Informer::all(Api::all(client.clone()), env),
            volumes: Informer::all(Api::all(client.clone()), env),
            classes: Informer::all(Api::all(client.clone()), env),
            storage_nodes: Informer::all(Api::all(client.clone()), env),
            device_claims: Informer::all(Api::all(client.clone()), env),
            device_classes: Informer::all(Api::all(client.clone()), env),
            device_slices: Informer::all(Api::all(client.clone()), env),
            budgets: Informer::all(Api::all(client.clone()), env),
            services: Informer::all(Api::all(client.clone()), env),
            replica_sets: Informer::all(Api::all(client.clone()), env),
            replication_controllers: Informer::all(Api::all(client.clone()), env),
            stateful_sets: Informer::all(Api::all(client.clone()), env),
        }
    }

    pub(crate) async fn synced(&self) {
        tokio::join!(
            self.pods.synced(),
            self.nodes.synced(),
            self.namespaces.synced(),
            self.claims.synced(),
            self.volumes.synced(),
            self.classes.synced(),
            self.storage_nodes.synced(),
            self.device_claims.synced(),
            self.device_classes.synced(),
            self.device_slices.synced(),
            self.budgets.synced(),
            self.services.synced(),
            self.replica_sets.synced(),
            self.replication_controllers.synced(),
            self.stateful_sets.synced(),
        );
    }

    /// Waits until the caches contain everything that was written before this call.
    pub(crate) async fn refreshed(&self) {
        tokio::join!(
            self.pods.refreshed(),
            self.nodes.refreshed(),
            self.namespaces.refreshed(),
            self.claims.refreshed(),
            self.volumes.refreshed(),
            self.classes.refreshed(),
            self.storage_nodes.refreshed(),
            self.device_claims.refreshed(),
            self.device_classes.refreshed(),
            self.device_slices.refreshed(),
            self.budgets.refreshed(),
            self.services.refreshed(),
            self.replica_sets.refreshed(),
            self.replication_controllers.refreshed(),
            self.stateful_sets.refreshed(),
        );
    }

    /// The first problem that makes a cache unreliable, if there is one.
    pub(crate) fn degraded(&self) -> Option<Degraded> {
        let reasons = [
            self.pods.degraded(),
            self.nodes.degraded(),
            self.namespaces.degraded(),
            self.claims.degraded(),
            self.volumes.degraded(),
            self.classes.degraded(),
            self.storage_nodes.degraded(),
            self.device_claims.degraded(),
            self.device_classes.degraded(),
            self.device_slices.degraded(),
            self.budgets.degraded(),
            self.services.degraded(),
            self.replica_sets.degraded(),
            self.replication_controllers.degraded(),
            self.stateful_sets.degraded(),
        ];
        reasons.into_iter().flatten().next()
    }
}
