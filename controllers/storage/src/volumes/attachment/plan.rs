//! Plans the attachments of one disk. Source: `attachdetach/reconciler/reconciler.go` (1.36).
//!
//! Invariants:
//! - A `ReadWriteOnce` disk is attached to one node at a time.
//! - A disk that is still mounted is detached only if its node is out of service, or has been down or deleted for a
//!   long time.

use super::disk::Disk;
use super::users::User;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::node_state::{self, is_out_of_service};
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::api::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kuberules::csi_migration;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Volumes are force-detached from a node that hasn't been ready for this long (`maxWaitForUnmountDuration`).
const FORCE_DETACH_TIMEOUT: SignedDuration = SignedDuration::from_mins(6);
/// How long an attacher may take before pods get a warning, and how often that is repeated (`csiTimeout`).
const ATTACH_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);
/// How long attachments stay once their driver requires none, so that pods that are starting can still mount
/// their volumes (`DesiredStateOfWorldPopulatorLoopSleepPeriod`).
const DRIVER_CHANGE_DELAY: SignedDuration = SignedDuration::from_mins(1);
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How often to look for a pod's missing node. If that doesn't register, the pod is soon collected.
const MISSING_NODE_INTERVAL: Duration = Duration::from_secs(2);

pub struct Observed {
    /// `None` for attachments that have outlived their PV.
    pub disk: Option<Disk>,
    pub users: Vec<User>,
    /// The disk's VolumeAttachments, without those that others have created.
    pub attachments: Vec<Arc<VolumeAttachment>>,
    /// The nodes of the users and the attachments, as far as they exist.
    pub nodes: BTreeMap<String, Arc<Node>>,
    /// For each node that has the disk but no user, when this was first seen.
    pub unused_since: BTreeMap<String, Timestamp>,
    /// Set if the driver doesn't require volumes to be attached.
    pub unattachable_since: Option<Timestamp>,
    /// The error from executing the previous plan, if that failed.
    pub failure: Option<String>,
    pub now: Timestamp,
}

impl Observed {
    /// Sets `unused_since`. `earlier` is its value in the previous plan.
    pub fn note_unused(&mut self, earlier: &BTreeMap<String, Timestamp>) {
        let nodes = self.unused().into_iter().map(|found| &found.spec.node_name);
        let times = nodes.map(|node| (node.clone(), earlier.get(node).copied().unwrap_or(self.now)));
        self.unused_since = times.collect();
    }

    /// The users that need an attachment.
    fn users_by_node(&self) -> BTreeMap<&str, Vec<&User>> {
        let mut users: BTreeMap<&str, Vec<&User>> = BTreeMap::new();
        if self.unattachable_since.is_none() {
            for user in &self.users {
                users.entry(pod_state::node(&user.pod)).or_default().push(user);
            }
        }
        users
    }

    /// The attachments that no pod needs, and that haven't been deleted yet.
    fn unused(&self) -> Vec<&VolumeAttachment> {
        let users = self.users_by_node();
        self.attachments
            .iter()
            .map(|found| &**found)
            .filter(|found| {
                !found.metadata.is_terminating() && !users.contains_key(found.spec.node_name.as_str())
            })
            .collect()
    }
}

/// Whether an update of a node can affect which volumes may be detached from that node.
pub fn node_matters(old: &Node, new: &Node) -> bool {
    let seen = |node: &Node| (not_ready_since(node), is_out_of_service(node));
    seen(old) != seen(new) || volumes_in_use(old) != volumes_in_use(new)
}

/// The nodes from which [`plan`] would detach the disk.
pub fn nodes_to_detach(observed: &Observed) -> Vec<String> {
    let unused = observed.unused().into_iter();
    let due = unused.filter(|found| held(observed, found).is_none());
    due.map(|found| found.spec.node_name.clone()).collect()
}

pub fn plan(observed: &Observed) -> Plan {
    let mut plan = Plan::nothing();
    let mut writes = Vec::new();
    for attachment in observed.unused() {
        match held(observed, attachment) {
            None => writes.push(Action::delete_seen(attachment)),
            Some(wait) => plan.schedule_requeue(wait),
        }
    }
    if let Some(disk) = &observed.disk {
        writes.extend(attach(observed, disk, &mut plan));
    }
    // Each write concerns another node.
    plan.actions.sweep(writes);
    plan
}

/// Returns the creations of attachments. Adds the warnings for pods that wait to `plan`.
fn attach(observed: &Observed, disk: &Disk, plan: &mut Plan) -> Vec<Action> {
    let attachments = &observed.attachments;
    let users = observed.users_by_node();
    let mut holders: Vec<&str> = attachments
        .iter()
        .map(|found| found.spec.node_name.as_str())
        .collect();
    let mut creations = Vec::new();
    for (&node, here) in &users {
        let volume = here[0].volume.as_ref();
        let failure = if let Some(found) = attachments.iter().find(|found| found.spec.node_name == node) {
            attach_failure(disk, found, observed.now, plan)
        } else if !observed.nodes.contains_key(node) {
            plan.schedule_requeue(MISSING_NODE_INTERVAL);
            None
        } else if is_for_one_node(volume) && !holders.is_empty() {
            let others = holders.iter().filter_map(|holder| users.get(holder)).flatten();
            let others: Vec<&User> = others.copied().collect();
            for user in here {
                plan.push(warning(user, multi_attach_error(user, &others)));
            }
            None
        } else {
            creations.push(Action::create(&attachment(disk, volume, node)));
            holders.push(node);
            observed.failure.clone()
        };
        if let Some(cause) = failure {
            for user in here {
                let name = user.volume.metadata.name();
                let text = format!("AttachVolume.Attach failed for volume \"{name}\" : {cause}");
                plan.push(warning(user, text));
            }
        }
    }
    creations
}

