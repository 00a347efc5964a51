//! Compiles the informers and caches of the kinds that several crates of controllers watch.
//!
//! A crate reuses the instances of generic functions that its dependencies have, but not those of its
//! siblings. A kind that isn't listed works too, but each crate compiles its code again. `kubekinds` does the
//! same for decoders.

use crate::object::{Key, Object};
use crate::runner::{Informers, Watches};
use k8s_openapi::api::{apps, batch, coordination, core, discovery, networking, resource};

/// Makes rustc compile the instances. Nothing calls these functions.
pub static INSTANCES: &[fn(&Informers, &mut Watches<'_>)] = &[
    watched::<apps::v1::ControllerRevision>,
    watched::<apps::v1::DaemonSet>,
    watched::<apps::v1::Deployment>,
    watched::<apps::v1::ReplicaSet>,
    watched::<apps::v1::StatefulSet>,
    watched::<batch::v1::Job>,
    watched::<coordination::v1::Lease>,
    watched::<core::v1::Endpoints>,
    watched::<core::v1::Namespace>,
    watched::<core::v1::Node>,
    watched::<core::v1::PersistentVolume>,
    watched::<core::v1::PersistentVolumeClaim>,
    watched::<core::v1::Pod>,
    watched::<core::v1::ReplicationController>,
    watched::<core::v1::Service>,
    watched::<discovery::v1::EndpointSlice>,
    watched::<networking::v1::ServiceCIDR>,
    watched::<resource::v1::ResourceClaim>,
];

fn watched<K: Object>(informers: &Informers, watches: &mut Watches<'_>) {
    let cache = informers.cache::<K>();
    watches.objects(&cache);
    cache.get(&Key::default());
    cache.list_namespace("");
}
