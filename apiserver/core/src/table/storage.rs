//! Table printers for PersistentVolumes, PVCs, StorageClasses, and the CSI and DRA kinds.

use super::age::age;
use super::cell::{NONE, UNSET, cells, joined, name, or, scalar};
use super::{AGE, Column, NAME, Printer, column, integer, wide};
use crate::tree;
use kubeview::core_v1::{PersistentVolume, PersistentVolumeClaim};
use kubeview::meta_v1::ObjectMeta;
use kubeview::resource_v1::{ResourceClaim, ResourceSlice};
use kubeview::storage_v1::{
    CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment, VolumeAttributesClass,
};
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
        let claim = match spec.claim_ref().name() {
            "" => String::new(),
            claim => format!("{}/{claim}", spec.claim_ref().namespace()),
        };
        cells![
            name(object),
            scalar(spec.capacity().get("storage"), ""),
            access_modes(spec.access_modes()),
            spec.persistent_volume_reclaim_policy(),
            phase(volume.metadata(), volume.status().phase()),
            claim,
            spec.storage_class_name(),
            or(spec.volume_attributes_class_name(), UNSET),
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
        let (spec, status) = (claim.spec(), claim.status());
        let bound = match spec.volume_name() {
            "" => Default::default(),
            _ => status,
        };
        cells![
            name(object),
            phase(claim.metadata(), status.phase()),
            spec.volume_name(),
            scalar(bound.capacity().get("storage"), ""),
            access_modes(bound.access_modes()),
            or(spec.storage_class_name(), ""),
            or(spec.volume_attributes_class_name(), UNSET),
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
        let is_true = |key: &&str| class.metadata().annotations().get(key) == Some("true");
        let is_default = DEFAULT_CLASS_ANNOTATIONS.iter().any(is_true);
        cells![
            format!("{}{}", name(object), if is_default { " (default)" } else { "" }),
            class.provisioner(),
            or(class.reclaim_policy(), "Delete"),
            or(class.volume_binding_mode(), "Immediate"),
            class.allow_volume_expansion().unwrap_or(false).to_string(),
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
        column("Attacher"),
        column("PV"),
        column("Node"),
        column("Attached"),
        AGE,
    ],
    cells: |object, now| {
        let attachment = VolumeAttachment::new(object);
        cells![
            name(object),
            attachment.spec().attacher(),
            or(attachment.spec().source().persistent_volume_name(), ""),
            attachment.spec().node_name(),
            attachment.status().attached().to_string(),
            age(object, now),
        ]
    },
};

pub const CSI_DRIVERS: Printer = Printer {
    columns: &[
        NAME,
        column("AttachRequired"),
        column("PodInfoOnMount"),
        column("StorageCapacity"),
        column("TokenRequests"),
        column("RequiresRepublish"),
        column("Modes"),
        AGE,
    ],
    cells: |object, now| {
        let spec = CSIDriver::new(object).spec();
        cells![
            name(object),
            spec.attach_required().unwrap_or(true).to_string(),
            spec.pod_info_on_mount().unwrap_or(false).to_string(),
            spec.storage_capacity().unwrap_or(false).to_string(),
            joined(spec.token_requests().iter().map(|token| token.audience()), UNSET),
            spec.requires_republish().unwrap_or(false).to_string(),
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

pub const CSI_CAPACITIES: Printer = Printer {
    columns: &[NAME, column("StorageClassName"), column("Capacity")],
    cells: |object, _| {
        let storage = CSIStorageCapacity::new(object);
        let capacity = scalar(storage.capacity(), UNSET);
        cells![name(object), storage.storage_class_name(), capacity]
    },
};

pub const RESOURCE_CLAIMS: Printer = Printer {
    columns: &[NAME, column("State"), AGE],
    cells: |object, now| {
        let claim = ResourceClaim::new(object);
        let deleted = claim.metadata().deletion_timestamp().map(|_| "deleted");
        let state = match claim.status() {
            status if status.allocation().raw().is_none_or(tree::is_empty) => "pending",
            status if status.reserved_for().is_empty() => "allocated",
            _ => "allocated,reserved",
        };
        let states = joined(deleted.into_iter().chain([state]), "");
        cells![name(object), states, age(object, now)]
    },
};

pub const RESOURCE_SLICES: Printer = Printer {
    columns: &[NAME, column("Node"), column("Driver"), column("Pool"), AGE],
    cells: |object, now| {
        let spec = ResourceSlice::new(object).spec();
        let (node, pool) = (or(spec.node_name(), UNSET), spec.pool().name());
        cells![name(object), node, spec.driver(), pool, age(object, now)]
    },
};

fn phase<'a>(metadata: ObjectMeta<'_>, phase: &'a str) -> &'a str {
    metadata.deletion_timestamp().map_or(phase, |_| "Terminating")
}

fn access_modes(modes: List<'_, &str>) -> String {
    let short = |mode| match mode {
        "ReadWriteOnce" => "RWO",
        "ReadOnlyMany" => "ROX",
        "ReadWriteMany" => "RWX",
        "ReadWriteOncePod" => "RWOP",
        _ => NONE,
    };
    joined(modes.iter().map(short), "")
}
