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

/// Defines [`Watches`] from one list, so that no method can miss an informer.
macro_rules! watches {
    ($($name:ident: $kind:ty,)*) => {
        /// The scheduler's informers. They also run while this instance isn't the leader.
        #[derive(Clone)]
        pub(crate) struct Watches {
            $(pub(crate) $name: Informer<$kind>,)*
        }

        impl Watches {
            pub(crate) fn start(client: &Client, env: &Env) -> Self {
                Self {
                    $($name: Informer::all(Api::all(client.clone()), env),)*
                }
            }

            pub(crate) async fn synced(&self) {
                tokio::join!($(self.$name.synced()),*);
            }

            /// Waits until the caches contain everything that was written before this call.
            pub(crate) async fn refreshed(&self) {
                tokio::join!($(self.$name.refreshed()),*);
            }

            /// The first problem that makes a cache unreliable, if there is one.
            pub(crate) fn degraded(&self) -> Option<Degraded> {
                [$(self.$name.degraded()),*].into_iter().flatten().next()
            }
        }
    };
}

watches! {
    pods: Pod,
    nodes: Node,
    namespaces: Namespace,
    claims: PersistentVolumeClaim,
    volumes: PersistentVolume,
    classes: StorageClass,
    storage_nodes: CSINode,
    device_claims: ResourceClaim,
    device_classes: DeviceClass,
    device_slices: ResourceSlice,
    budgets: PodDisruptionBudget,
    services: Service,
    replica_sets: ReplicaSet,
    replication_controllers: ReplicationController,
    stateful_sets: StatefulSet,
}
