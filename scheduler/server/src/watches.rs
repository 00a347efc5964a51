//! All objects that the scheduler watches, and what it keeps of them.

use crate::service_selector::ServiceSelector;
use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{
    Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass};
use kube::api::ListParams;
use kube::{Api, Client};
use kubeclient::{Degraded, Delivery, Index, Informer, is_unreadable};
use parking_lot::Mutex;
use scheduler_core::{Attachment, NodeInfo, PodInfo, PodTemplates, Selector};
use std::convert::identity;
use support::{Env, panics};

/// Defines [`Watches`] from one list, so that no method can miss an informer.
macro_rules! watches {
    ($($name:ident: $kept:ty = $convert:expr $(=> $delivery:expr)?,)*) => {
        /// The scheduler's informers. They also run while this instance isn't the leader.
        #[derive(Clone)]
        pub(crate) struct Watches {
            $(pub(crate) $name: Informer<$kept>,)*
        }

        impl Watches {
            pub(crate) fn start(client: &Client, env: &Env) -> Self {
                Self {
                    $($name: Informer::with_delivery(
                        Api::all(client.clone()),
                        ListParams::default(),
                        [$($delivery,)? Delivery::default()][0],
                        env,
                        $convert,
                    ),)*
                }
            }

            pub(crate) async fn synced(&self) {
                tokio::join!($(self.$name.synced()),*);
            }

            /// Waits until the caches contain everything that was written before this call.
            pub(crate) async fn refreshed(&self) {
                tokio::join!($(self.$name.refreshed()),*);
            }

            /// Lets large caches lag until [`Watches::refreshed`].
            pub(crate) fn stand_by(&self) {
                $(self.$name.stand_by();)*
            }

            /// The first problem that makes a cache unreliable, if there is one.
            pub(crate) fn degraded(&self) -> Option<Degraded> {
                [$(self.$name.degraded()),*].into_iter().flatten().next()
            }
        }
    };
}

watches! {
    pods: PodInfo = pod_reader() => Delivery::PLACEMENT_OF_PODS,
    nodes: Option<NodeInfo> = read_node,
    namespaces: Namespace = identity,
    claims: PersistentVolumeClaim = identity,
    volumes: PersistentVolume = identity,
    classes: StorageClass = identity,
    storage_nodes: CSINode = identity,
    storage_drivers: CSIDriver = identity,
    attachments: Attachment = Attachment::new,
    capacities: CSIStorageCapacity = identity,
    device_claims: ResourceClaim = read_device_claim,
    device_classes: DeviceClass = identity,
    device_slices: ResourceSlice = identity,
    budgets: PodDisruptionBudget = identity,
    services: ServiceSelector = ServiceSelector::new,
    replica_sets: Selector = replica_set_selector,
    replication_controllers: Selector = replication_controller_selector,
    stateful_sets: Selector = stateful_set_selector,
}

impl Watches {
    /// The Services by the values of [`ServiceSelector::paths`]. The first call builds the index.
    pub(crate) fn services_by_selector(&self) -> Index<ServiceSelector> {
        self.services.store().index("selector", ServiceSelector::paths)
    }
}

/// Returns the conversion of pods. A pod that makes it panic is kept with its metadata only, and
/// is never scheduled.
fn pod_reader() -> impl Fn(Pod) -> PodInfo + Send + Sync {
    let templates = Mutex::new(PodTemplates::default());
    move |pod| {
        let read = panics::contain("pod conversion", || PodInfo::new(&pod));
        let is_partial = read.is_err() || is_unreadable(&pod.metadata);
        let mut info = read.unwrap_or_else(|_| {
            PodInfo::new(&Pod {
                metadata: pod.metadata,
                ..Pod::default()
            })
        });
        info.is_partial = is_partial;
        templates.lock().share(&mut info.template);
        info
    }
}

/// Returns `None` for a node that can't be read, which then gets no pods.
fn read_node(node: Node) -> Option<NodeInfo> {
    let read = panics::contain("node conversion", || NodeInfo::new(&node));
    read.ok().filter(|_| !is_unreadable(&node.metadata))
}

pub(crate) fn read_device_claim(mut claim: ResourceClaim) -> ResourceClaim {
    kubeclient::pack_parameters(&mut claim);
    claim
}

fn replica_set_selector(set: ReplicaSet) -> Selector {
    Selector::from_label_selector(&set.spec.unwrap_or_default().selector)
}

fn stateful_set_selector(set: StatefulSet) -> Selector {
    Selector::from_label_selector(&set.spec.unwrap_or_default().selector)
}

fn replication_controller_selector(controller: ReplicationController) -> Selector {
    Selector::from_labels(controller.spec.and_then(|spec| spec.selector).unwrap_or_default())
}
