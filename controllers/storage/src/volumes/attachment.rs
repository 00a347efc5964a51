//! Attach/detach: creates and deletes the VolumeAttachments of CSI volumes. The drivers' external attachers
//! act on them.
//!
//! Follows `pkg/controller/volume/attachdetach` (1.36).

mod plan;
#[cfg(test)]
mod tests;

use super::{claim_key, claims_of, created_object, named_volume, pods_by_claim};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{AttachedVolume, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use kubeclient::Index;
use plan::{Observed, announce, node_matters, plan, unique_name, volume_of};
use serde_json::json;

/// The VolumeAttachments by the names of their nodes, and of their PVs.
#[derive(Clone)]
struct AttachmentIndexes {
    by_node: Index<VolumeAttachment>,
    by_volume: Index<VolumeAttachment>,
}

impl AttachmentIndexes {
    fn new(informers: &Informers) -> Self {
        let all = informers.of::<VolumeAttachment>();
        Self {
            by_node: all.index("node", |attachment| vec![attachment.spec.node_name.clone()]),
            by_volume: all.index("volume", |attachment| {
                Vec::from_iter(volume_of(attachment).map(str::to_owned))
            }),
        }
    }
}

pub struct AttachmentController {
    pods_by_claim: Index<Pod>,
    volumes: Cache<PersistentVolume>,
    claims: Cache<PersistentVolumeClaim>,
    attachments: Cache<VolumeAttachment>,
    indexes: AttachmentIndexes,
    pods: Cache<Pod>,
    nodes: Cache<Node>,
    drivers: Cache<CSIDriver>,
}

impl AttachmentController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            volumes: informers.of(),
            claims: informers.of(),
            attachments: informers.of(),
            indexes: AttachmentIndexes::new(informers),
            pods: informers.of(),
            pods_by_claim: pods_by_claim(informers),
            nodes: informers.of(),
            drivers: informers.of(),
        }
    }
}

/// The work queue holds the keys of PersistentVolumes.
impl Controller for AttachmentController {
    fn name(&self) -> &'static str {
        "persistentvolume-attach-detach-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.related(&self.attachments, |attachment| {
            volume_of(attachment).map(Key::cluster)
        });
        watches.related(&self.claims, |claim| {
            let volume = named_volume(claim);
            (!volume.is_empty()).then(|| Key::cluster(volume))
        });
        watches.objects(&self.volumes);
        let volumes = self.volumes.clone();
        watches.related(&self.drivers, move |driver| {
            volumes.keys_where(|volume| {
                let source = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
                source.is_some_and(|source| source.driver == driver.metadata.name())
            })
        });
        let claims = self.claims.clone();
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
            let claims = names.filter_map(|name| claims.get(&name));
            claims.map(|claim| Key::cluster(named_volume(&claim))).collect()
        });
        let indexes = self.indexes.clone();
        watches.on(&self.nodes, move |change| {
            if let (Some(old), Some(new)) = (&change.old, &change.new)
                && !node_matters(old, new)
            {
                return Vec::new();
            }
            let here = indexes.by_node.get(&change.key);
            here.iter()
                .filter_map(|a| volume_of(a))
                .map(Key::cluster)
                .collect()
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let volume = self.volumes.get(key);
        let attachments = self.indexes.by_volume.get(&key.name);
        let source = volume
            .as_ref()
            .and_then(|volume| volume.spec.as_ref()?.csi.as_ref());
        if source.is_none() && attachments.is_empty() {
            return Plan::nothing();
        }
        let driver = source.and_then(|source| self.drivers.get(&Key::cluster(&source.driver)));
        let claim = volume.as_deref().and_then(claim_key);
        plan(&Observed {
            // The field is immutable.
            unattachable_since: driver
                .filter(|driver| driver.spec.attach_required == Some(false))
                .map(|driver| {
                    let created = driver.metadata.creation_timestamp.as_ref();
                    created.map(|time| time.0).unwrap_or_default()
                }),
            pods: claim.map_or_else(Vec::new, |claim| self.pods_by_claim.get(&claim.to_string())),
            nodes: &|name| self.nodes.get(&Key::cluster(name)),
            now: context.now,
            attachments,
            volume,
        })
    }
}

/// Writes the attached volumes to the status of each node, because kubelets mount only the
/// volumes listed there.
pub struct AttachedVolumes {
    pods_by_claim: Index<Pod>,
    nodes: Cache<Node>,
    attachments: Cache<VolumeAttachment>,
    indexes: AttachmentIndexes,
    volumes: Cache<PersistentVolume>,
}

impl AttachedVolumes {
    pub fn new(informers: &Informers) -> Self {
        Self {
            pods_by_claim: pods_by_claim(informers),
            nodes: informers.of(),
            attachments: informers.of(),
            indexes: AttachmentIndexes::new(informers),
            volumes: informers.of(),
        }
    }
}

/// The work queue holds the keys of nodes.
impl Controller for AttachedVolumes {
    fn name(&self) -> &'static str {
        "attached-volumes-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.related(&self.attachments, |attachment| {
            [Key::cluster(&attachment.spec.node_name)]
        });
        // An attachment may have been seen before its volume.
        let indexes = self.indexes.clone();
        watches.on(&self.volumes, move |change| {
            let Some(volume) = created_object(change) else {
                return Vec::new();
            };
            let own = indexes.by_volume.get(volume.metadata.name());
            own.iter()
                .map(|attachment| Key::cluster(&attachment.spec.node_name))
                .collect()
        });
        // A node that registers again has an empty list, although its attachments have stayed.
        watches.on(&self.nodes, |change| {
            let empty = created_object(change).filter(|node| attached_volumes(node).is_empty());
            Vec::from_iter(empty.map(|node| Key::of(&node.metadata)))
        });
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let Some(node) = self.nodes.get(key) else {
            return Plan::nothing();
        };
        let attachments = self.indexes.by_node.get(&key.name);
        let here = attachments.iter().filter(|attachment| {
            let is_attached = attachment.status.as_ref().is_some_and(|status| status.attached);
            is_attached && !attachment.metadata.is_terminating()
        });
        let volumes = here.filter_map(|attachment| self.volumes.get(&Key::cluster(volume_of(attachment)?)));
        let volumes: Vec<_> = volumes.collect();
        let mut names: Vec<String> = volumes.iter().filter_map(|volume| unique_name(volume)).collect();
        names.sort();
        let wanted: Vec<AttachedVolume> = names
            .into_iter()
            .map(|name| AttachedVolume {
                name,
                device_path: String::new(),
            })
            .collect();
        if attached_volumes(&node) == wanted {
            return Plan::nothing();
        }
        let patch = json!({"status": {"volumesAttached": wanted}});
        let mut actions = vec![Action::patch_status_after(node.as_ref(), patch)];
        for volume in &volumes {
            if let (Some(name), Some(claim)) = (unique_name(volume), claim_key(volume))
                && attached_volumes(&node).iter().all(|listed| listed.name != name)
            {
                actions.extend(announce(
                    volume,
                    &key.name,
                    &self.pods_by_claim.get(&claim.to_string()),
                ));
            }
        }
        actions.into()
    }
}

fn attached_volumes(node: &Node) -> &[AttachedVolume] {
    let status = node.status.as_ref();
    status
        .and_then(|status| status.volumes_attached.as_deref())
        .unwrap_or_default()
}
