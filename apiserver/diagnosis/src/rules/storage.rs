//! Why a claim has no volume. The Events' reasons are those of `pkg/controller/volume/events` (1.36).

use crate::context::{APPLY_WINDOW, Context, GRACE_PERIOD, conditions, holds, selector, selects};
use crate::finding::Finding;
use crate::kind;
use crate::source::Lookup;
use crate::words::{list, scalar};
use jsontree::Value;
use kuberules::built_in::Part;
use kuberules::csi_migration::serving_provisioner;
use kuberules::folder_volumes::DEFAULT_CLASS;
use kubeview::core_v1::{PersistentVolume, PersistentVolumeClaim};
use kubeview::storage_v1::{StorageClass, VolumeAttachment};
use kubeview::{Map, View};

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// So many volumes are compared with a claim.
const SAMPLE: usize = 100;

fn size<'a>(resources: Map<'a, &'a Value>) -> String {
    resources.get("storage").map(scalar).unwrap_or_default()
}

pub(super) fn claim(context: &Context<'_>, claim: &Value) -> Option<Finding> {
    let view = PersistentVolumeClaim::new(claim);
    let spec = view.spec();
    let volume = spec.volume_name();
    if view.status().phase() == "Bound" {
        return expansion(context, claim);
    }
    if context.age(claim) < APPLY_WINDOW {
        return None;
    }
    let reported = context.reported(claim, &["ProvisioningFailed", "FailedBinding", "VolumeMismatch"]);
    let failing = |cause: &str, remedy: &str| Finding::failing("claim", cause, remedy).evidence(&reported);
    let name = spec.storage_class_name().unwrap_or("");
    let misfits = || misfits(context, claim);
    let unmatched = |cause: &str| {
        failing(
            cause,
            "Create a matching PersistentVolume, or create the claim again with a class that provisions one.",
        )
        .all_evidence(misfits())
    };
    let finding = if view.status().phase() == "Lost" {
        failing(
            &format!("Its volume {volume} is gone."),
            "Restore the PersistentVolume, or create the claim again.",
        )
    } else if !volume.is_empty() {
        if context.unchanged_for(claim) < APPLY_WINDOW {
            return None;
        }
        failing(
            &format!("It isn't bound to the volume {volume} that it names."),
            release(context, view)
                .unwrap_or("Check that this volume exists, is free, and has the same class and enough room."),
        )
        .all_evidence(misfits())
    } else if wants_disabled_class(context, spec.storage_class_name()) {
        failing(
            &format!("It is pending, because the built-in default StorageClass {DEFAULT_CLASS} is off."),
            "Run `trireme addons enable default-storage-class`, or create the claim again with another class.",
        )
        .all_evidence(misfits())
    } else if name.is_empty() {
        unmatched("It has no StorageClass, and no free volume fits.")
    } else {
        match context.source.get(&kind::STORAGE_CLASS.named("", name)) {
            Lookup::Unknown if reported.is_empty() => return None,
            Lookup::Unknown => failing(
                "It has no volume yet.",
                &format!("Ask an administrator about the StorageClass {name}."),
            ),
            // Volumes that are made by hand can have a class that is only a name.
            Lookup::Absent
                if context
                    .visible(kind::VOLUME, "")
                    .take(SAMPLE)
                    .any(|one| PersistentVolume::new(&one).spec().storage_class_name() == name) =>
            {
                unmatched("No free volume of its class fits.")
            }
            Lookup::Absent => {
                let others = context.all(kind::STORAGE_CLASS, "").map(|all| {
                    if all.is_empty() {
                        "The cluster has no StorageClass".to_owned()
                    } else {
                        format!("The cluster has: {}", list(all.iter().map(|class| &class.name)))
                    }
                });
                Finding::failing("claim", &format!("It is pending, because the StorageClass {name} doesn't exist."), "Create that class, or create the claim again with another one. A claim's class can't be changed.").all_evidence(others)
            }
            Lookup::Found(class) => {
                let class = StorageClass::new(&class);
                let provisioner = serving_provisioner(class.provisioner());
                let waits_for_pod = class.volume_binding_mode() == Some("WaitForFirstConsumer")
                    && !view.metadata().annotations().contains_key(SELECTED_NODE);
                if provisioner == "kubernetes.io/no-provisioner" && !waits_for_pod {
                    unmatched("No free volume of its class fits.")
                } else if !reported.is_empty() {
                    failing(
                        "Its volume can't be provisioned.",
                        &format!("Correct the claim, or check the provisioner {provisioner}."),
                    )
                } else if waits_for_pod || context.unchanged_for(claim) < GRACE_PERIOD {
                    return None;
                } else {
                    Finding::warning(
                        "claim",
                        &format!("It waits for the provisioner {provisioner}."),
                        "Check that this provisioner is installed and runs.",
                    )
                }
            }
        }
    };
    Some(finding.evidence(&format!(
        "It asks for {}, {}",
        size(spec.resources().requests()),
        list(spec.access_modes())
    )))
}

