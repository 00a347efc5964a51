//! Plans the attachments of one volume.
//!
//! Invariants:
//! - A `ReadWriteOnce` volume is attached to one node at a time.
//! - Only attachments with the name that this controller gives them are counted or deleted.
//! - A volume that is still mounted is detached only if its node is out of service or has been
//!   down for a long time.

use crate::volumes::claims_of;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::node_state::{self, is_out_of_service};
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use sha2::{Digest as _, Sha256};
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

pub struct Observed<'a> {
    pub volume: Option<Arc<PersistentVolume>>,
    /// The VolumeAttachments of this volume.
    pub attachments: Vec<Arc<VolumeAttachment>>,
    /// The pods that use the volume's PVC.
    pub pods: Vec<Arc<Pod>>,
    pub nodes: &'a dyn Fn(&str) -> Option<Arc<Node>>,
    /// Set if the driver doesn't require volumes to be attached.
    pub unattachable_since: Option<Timestamp>,
    pub now: Timestamp,
}

/// The name of the PV that an attachment refers to.
pub fn volume_of(attachment: &VolumeAttachment) -> Option<&str> {
    attachment.spec.source.persistent_volume_name.as_deref()
}

/// The name of the volume in a node's status.
pub fn unique_name(volume: &PersistentVolume) -> Option<String> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    Some(format!(
        "kubernetes.io/csi/{}^{}",
        source.driver, source.volume_handle
    ))
}

/// Whether an update of a node can affect which volumes may be detached from that node.
pub fn node_matters(old: &Node, new: &Node) -> bool {
    let seen = |node: &Node| {
        let in_use = node
            .status
            .as_ref()
            .and_then(|status| status.volumes_in_use.clone());
        (in_use, not_ready_since(node), is_out_of_service(node))
    };
    seen(old) != seen(new)
}

pub fn plan(observed: &Observed<'_>) -> Plan {
    let users = users(observed);
    let mut plan = Plan::nothing();
    let own = observed.attachments.iter();
    let attachments: Vec<_> = own
        .filter(|attachment| is_own(attachment, observed.volume.as_deref()))
        .collect();
    for &attachment in &attachments {
        let node = attachment.spec.node_name.as_str();
        if attachment.metadata.is_terminating() || users.contains_key(node) {
            continue;
        }
        match held(observed, attachment) {
            None => plan.push(Action::delete_seen(attachment.as_ref())),
            Some(wait) => plan.schedule_requeue(wait),
        }
    }
    let Some(volume) = &observed.volume else {
        return plan;
    };
    let mut holders: Vec<&str> = attachments.iter().map(|a| a.spec.node_name.as_str()).collect();
    for (&node, pods) in &users {
        let problem = if let Some(found) = attachments.iter().find(|a| a.spec.node_name == node) {
            attach_failure(volume, found, observed.now, &mut plan)
        } else if is_for_one_node(volume) && !holders.is_empty() {
            let others = holders.iter().filter_map(|holder| users.get(holder)).flatten();
            Some(multi_attach_error(
                volume,
                others.map(|pod| pod.metadata.name()).collect(),
            ))
        } else {
            plan.push(Action::create(&attachment(volume, node)));
            holders.push(node);
            None
        };
        if let Some(text) = problem {
            for &pod in pods {
                plan.push(Action::record(pod, true, "FailedAttachVolume", text.clone()));
            }
        }
    }
    plan
}

