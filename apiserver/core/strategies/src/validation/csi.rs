//! Validates the kinds through which CSI drivers work with the cluster (`pkg/apis/storage/validation`).

use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::View;
use kubeview::storage_v1::{
    CSIDriver, CSIDriverSpec, CSINode, CSINodeDriver, CSIStorageCapacity, VolumeAttachment,
    VolumeAttributesClass, VolumeNodeResources,
};
use quantity::Quantity;

use super::{check, storage};

const MAX_NODE_ID: usize = 256;

pub(super) fn driver(object: &Value) -> ErrorList {
    let spec = CSIDriver::new(object).spec();
    let path = FieldPath::new("spec");
    let policies = ["File", "None", "ReadWriteOnceWithFSType"];
    let mut errors: Vec<_> = check::optional_one_of(spec, CSIDriverSpec::FS_GROUP_POLICY, &path, &policies)
        .into_iter()
        .collect();
    let mut audiences = BTreeSet::new();
    for (token, path) in check::items(spec.token_requests(), &path.child("tokenRequests")) {
        let duplicate = check::unique(&mut audiences, token.audience(), &path.child("audience"));
        errors.extend(duplicate.or_else(|| {
            let seconds = token.expiration_seconds()?;
            let why = match seconds {
                ..600 => "may not specify a duration less than 10 minutes",
                600..=0x1_0000_0000 => return None,
                _ => "may not specify a duration larger than 2^32 seconds",
            };
            Some(FieldError::invalid(
                &path.child("expirationSeconds"),
                seconds,
                why,
            ))
        }));
    }
    for mode in spec.volume_lifecycle_modes() {
        errors.extend(check::supported(
            mode,
            &path.child("volumeLifecycleModes"),
            &["Persistent", "Ephemeral"],
        ));
    }
    if let Some(seconds @ ..10) = spec.node_allocatable_update_period_seconds() {
        let path = path.child("nodeAllocatableUpdatePeriodSeconds");
        errors.push(FieldError::invalid(
            &path,
            seconds,
            "must be greater than or equal to 10 seconds",
        ));
    }
    if let Some(flag) = spec.service_account_token_in_secrets()
        && spec.token_requests().is_empty()
    {
        let why = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        errors.push(FieldError::invalid(
            &path.child("serviceAccountTokenInSecrets"),
            flag,
            why,
        ));
    }
    errors
}

pub(super) fn driver_update(new: &Value, old: &Value) -> ErrorList {
    let [new, old] = [new, old].map(|driver| CSIDriver::new(driver).spec());
    let mut errors = check::immutable(
        new,
        old,
        &[CSIDriverSpec::VOLUME_LIFECYCLE_MODES],
        &FieldPath::new("spec"),
    );
    if new.attach_required() != old.attach_required() {
        // The misspelt path is upstream's.
        errors.push(FieldError::invalid(
            &FieldPath::new("spec.attachedRequired"),
            new.attach_required(),
            check::IMMUTABLE,
        ));
    }
    errors
}

pub(super) fn node(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut names = BTreeSet::new();
    for (driver, path) in check::items(
        CSINode::new(object).spec().drivers(),
        &FieldPath::new("spec.drivers"),
    ) {
        errors.extend(storage::driver_name(driver.name(), &path.child("name")));
        errors.extend(check::non_empty(
            driver.node_id(),
            &path.child("nodeID"),
            |id, path| {
                let why = format!("must be {MAX_NODE_ID} characters or less");
                (id.len() > MAX_NODE_ID)
                    .then(|| FieldError::invalid(path, id, why))
                    .into_iter()
                    .collect::<Vec<_>>()
            },
        ));
        let count = [VolumeNodeResources::COUNT];
        errors.extend(check::not_negative(
            driver.allocatable(),
            &count,
            &path.child("allocatable"),
        ));
        errors.extend(check::unique(&mut names, driver.name(), &path.child("name")));
        let mut keys = BTreeSet::new();
        for key in driver.topology_keys() {
            errors.extend(check::unique(&mut keys, key, &path));
            errors.extend(key.is_empty().then(|| FieldError::required(&path, "")));
            errors.extend(check::qualified_name(key, &path));
        }
    }
    errors
}