/// Returns the remedy if the volume that a claim names is retained for an earlier claim.
fn release(context: &Context<'_>, claim: PersistentVolumeClaim<'_>) -> Option<&'static str> {
    let found = context.find(&kind::VOLUME.named("", claim.spec().volume_name()))?;
    let volume = PersistentVolume::new(&found);
    let (earlier, own) = (volume.spec().claim_ref(), claim.metadata());
    if volume.status().phase() != "Released"
        || volume.spec().persistent_volume_reclaim_policy() != "Retain"
        || ["", own.uid()].contains(&earlier.uid())
    {
        return None;
    }
    Some(
        if earlier.namespace() == own.namespace() && earlier.name() == own.name() {
            "The volume is reserved for an earlier claim of this name, whose data is still on it. \
         If this claim may have that data, remove spec.claimRef.uid from the volume."
        } else {
            "The volume is reserved for another, deleted claim, whose data is still on it. \
         If this claim may have that data, set the volume's spec.claimRef to only this claim's namespace and name."
        },
    )
}

/// A claim without a class gets the default one as soon as that exists.
fn wants_disabled_class(context: &Context<'_>, class: Option<&str>) -> bool {
    class.is_none_or(|class| class == DEFAULT_CLASS)
        && context.runs(Part::DefaultStorageClass) == Some(false)
        && context.is_absent(&kind::STORAGE_CLASS.named("", DEFAULT_CLASS))
}

pub(super) fn misfits(context: &Context<'_>, claim: &Value) -> Vec<String> {
    let volumes = context.visible(kind::VOLUME, "").take(SAMPLE);
    let reasons =
        volumes.filter_map(|one| misfit(PersistentVolumeClaim::new(claim), PersistentVolume::new(&one)));
    reasons.take(3).collect()
}

/// Says why a volume that might have been meant for the claim doesn't fit.
fn misfit(claim: PersistentVolumeClaim<'_>, volume: PersistentVolume<'_>) -> Option<String> {
    let wanted = claim.spec();
    let has = volume.spec();
    let name = volume.metadata().name();
    let is_same_class = has.storage_class_name() == wanted.storage_class_name().unwrap_or("");
    let is_candidate = match wanted.volume_name() {
        "" => is_same_class || !has.claim_ref().is_set(),
        named => named == name,
    };
    let why = if !is_candidate {
        return None;
    } else if !is_same_class {
        format!("has the class {:?}", has.storage_class_name())
    } else if quantity::whole(&size(has.capacity())) < quantity::whole(&size(wanted.resources().requests())) {
        format!("has only {}", size(has.capacity()))
    } else if wanted
        .access_modes()
        .iter()
        .any(|mode| !has.access_modes().contains(mode))
    {
        format!("has only the access modes {}", list(has.access_modes()))
    } else if has.volume_mode() != wanted.volume_mode() {
        "has another volumeMode".to_owned()
    } else if wanted.selector().is_set() && !selects(&selector(wanted.selector()), volume.metadata()) {
        "doesn't match its selector".to_owned()
    } else {
        format!(
            "is {}, and its claimRef names {}",
            volume.status().phase(),
            has.claim_ref().present()?.name()
        )
    };
    Some(format!("The volume {name} {why}"))
}

fn expansion(context: &Context<'_>, claim: &Value) -> Option<Finding> {
    let view = PersistentVolumeClaim::new(claim);
    let wanted = size(view.spec().resources().requests());
    let has = size(view.status().capacity());
    // The file system grows when a pod next mounts it.
    if quantity::whole(&wanted) <= quantity::whole(&has)
        || holds(claim, "FileSystemResizePending")
        || context.unchanged_for(claim) < 2 * GRACE_PERIOD
    {
        return None;
    }
    let finding = Finding::warning(
        "resize",
        "Its volume hasn't been expanded.",
        "Check that its driver can expand volumes, and that its resizer runs.",
    );
    Some(
        finding
            .evidence(&format!("It asks for {wanted}, and has {has}"))
            .all_evidence(conditions(claim).iter().map(|one| one.message()))
            .explains_nothing(),
    )
}

pub(super) fn volume(volume: &Value) -> Option<Finding> {
    let status = PersistentVolume::new(volume).status();
    (status.phase() == "Failed").then(|| {
        Finding::warning(
            "volume",
            "It couldn't be reclaimed.",
            "Remove its data by hand, and delete it.",
        )
        .evidence(status.message())
    })
}

pub(super) fn attachment(attachment: &Value) -> Option<Finding> {
    let view = VolumeAttachment::new(attachment);
    let error = view.status().attach_error().present()?;
    let cause = format!(
        "Its volume can't be attached to the node {}.",
        view.spec().node_name()
    );
    Some(
        Finding::failing(
            "volume",
            &cause,
            &format!("Read the log of the driver {}.", view.spec().attacher()),
        )
        .evidence(error.message()),
    )
}