fn warning(user: &User, text: String) -> Action {
    Action::record(user.pod.as_ref(), true, "FailedAttachVolume", text)
}

/// Returns why pods have to wait for an attachment, and schedules the next look at it.
fn attach_failure(disk: &Disk, found: &VolumeAttachment, now: Timestamp, plan: &mut Plan) -> Option<String> {
    let status = found.status.clone().unwrap_or_default();
    let is_deleted = found.metadata.is_terminating();
    if status.attached && !is_deleted {
        return None;
    }
    let since = found
        .metadata
        .deletion_timestamp
        .as_ref()
        .or(found.metadata.creation_timestamp.as_ref())?;
    let left = ATTACH_TIMEOUT - now.duration_since(since.0);
    let wait = if left.is_positive() { left } else { ATTACH_TIMEOUT };
    plan.schedule_requeue(wait.unsigned_abs());
    match status.attach_error {
        Some(error) if !is_deleted => Some(error.message.unwrap_or_default()),
        _ if left.is_positive() => None,
        _ if is_deleted => Some("volume attachment is being deleted".to_owned()),
        _ => Some(format!(
            "timed out waiting for external-attacher of {} CSI driver to attach volume {}",
            disk.driver, disk.handle
        )),
    }
}

/// The text names only pods of the user's own namespace.
fn multi_attach_error(user: &User, others: &[&User]) -> String {
    let mut names: Vec<&str> = others
        .iter()
        .filter(|other| other.pod.metadata.namespace == user.pod.metadata.namespace)
        .map(|other| other.pod.metadata.name())
        .collect();
    names.sort_unstable();
    let foreign = others.len() - names.len();
    let own = names.join(", ");
    let state = match (names.len(), foreign) {
        (0, 0) => "exclusively attached to one node and can't be attached to another".to_owned(),
        (0, _) => format!("used by {foreign} pod(s) in different namespaces"),
        (_, 0) => format!("used by pod(s) {own}"),
        _ => format!("used by pod(s) {own} and {foreign} pod(s) in different namespaces"),
    };
    format!(
        "Multi-Attach error for volume \"{}\" Volume is already {state}",
        user.volume.metadata.name()
    )
}

/// How long to wait before rechecking an unused attachment, or `None` if it can be deleted now.
fn held(observed: &Observed, attachment: &VolumeAttachment) -> Option<Duration> {
    let is_long_ago = |since: Timestamp| observed.now.duration_since(since) >= FORCE_DETACH_TIMEOUT;
    let unused_since = observed.unused_since.get(&attachment.spec.node_name).copied();
    let Some(node) = observed.nodes.get(&attachment.spec.node_name) else {
        // The machine of a deleted Node may still be running, with the disk mounted.
        return (!unused_since.is_some_and(is_long_ago)).then_some(RECHECK_INTERVAL);
    };
    // A node that still reports may be unmounting the disk, so it gets the whole time for that.
    let had_time =
        node_state::has_condition(node, "Ready", "Unknown") || unused_since.is_some_and(is_long_ago);
    if is_out_of_service(node) || (had_time && not_ready_since(node).is_some_and(is_long_ago)) {
        return None;
    }
    if let Some(since) = observed.unattachable_since {
        let left = DRIVER_CHANGE_DELAY - observed.now.duration_since(since);
        if left.is_positive() {
            return Some(left.unsigned_abs());
        }
    }
    let mut in_use = volumes_in_use(node).iter().filter_map(|name| Disk::named(name));
    in_use
        .any(|disk| disk.has(attachment))
        .then_some(RECHECK_INTERVAL)
}

/// A node lists a disk from before it is mounted until it is unmounted.
fn volumes_in_use(node: &Node) -> &[String] {
    let status = node.status.as_ref();
    status
        .and_then(|status| status.volumes_in_use.as_deref())
        .unwrap_or_default()
}

/// When the node stopped being ready, or `None` if it is ready.
fn not_ready_since(node: &Node) -> Option<Timestamp> {
    let ready = node_state::ready(node).filter(|condition| condition.status != "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

fn is_for_one_node(volume: &PersistentVolume) -> bool {
    let translated = csi_migration::translate(volume);
    let spec = translated.as_deref().unwrap_or(volume).spec.as_ref();
    let modes = spec
        .and_then(|spec| spec.access_modes.as_deref())
        .unwrap_or_default();
    modes
        .iter()
        .all(|mode| mode == "ReadWriteOnce" || mode == "ReadWriteOncePod")
}

fn attachment(disk: &Disk, volume: &PersistentVolume, node: &str) -> VolumeAttachment {
    VolumeAttachment {
        metadata: ObjectMeta {
            name: Some(disk.attachment_name(node)),
            ..ObjectMeta::default()
        },
        spec: VolumeAttachmentSpec {
            attacher: disk.driver.clone(),
            node_name: node.to_owned(),
            source: VolumeAttachmentSource {
                persistent_volume_name: volume.metadata.name.clone(),
                ..VolumeAttachmentSource::default()
            },
        },
        status: None,
    }
}
