//! Validates the volume mounts and block devices of containers (`ValidateVolumeMounts`,
//! `ValidateVolumeDevices`).

use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use kubeview::View;
use kubeview::core_v1::{Container, Volume, VolumeDevice, VolumeMount};

use super::super::check;
use crate::validation::check::{items, supported};

/// The volumes of a pod that are valid, by name.
pub(super) type Volumes<'a> = BTreeMap<&'a str, Volume<'a>>;

pub(super) fn mounts(container: Container<'_>, volumes: &Volumes<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let list_path = path.child("volumeMounts");
    let devices = container.volume_devices();
    let mut mount_points = BTreeSet::new();
    for (mount, path) in items(container.volume_mounts(), &list_path) {
        let name = mount.name();
        let point = mount.mount_path();
        let name_path = path.child("name");
        let point_path = path.child("mountPath");
        errors.extend(check::required(mount, VolumeMount::NAME, &path));
        if !volumes.contains_key(name) {
            errors.push(FieldError::not_found(&name_path, name));
        }
        errors.extend(check::required(mount, VolumeMount::MOUNT_PATH, &path));
        if !mount_points.insert(point) {
            errors.push(FieldError::invalid(&point_path, point, "must be unique"));
        }
        if devices.iter().any(|device| device.name() == name) {
            let why = "must not already exist in volumeDevices";
            errors.push(FieldError::invalid(&name_path, name, why));
        }
        if devices.iter().any(|device| device.device_path() == point) {
            let why = "must not already exist as a path in volumeDevices";
            errors.push(FieldError::invalid(&point_path, point, why));
        }
        errors.extend(sub_path(mount, &path, &list_path));
        errors.extend(propagation(mount, container, &list_path));
        errors.extend(recursive_read_only(mount, &list_path));
    }
    errors
}

/// Validates `subPath` and `subPathExpr`. As in upstream, some errors are reported at
/// `list_path`, the mount list.
fn sub_path(mount: VolumeMount<'_>, path: &FieldPath, list_path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let plain = mount.sub_path();
    let expanded = mount.sub_path_expr();
    if !expanded.is_empty() && !plain.is_empty() {
        let why = "subPathExpr and subPath are mutually exclusive";
        errors.push(FieldError::invalid(&path.child("subPathExpr"), expanded, why));
    }
    for (field, text) in [("subPath", plain), ("subPathExpr", expanded)] {
        errors.extend(check::descending_path(text, &list_path.child(field)));
    }
    errors
}

fn propagation(mount: VolumeMount<'_>, container: Container<'_>, path: &FieldPath) -> Option<FieldError> {
    let mode = mount.mount_propagation()?;
    let path = path.child("mountPropagation");
    if mode == "Bidirectional" && container.security_context().privileged() != Some(true) {
        let why = "Bidirectional mount propagation is available only to privileged containers";
        return Some(FieldError::forbidden(&path, why));
    }
    supported(mode, &path, &["Bidirectional", "HostToContainer", "None"])
}

fn recursive_read_only(mount: VolumeMount<'_>, path: &FieldPath) -> ErrorList {
    let Some(mode) = mount.recursive_read_only() else {
        return ErrorList::new();
    };
    let path = path.child("recursiveReadOnly");
    let mut errors: Vec<_> = supported(mode, &path, &["Disabled", "Enabled", "IfPossible"])
        .into_iter()
        .collect();
    if matches!(mode, "Enabled" | "IfPossible") {
        if !mount.read_only() {
            let why = "may only be specified when readOnly is true";
            errors.push(FieldError::forbidden(&path, why));
        }
        if !matches!(mount.mount_propagation(), None | Some("None")) {
            let why = "may only be specified when mountPropagation is None or not specified";
            errors.push(FieldError::forbidden(&path, why));
        }
    }
    errors
}

pub(super) fn devices(container: Container<'_>, volumes: &Volumes<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mounts = container.volume_mounts();
    let mut names = BTreeSet::new();
    let mut paths = BTreeSet::new();
    for (device, path) in items(container.volume_devices(), &path.child("volumeDevices")) {
        let name = device.name();
        let file = device.device_path();
        let name_path = path.child("name");
        let file_path = path.child("devicePath");
        errors.extend(check::required(device, VolumeDevice::NAME, &path));
        if !names.insert(name) {
            errors.push(FieldError::invalid(&name_path, name, "must be unique"));
        }
        match volumes.get(name) {
            None => errors.push(FieldError::not_found(&name_path, name)),
            Some(volume) if volume.persistent_volume_claim().is_set() || volume.ephemeral().is_set() => {}
            Some(_) => {
                let why =
                    "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.push(FieldError::invalid(&name_path, name, why));
            }
        }
        errors.extend(check::required(device, VolumeDevice::DEVICE_PATH, &path));
        if !paths.insert(file) {
            errors.push(FieldError::invalid(&file_path, file, "must be unique"));
        }
        if check::no_backsteps(file, &file_path).is_some() {
            let why = "can not contain backsteps ('..')";
            errors.push(FieldError::invalid(&file_path, file, why));
        }
        if mounts.iter().any(|mount| mount.name() == name) {
            let why = "must not already exist in volumeMounts";
            errors.push(FieldError::invalid(&name_path, name, why));
        }
        if mounts.iter().any(|mount| mount.mount_path() == file) {
            let why = "must not already exist as a path in volumeMounts";
            errors.push(FieldError::invalid(&file_path, file, why));
        }
    }
    errors
}