/// Returns the warning for the pods that wait for an attachment, and schedules the next look at it.
fn attach_failure(
    volume: &PersistentVolume,
    found: &VolumeAttachment,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<String> {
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
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    let cause = match status.attach_error {
        Some(error) if !is_deleted => error.message.unwrap_or_default(),
        _ if left.is_positive() => return None,
        _ if is_deleted => "volume attachment is being deleted".to_owned(),
        _ => format!(
            "timed out waiting for external-attacher of {} CSI driver to attach volume {}",
            source.driver, source.volume_handle
        ),
    };
    Some(format!(
        "AttachVolume.Attach failed for volume \"{}\" : {cause}",
        volume.metadata.name()
    ))
}

fn multi_attach_error(volume: &PersistentVolume, mut users: Vec<&str>) -> String {
    users.sort_unstable();
    let state = if users.is_empty() {
        "exclusively attached to one node and can't be attached to another".to_owned()
    } else {
        format!("used by pod(s) {}", users.join(", "))
    };
    format!(
        "Multi-Attach error for volume \"{}\" Volume is already {state}",
        volume.metadata.name()
    )
}

/// Returns the events for the pods of a node whose status lists the volume from now on.
pub fn announce(volume: &PersistentVolume, node: &str, pods: &[Arc<Pod>]) -> Vec<Action> {
    let text = format!(
        "AttachVolume.Attach succeeded for volume \"{}\" ",
        volume.metadata.name()
    );
    pods.iter()
        .filter(|pod| pod_state::node(pod) == node && !pod_state::is_finished(pod))
        .map(|pod| Action::record(&**pod, false, "SuccessfulAttachVolume", text.clone()))
        .collect()
}

/// Whether an attach/detach controller has named this attachment.
/// If the PV is gone, only the name's form is known.
fn is_own(found: &VolumeAttachment, volume: Option<&PersistentVolume>) -> bool {
    let Some(volume) = volume else {
        let digest = found.metadata.name().strip_prefix("csi-");
        return digest.is_some_and(|digest| digest.len() == 64 && hex::decode(digest).is_ok());
    };
    // Upstream attaches migrated in-tree volumes under names that can't be computed here, so
    // those are left alone.
    unique_name(volume).is_some()
        && found.metadata.name == attachment(volume, &found.spec.node_name).metadata.name
}

/// For each node, the pods that use the volume there.
fn users<'a>(observed: &'a Observed<'_>) -> BTreeMap<&'a str, Vec<&'a Pod>> {
    let spec = observed.volume.as_ref().and_then(|volume| volume.spec.as_ref());
    let source = spec.and_then(|spec| spec.csi.as_ref());
    let claim = spec.and_then(|spec| spec.claim_ref.as_ref()?.name.as_deref());
    let Some(claim) = claim.filter(|_| source.is_some() && observed.unattachable_since.is_none()) else {
        return BTreeMap::new();
    };
    let mut users: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
    for pod in &observed.pods {
        let node = pod_state::node(pod);
        if !node.is_empty() && !pod_state::is_finished(pod) && claims_of(pod).any(|(name, _)| name == claim) {
            users.entry(node).or_default().push(pod);
        }
    }
    users
}

/// How long to wait before rechecking an unused attachment, or `None` if it can be deleted now.
fn held(observed: &Observed<'_>, attachment: &VolumeAttachment) -> Option<Duration> {
    let node = (observed.nodes)(&attachment.spec.node_name)?;
    let silence = not_ready_since(&node).map(|since| observed.now.duration_since(since));
    if is_out_of_service(&node) || silence.is_some_and(|silence| silence >= FORCE_DETACH_TIMEOUT) {
        return None;
    }
    if let Some(since) = observed.unattachable_since {
        let left = DRIVER_CHANGE_DELAY - observed.now.duration_since(since);
        if left.is_positive() {
            return Some(left.unsigned_abs());
        }
    }
    let name = observed.volume.as_ref().and_then(|volume| unique_name(volume));
    let status = node.status.iter();
    let mut in_use = status.flat_map(|status| status.volumes_in_use.iter().flatten());
    // A node lists a volume in `volumesInUse` from before it is mounted until it is unmounted.
    let is_in_use = name.is_some_and(|name| in_use.any(|used| *used == name));
    is_in_use.then_some(RECHECK_INTERVAL)
}

/// When the node stopped being ready, or `None` if it is ready.
fn not_ready_since(node: &Node) -> Option<Timestamp> {
    let ready = node_state::ready(node).filter(|condition| condition.status != "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

fn is_for_one_node(volume: &PersistentVolume) -> bool {
    let mut modes = volume
        .spec
        .iter()
        .flat_map(|spec| spec.access_modes.iter().flatten());
    modes.all(|mode| mode == "ReadWriteOnce" || mode == "ReadWriteOncePod")
}

fn attachment(volume: &PersistentVolume, node: &str) -> VolumeAttachment {
    let source = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.csi.clone())
        .unwrap_or_default();
    let digest = [source.volume_handle.as_str(), &source.driver, node]
        .iter()
        .fold(Sha256::new(), |digest, part| digest.chain_update(part));
    VolumeAttachment {
        metadata: ObjectMeta {
            // Kubelets look for exactly this name.
            name: Some(format!("csi-{}", hex::encode(digest.finalize()))),
            ..ObjectMeta::default()
        },
        spec: VolumeAttachmentSpec {
            attacher: source.driver,
            node_name: node.to_owned(),
            source: VolumeAttachmentSource {
                persistent_volume_name: volume.metadata.name.clone(),
                ..VolumeAttachmentSource::default()
            },
        },
        status: None,
    }
}
