//! Table printers for PersistentVolumes, PVCs, StorageClasses, and the CSI and DRA kinds.

use super::age::age;
use super::cell::{NONE, UNSET, cells, class_name, joined, name, or, scalar};
use super::{AGE, Column, NAME, Printer, boolean, column, integer, wide};
use kubeview::core_v1::{PersistentVolume, PersistentVolumeClaim};
use kubeview::meta_v1::ObjectMeta;
use kubeview::resource_v1::{ResourceClaim, ResourceSlice};
use kubeview::storage_v1::{CSIDriver, CSINode, StorageClass, VolumeAttachment, VolumeAttributesClass};
use kubeview::{List, View};

const DEFAULT_CLASS_ANNOTATIONS: [&str; 2] = [
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
];
const ATTRIBUTES_CLASS: Column = column("VolumeAttributesClass");

pub const VOLUMES: Printer = Printer {
    columns: &[
        NAME,
        column("Capacity"),
        column("Access Modes"),
        column("Reclaim Policy"),
        column("Status"),
        column("Claim"),
        column("StorageClass"),
        ATTRIBUTES_CLASS,
        column("Reason"),
        AGE,
        wide("VolumeMode"),
    ],
    cells: |object, now| {
        let volume = PersistentVolume::new(object);
        let spec = volume.spec();
        let claim = spec.claim_ref().present();
        let claim = claim.map(|claim| format!("{}/{}", claim.namespace(), claim.name()));
        cells![
            name(object),
            scalar(spec.capacity().get("storage"), ""),
            access_modes(spec.access_modes()),
            spec.persistent_volume_reclaim_policy(),
            phase(volume.metadata(), volume.status().phase()),
            claim.unwrap_or_default(),
            class(volume.metadata(), spec.storage_class_name()),
            spec.volume_attributes_class_name().unwrap_or(UNSET),
            volume.status().reason(),
            age(object, now),
            or(spec.volume_mode(), UNSET),
        ]
    },
};

pub const CLAIMS: Printer = Printer {
    columns: &[
        NAME,
        column("Status"),
        column("Volume"),
        column("Capacity"),
        column("Access Modes"),
        column("StorageClass"),
        ATTRIBUTES_CLASS,
        AGE,
        wide("VolumeMode"),
    ],
    cells: |object, now| {
        let claim = PersistentVolumeClaim::new(object);
        let spec = claim.spec();
        let status = claim.status();
        let bound = match spec.volume_name() {
            "" => Default::default(),
            _ => status,
        };
        cells![
            name(object),
            phase(claim.metadata(), status.phase()),
            spec.volume_name(),
            scalar(
                bound.capacity().get("storage"),
                if spec.volume_name().is_empty() { "" } else { "0" }
            ),
            access_modes(bound.access_modes()),
            class(claim.metadata(), or(spec.storage_class_name(), "")),
            spec.volume_attributes_class_name().unwrap_or(UNSET),
            age(object, now),
            or(spec.volume_mode(), UNSET),
        ]
    },
};

pub const CLASSES: Printer = Printer {
    columns: &[
        NAME,
        column("Provisioner"),
        column("ReclaimPolicy"),
        column("VolumeBindingMode"),
        column("AllowVolumeExpansion"),
        AGE,
    ],
    cells: |object, now| {
        let class = StorageClass::new(object);
        cells![
            class_name(object, &DEFAULT_CLASS_ANNOTATIONS),
            class.provisioner(),
            or(class.reclaim_policy(), "Delete"),
            or(class.volume_binding_mode(), "Immediate"),
            class.allow_volume_expansion().unwrap_or(false),
            age(object, now),
        ]
    },
};

pub const ATTRIBUTES_CLASSES: Printer = Printer {
    columns: &[NAME, column("DriverName"), AGE],
    cells: |object, now| {
        let driver = VolumeAttributesClass::new(object).driver_name();
        cells![name(object), driver, age(object, now)]
    },
};

pub const ATTACHMENTS: Printer = Printer {
    columns: &[
        NAME,
        Column {
            name: "Attacher",
            ..NAME
        },
        column("PV"),
        column("Node"),
        boolean("Attached"),
        AGE,
    ],
    cells: |object, now| {
        let attachment = VolumeAttachment::new(object);
        cells![
            name(object),
            attachment.spec().attacher(),
            or(attachment.spec().source().persistent_volume_name(), ""),
            attachment.spec().node_name(),
            attachment.status().attached(),
            age(object, now),
        ]
    },
};

pub const CSI_DRIVERS: Printer = Printer {
    columns: &[
        NAME,
        boolean("AttachRequired"),
        boolean("PodInfoOnMount"),
        boolean("StorageCapacity"),
        column("TokenRequests"),
        boolean("RequiresRepublish"),
        column("Modes"),
        AGE,
    ],
    cells: |object, now| {
        let spec = CSIDriver::new(object).spec();
        cells![
            name(object),
            spec.attach_required().unwrap_or(true),
            spec.pod_info_on_mount().unwrap_or(false),
            spec.storage_capacity().unwrap_or(false),
            joined(spec.token_requests().iter().map(|token| token.audience()), UNSET),
            spec.requires_republish().unwrap_or(false),
            joined(spec.volume_lifecycle_modes(), NONE),
            age(object, now),
        ]
    },
};

pub const CSI_NODES: Printer = Printer {
    columns: &[NAME, integer("Drivers"), AGE],
    cells: |object, now| {
        let drivers = CSINode::new(object).spec().drivers();
        cells![name(object), drivers.len(), age(object, now)]
    },
};

pub const RESOURCE_CLAIMS: Printer = Printer {
    columns: &[NAME, column("State"), AGE],
    cells: |object, now| {
        let claim = ResourceClaim::new(object);
        let deleted = claim.metadata().deletion_timestamp().map(|_| "deleted");
        let state = match claim.status() {
            status if !status.allocation().is_set() => None,
            status if status.reserved_for().is_empty() => Some("allocated"),
            _ => Some("allocated,reserved"),
        };
        let states = joined(deleted.into_iter().chain(state), "pending");
        cells![name(object), states, age(object, now)]
    },
};

pub const RESOURCE_SLICES: Printer = Printer {
    columns: &[NAME, column("Node"), column("Driver"), column("Pool"), AGE],
    cells: |object, now| {
        let spec = ResourceSlice::new(object).spec();
        let node = or(spec.node_name(), "");
        let pool = spec.pool().name();
        cells![name(object), node, spec.driver(), pool, age(object, now)]
    },
};

fn phase<'a>(metadata: ObjectMeta<'_>, phase: &'a str) -> &'a str {
    metadata.deletion_timestamp().map_or(phase, |_| "Terminating")
}

/// The deprecated annotation takes precedence over the field.
fn class<'a>(metadata: ObjectMeta<'a>, field: &'a str) -> &'a str {
    let annotated = metadata
        .annotations()
        .get("volume.beta.kubernetes.io/storage-class");
    annotated.unwrap_or(field)
}

fn access_modes(modes: List<'_, &str>) -> String {
    let known = [
        ("ReadWriteOnce", "RWO"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteMany", "RWX"),
        ("ReadWriteOncePod", "RWOP"),
    ];
    let present = known.into_iter().filter(|(mode, _)| modes.contains(mode));
    joined(present.map(|(_, short)| short), "")
}
