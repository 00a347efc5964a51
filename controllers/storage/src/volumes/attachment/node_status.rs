//! Writes the attached volumes to the status of each node, because kubelets mount only the volumes listed there.

use super::caches::Caches;
use super::disk::{Disk, is_own, volume_of};
use super::users::User;
use crate::volumes::created_object;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{AttachedVolume, Node};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use serde_json::json;
use std::sync::Arc;

/// `attachments` are those of the node. `disk_of` takes the name of a PV.
pub fn plan(
    node: &Node,
    attachments: &[Arc<VolumeAttachment>],
    disk_of: impl Fn(&str) -> Option<Disk>,
    users: impl Fn(&Disk) -> Vec<User>,
) -> Plan {
    let attached: Vec<&VolumeAttachment> = attachments
        .iter()
        .map(|found| &**found)
        .filter(|found| is_attached(found))
        .collect();
    let disks: Vec<Disk> = attached
        .iter()
        .filter_map(|found| disk_of(volume_of(found)?).filter(|disk| !is_own(found) || disk.has(found)))
        .collect();
    let mut listed = attached_volumes(node).to_vec();
    // Without a PV, only the attachment's name tells the disk. The entries of other plugins aren't ours.
    listed.retain(|entry| {
        Disk::named(&entry.name)
            .is_none_or(|disk| disks.contains(&disk) || attached.iter().any(|found| disk.has(found)))
    });
    let mut events = Vec::new();
    for disk in &disks {
        let name = disk.unique_name();
        if listed.iter().all(|entry| entry.name != name) {
            listed.push(AttachedVolume {
                name,
                device_path: String::new(),
            });
            let mut here = users(disk);
            here.retain(|user| pod_state::node(&user.pod) == node.metadata.name());
            events.extend(here.iter().map(announce));
        }
    }
    if attached_volumes(node) == listed {
        return Plan::nothing();
    }
    let patch = json!({"status": {"volumesAttached": listed}});
    let mut actions = vec![Action::patch_status_after(node, patch)];
    actions.extend(events);
    actions.into()
}

fn is_attached(attachment: &VolumeAttachment) -> bool {
    attachment.status.as_ref().is_some_and(|status| status.attached) && !attachment.metadata.is_terminating()
}

fn announce(user: &User) -> Action {
    let name = user.volume.metadata.name();
    let text = format!("AttachVolume.Attach succeeded for volume \"{name}\" ");
    Action::record(user.pod.as_ref(), false, "SuccessfulAttachVolume", text)
}

fn attached_volumes(node: &Node) -> &[AttachedVolume] {
    let status = node.status.as_ref();
    status
        .and_then(|status| status.volumes_attached.as_deref())
        .unwrap_or_default()
}

pub struct AttachedVolumes {
    caches: Caches,
}

impl AttachedVolumes {
    pub fn new(informers: &Informers) -> Self {
        Self {
            caches: Caches::new(informers),
        }
    }
}

/// The work queue holds the keys of nodes.
impl Controller for AttachedVolumes {
    fn name(&self) -> &'static str {
        "attached-volumes-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.related(&self.caches.attachments, |attachment| {
            [Key::cluster(&attachment.spec.node_name)]
        });
        // An attachment may have been seen before its volume.
        let attachments = self.caches.attachments_by_volume.clone();
        watches.on(&self.caches.volumes, move |change| {
            let own = attachments.get(&change.key);
            own.iter()
                .map(|found| Key::cluster(&found.spec.node_name))
                .collect()
        });
        // A node that registers again has lost its list. After a start, a list may name deleted attachments.
        watches.on(&self.caches.nodes, |change| {
            let is_same = created_object(change).is_none()
                && change.old.as_deref().map(attached_volumes) == change.new.as_deref().map(attached_volumes);
            (!is_same)
                .then(|| Key::cluster(&change.key))
                .into_iter()
                .collect::<Vec<_>>()
        });
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let caches = &self.caches;
        let Some(node) = caches.nodes.get(key) else {
            return Plan::nothing();
        };
        plan(
            &node,
            &caches.attachments_by_node.get(&key.name),
            |volume| caches.disk_of(volume),
            |disk| caches.users(disk),
        )
    }
}