/// A node's driver can only change its `allocatable`. It is removed and added again for other changes.
pub(super) fn node_update(new: &Value, old: &Value) -> ErrorList {
    let [new, old] = [new, old].map(|node| CSINode::new(node).spec().drivers());
    let known: BTreeMap<_, _> = old.iter().map(|driver| (driver.name(), driver)).collect();
    let is_changed = |driver: &CSINodeDriver<'_>| {
        known.get(driver.name()).is_some_and(|old| {
            old.node_id() != driver.node_id()
                || old.topology_keys().as_slice() != driver.topology_keys().as_slice()
        })
    };
    let path = FieldPath::new("spec.drivers");
    new.iter()
        .filter(is_changed)
        .map(|driver| FieldError::invalid(&path, driver.raw().cloned(), check::IMMUTABLE))
        .collect()
}

pub(super) fn attachment(object: &Value) -> ErrorList {
    let spec = VolumeAttachment::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = storage::driver_name(spec.attacher(), &path.child("attacher"));
    let source = spec.source();
    let at = path.child("source");
    let why = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    errors.extend(
        match (
            source.persistent_volume_name(),
            source.inline_volume_spec().is_set(),
        ) {
            (None, false) => Some(FieldError::required(&at, why)),
            (Some(_), true) => Some(FieldError::forbidden(&at, why)),
            (Some(""), false) => {
                let why = "must specify non empty persistentVolumeName";
                Some(FieldError::required(&at.child("persistentVolumeName"), why))
            }
            _ => None,
        },
    );
    if source.persistent_volume_name().is_none() && source.inline_volume_spec().is_set() {
        errors.extend(storage::inline_volume(
            source.inline_volume_spec(),
            &at.child("inlineVolumeSpec"),
        ));
    }
    errors.extend(check::subdomain(spec.node_name(), &path.child("nodeName")));
    if let Some(name) = source.persistent_volume_name() {
        errors.extend(check::subdomain(name, &at.child("persistentVolumeName")));
    }
    errors
}

pub(super) fn attachment_status(object: &Value) -> ErrorList {
    const MAX_METADATA: usize = 256 * 1024;
    const MAX_MESSAGE: usize = 1024;
    let status = VolumeAttachment::new(object).status();
    let path = FieldPath::new("status");
    let mut errors = ErrorList::new();
    let sizes = status
        .attachment_metadata()
        .iter()
        .map(|(key, value)| key.len() + value.len());
    if sizes.sum::<usize>() > MAX_METADATA {
        errors.push(FieldError::too_long(
            &path.child("attachmentMetadata"),
            MAX_METADATA,
        ));
    }
    for (error, path) in [
        (status.attach_error(), path.child("attachError")),
        (status.detach_error(), path.child("detachError")),
    ] {
        errors.extend(check::max_bytes(
            error.message(),
            MAX_MESSAGE,
            &path.child("message"),
        ));
        errors.extend(
            error
                .error_code()
                .and_then(|code| check::id_in_range(code, &path.child("errorCode"))),
        );
    }
    errors
}

pub(super) fn capacity(object: &Value) -> ErrorList {
    let capacity = CSIStorageCapacity::new(object);
    let root = FieldPath::default();
    let mut errors = check::selector(capacity, CSIStorageCapacity::NODE_TOPOLOGY, &root);
    errors.extend(check::subdomain(
        capacity.storage_class_name(),
        &root.child("storageClassName"),
    ));
    if let Some(Ok(amount)) = capacity.capacity().map(Quantity::from_value)
        && amount < Quantity::default()
    {
        errors.push(FieldError::invalid(
            &root.child("capacity"),
            amount.to_string(),
            check::NEGATIVE,
        ));
    }
    errors
}

pub(super) fn attributes_class(object: &Value) -> ErrorList {
    let class = VolumeAttributesClass::new(object);
    let path = FieldPath::new("parameters");
    let driver = class.driver_name().to_lowercase();
    let mut errors = check::non_empty(&driver, &FieldPath::new("driverName"), check::qualified_name);
    errors.extend(storage::parameters(class.parameters(), &path));
    if class.parameters().is_empty() {
        errors.push(FieldError::required(
            &path,
            "must contain at least one key/value pair",
        ));
    }
    errors
}

pub(super) fn attributes_class_update(new: &Value, old: &Value) -> ErrorList {
    let [new, old] = [new, old].map(VolumeAttributesClass::new);
    let fields = [
        VolumeAttributesClass::DRIVER_NAME,
        VolumeAttributesClass::PARAMETERS,
    ]
    .into_iter();
    fields
        .filter(|&field| check::changed(new, old, field))
        .map(|field| {
            FieldError::forbidden(
                &FieldPath::new(field.name()),
                format!("updates to {field} are forbidden."),
            )
        })
        .collect()
}
