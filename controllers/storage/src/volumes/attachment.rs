//! Attach/detach: creates and deletes the VolumeAttachments of CSI volumes, and of migrated in-tree volumes.
//! The drivers' external attachers act on them.
//!
//! Follows `pkg/controller/volume/attachdetach` (1.36).
//!
//! A pod counts only if its claim has the uid in the volume's `claimRef`, because a reused name is another object.

mod caches;
mod disk;
mod node_status;
mod plan;
#[cfg(test)]
mod tests;
mod users;

pub use node_status::AttachedVolumes;

use super::{claims_of, named_volume};
use caches::Caches;
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::path_segment::valid_name;
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use disk::Disk;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::Api;
use parking_lot::Mutex;
use plan::{Observed, node_matters, nodes_to_detach, plan};
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct AttachmentController {
    caches: Caches,
    pods: Cache<Pod>,
    drivers: Cache<CSIDriver>,
    /// [`Observed::unused_since`] of each key's last plan. A new leader starts these times again.
    unused_since: Mutex<BTreeMap<Key, BTreeMap<String, Timestamp>>>,
}

impl AttachmentController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            caches: Caches::new(informers),
            pods: informers.cache(),
            drivers: informers.cache(),
            unused_since: Mutex::default(),
        }
    }

    fn observe(&self, key: &Key, context: &Context) -> Observed {
        let caches = &self.caches;
        let disk = Disk::named(&key.name);
        let (users, attachments) = match &disk {
            Some(disk) => (caches.users(disk), caches.attachments_of(disk)),
            None => (Vec::new(), caches.orphans(key)),
        };
        let user_nodes = users.iter().map(|user| pod_state::node(&user.pod));
        let attached_nodes = attachments.iter().map(|found| found.spec.node_name.as_str());
        let nodes = user_nodes
            .chain(attached_nodes)
            .filter_map(|name| Some((name.to_owned(), caches.nodes.get(&Key::cluster(name))?)))
            .collect();
        let driver = disk
            .as_ref()
            .and_then(|disk| self.drivers.get(&Key::cluster(&disk.driver)));
        let mut observed = Observed {
            disk,
            users,
            attachments,
            nodes,
            unused_since: BTreeMap::new(),
            // The field is immutable.
            unattachable_since: driver
                .filter(|driver| driver.spec.attach_required == Some(false))
                .map(|driver| {
                    let created = driver.metadata.creation_timestamp.as_ref();
                    created.map(|time| time.0).unwrap_or_default()
                }),
            failure: context.failure.clone(),
            now: context.now,
        };
        let mut times = self.unused_since.lock();
        observed.note_unused(&times.remove(key).unwrap_or_default());
        if !observed.unused_since.is_empty() {
            times.insert(key.clone(), observed.unused_since.clone());
        }
        observed
    }
}

/// The work queue holds the unique names of disks, so that one worker plans for all PVs of a disk.
/// The name of a PV stands for the attachments that have outlived it.
impl Controller for AttachmentController {
    fn name(&self) -> &'static str {
        "persistentvolume-attach-detach-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        let caches = self.caches.clone();
        watches.on(&self.caches.attachments, move |change| {
            let attachments = change.old.iter().chain(&change.new);
            attachments.filter_map(|found| caches.key_of(found)).collect()
        });
        let caches = self.caches.clone();
        watches.on(&self.caches.claims, move |change| {
            let claims = change.old.iter().chain(&change.new);
            let disks = claims.filter_map(|claim| caches.disk_of(named_volume(claim)));
            disks.map(|disk| disk.key()).collect()
        });
        watches.on(&self.caches.volumes, |change| {
            let volumes = change.old.iter().chain(&change.new);
            let disks = volumes.filter_map(|volume| Disk::from_volume(volume));
            disks
                .map(|disk| disk.key())
                .chain([Key::cluster(&change.key)])
                .collect()
        });
        let caches = self.caches.clone();
        watches.related(&self.drivers, move |driver| {
            caches.keys_of_driver(driver.metadata.name())
        });
        let caches = self.caches.clone();
        watches.on(&self.pods, move |change| {
            let uses = |pod: &Pod| {
                let node = pod_state::node(pod).to_owned();
                (pod.metadata.uid().to_owned(), node, pod_state::is_finished(pod))
            };
            if change.old.as_deref().map(uses) == change.new.as_deref().map(uses) {
                return Vec::new();
            }
            let pods = change.old.iter().chain(&change.new);
            let names = pods
                .flat_map(|pod| claims_of(pod).map(|(name, _)| Key::new(pod.metadata.namespace(), &name)));
            let claims = names.filter_map(|name| caches.claims.get(&name));
            let disks = claims.filter_map(|claim| caches.disk_of(named_volume(&claim)));
            disks.map(|disk| disk.key()).collect()
        });
        let caches = self.caches.clone();
        watches.on(&self.caches.nodes, move |change| {
            if let (Some(old), Some(new)) = (&change.old, &change.new)
                && !node_matters(old, new)
            {
                return Vec::new();
            }
            let here = caches.attachments_by_node.get(&change.key);
            here.iter().filter_map(|found| caches.key_of(found)).collect()
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let mut observed = self.observe(key, context);
            // The cache may not show yet that a node has mounted the disk (`verifyVolumeIsSafeToDetach`).
            for name in nodes_to_detach(&observed) {
                let api = Api::<Node>::all(context.client.clone());
                let node = api.get_opt(valid_name(&name)?).await?;
                observed.nodes.remove(&name);
                observed.nodes.extend(node.map(|node| (name, Arc::new(node))));
            }
            Ok(plan(&observed))
        })
    }
}
