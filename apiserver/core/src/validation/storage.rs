//! Validates PersistentVolumes, PVCs and StorageClasses (`pkg/apis/core/validation`, `pkg/apis/storage/validation`).

use std::collections::BTreeSet;

use kubeview::core_v1::{
    CSIPersistentVolumeSource, PersistentVolume, PersistentVolumeClaim,
    PersistentVolumeClaimSpec as ClaimSpec, PersistentVolumeSpec as VolumeSpec, TypedObjectReference,
    VolumeResourceRequirements,
};
use kubeview::storage_v1::StorageClass;
use kubeview::{Field, List, Map, View};
use quantity::Quantity;
use serde_json::Value;

use super::{check, pod};
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::tree;

const ACCESS_MODES: [&str; 4] = [
    "ReadOnlyMany",
    "ReadWriteMany",
    "ReadWriteOnce",
    "ReadWriteOncePod",
];
const VOLUME_MODES: [&str; 2] = ["Block", "Filesystem"];

/// The sources that a PersistentVolume may have.
const SOURCES: [Field<VolumeSpec<'static>>; 22] = [
    VolumeSpec::HOST_PATH,
    VolumeSpec::GCE_PERSISTENT_DISK,
    VolumeSpec::AWS_ELASTIC_BLOCK_STORE,
    VolumeSpec::GLUSTERFS,
    VolumeSpec::FLOCKER,
    VolumeSpec::NFS,
    VolumeSpec::RBD,
    VolumeSpec::QUOBYTE,
    VolumeSpec::CEPHFS,
    VolumeSpec::ISCSI,
    VolumeSpec::CINDER,
    VolumeSpec::FC,
    VolumeSpec::FLEX_VOLUME,
    VolumeSpec::AZURE_FILE,
    VolumeSpec::VSPHERE_VOLUME,
    VolumeSpec::PHOTON_PERSISTENT_DISK,
    VolumeSpec::PORTWORX_VOLUME,
    VolumeSpec::AZURE_DISK,
    VolumeSpec::SCALE_IO,
    VolumeSpec::LOCAL,
    VolumeSpec::STORAGEOS,
    VolumeSpec::CSI,
];

/// Validates the name of a CSI or DRA driver, ignoring case.
pub(super) fn driver_name(name: &str, path: &FieldPath) -> ErrorList {
    const MAX: usize = 63;
    let mut errors = ErrorList::new();
    if name.is_empty() {
        errors.push(FieldError::required(path, ""));
    }
    if name.len() > MAX {
        errors.push(FieldError::too_long(path, MAX));
    }
    let reasons = crate::names::dns1123_subdomain(&name.to_lowercase(), false);
    errors.extend(check::invalid(path, name, reasons));
    errors
}

fn access_modes(modes: List<'_, &str>, path: &FieldPath) -> ErrorList {
    let path = path.child("accessModes");
    let mut errors = Vec::from_iter(
        modes
            .iter()
            .filter_map(|mode| check::supported(mode, &path, &ACCESS_MODES)),
    );
    let is_other = |mode| mode != "ReadWriteOncePod" && ACCESS_MODES.contains(&mode);
    if modes.contains("ReadWriteOncePod") && modes.iter().any(is_other) {
        let why = "may not use ReadWriteOncePod with other access modes";
        errors.push(FieldError::forbidden(&path, why));
    }
    errors
}

/// Validates a PVC spec, which may be inside a template.
pub(super) fn claim_spec(spec: &Value, path: &FieldPath) -> ErrorList {
    let spec = ClaimSpec::new(spec);
    let mut errors = ErrorList::new();
    if spec.access_modes().is_empty() {
        let why = "at least 1 access mode is required";
        errors.push(FieldError::required(&path.child("accessModes"), why));
    }
    errors.extend(check::selector(spec, ClaimSpec::SELECTOR, path));
    errors.extend(access_modes(spec.access_modes(), path));
    let size_path = path.child("resources").key("storage");
    match spec.resources().requests().get("storage") {
        None => errors.push(FieldError::required(&size_path, "")),
        Some(size) => errors.extend(positive(size, &size_path)),
    }
    for field in [
        ClaimSpec::STORAGE_CLASS_NAME,
        ClaimSpec::VOLUME_ATTRIBUTES_CLASS_NAME,
    ] {
        errors.extend(check::unless_empty(
            spec.get_as(field),
            &path.child(field),
            check::subdomain,
        ));
    }
    errors.extend(check::optional_one_of(
        spec,
        ClaimSpec::VOLUME_MODE,
        path,
        &VOLUME_MODES,
    ));
    for field in [ClaimSpec::DATA_SOURCE, ClaimSpec::DATA_SOURCE_REF] {
        if spec.has(field) {
            errors.extend(data_source(spec.get_as(field), &path.child(field)));
        }
    }
    errors
}

fn positive(value: &Value, path: &FieldPath) -> Option<FieldError> {
    match check::quantity(value, path) {
        Ok(amount) if amount <= Quantity::default() => {
            let why = "must be greater than zero";
            Some(FieldError::invalid(path, amount.to_string(), why))
        }
        Ok(_) => None,
        Err(error) => Some(error),
    }
}

fn data_source(source: TypedObjectReference<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::all_required(
        source,
        &[TypedObjectReference::NAME, TypedObjectReference::KIND],
        path,
    );
    match source.api_group().unwrap_or("") {
        "" if source.kind() == "PersistentVolumeClaim" => {}
        "" => {
            let why = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
            errors.push(FieldError::invalid(path, source.kind(), why));
        }
        group => errors.extend(check::subdomain(group, &path.child("apiGroup"))),
    }
    let namespace = source.namespace().unwrap_or("");
    errors.extend(check::unless_empty(
        namespace,
        &path.child("namespace"),
        check::label,
    ));
    errors
}

pub(super) fn claim(object: &Value) -> ErrorList {
    let spec = PersistentVolumeClaim::new(object).spec();
    claim_spec(check::tree_of(spec), &FieldPath::new("spec"))
}

/// Validates an update of a PVC. `volumeName` and `storageClassName` may be set once. A bound PVC may also change its
/// size and its `volumeAttributesClassName`.
pub(super) fn claim_update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (PersistentVolumeClaim::new(new), PersistentVolumeClaim::new(old));
    let path = FieldPath::new("spec");
    let mut errors = ErrorList::new();
    let (now, before) = (
        without_allowed_changes(new, old.spec()),
        check::tree_of(old.spec()),
    );
    if !tree::same(Some(&now), Some(before)) {
        let changes = check::differences(before, &now, &path);
        let why = format!(
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound \
             claims\n{changes}"
        );
        errors.push(FieldError::forbidden(&path, why));
    }
    let size = |amounts: Map<'_, &Value>| {
        let size = amounts
            .get("storage")
            .and_then(|size| Quantity::from_value(size).ok());
        size.unwrap_or_default()
    };
    // After a failed expansion, the request may be reduced to any size above the current one.
    let request = size(new.spec().resources().requests());
    if request < size(old.spec().resources().requests()) && request <= size(old.status().capacity()) {
        let why = "field can not be less than status.capacity";
        errors.push(FieldError::forbidden(
            &path.child("resources.requests.storage"),
            why,
        ));
    }
    let why = match [new, old].map(|claim| claim.spec().volume_attributes_class_name()) {
        [None, Some(_)] => "update from non-nil value to nil is forbidden",
        [Some(""), Some(_)] => "update from non-nil value to an empty string is forbidden",
        _ => return errors,
    };
    errors.push(FieldError::forbidden(
        &path.child("volumeAttributesClassName"),
        why,
    ));
    errors
}

/// Returns the spec of `new`, with the values of `old` in the fields that an update may change.
fn without_allowed_changes(new: PersistentVolumeClaim<'_>, old: ClaimSpec<'_>) -> Value {
    let mut tree = check::tree_of(new.spec()).clone();
    let mut spec = ClaimSpec::edit(&mut tree);
    if old.volume_name().is_empty() {
        spec.copy_from(old, ClaimSpec::VOLUME_NAME);
    }
    if old.storage_class_name().is_none() {
        spec.remove(ClaimSpec::STORAGE_CLASS_NAME);
    }
    if new.status().phase() == "Bound" {
        if let Some(size) = old.resources().requests().get("storage") {
            let mut resources = spec.resources();
            let requests = resources.map_mut(VolumeResourceRequirements::REQUESTS);
            requests.insert("storage".to_owned(), size.clone());
        }
        if new.spec().volume_attributes_class_name().is_some() {
            spec.copy_from(old, ClaimSpec::VOLUME_ATTRIBUTES_CLASS_NAME);
        }
    }
    tree
}

pub(super) fn volume(object: &Value) -> ErrorList {
    let (spec, path) = (PersistentVolume::new(object).spec(), FieldPath::new("spec"));
    let mut errors = ErrorList::new();
    if spec.access_modes().is_empty() {
        errors.push(FieldError::required(&path.child("accessModes"), ""));
    }
    errors.extend(access_modes(spec.access_modes(), &path));
    errors.extend(capacity(spec.capacity(), &path.child("capacity")));
    let policy = VolumeSpec::PERSISTENT_VOLUME_RECLAIM_POLICY;
    errors.extend(check::optional_one_of(
        spec,
        policy,
        &path,
        &["Delete", "Recycle", "Retain"],
    ));
    if let Some(affinity) = spec.node_affinity().present() {
        let path = path.child("nodeAffinity.required");
        errors.extend(match affinity.required().raw() {
            Some(selector) => pod::node_selector(selector, &path),
            None => vec![FieldError::required(
                &path,
                "must specify required node constraints",
            )],
        });
    }
    errors.extend(volume_source(spec, &path));
    let host_path = spec.host_path().path();
    let is_root = !host_path.is_empty() && host_path.trim_matches('/').is_empty();
    if is_root && spec.persistent_volume_reclaim_policy() == "Recycle" {
        let why = "may not be 'recycle' for a hostPath mount of '/'";
        errors.push(FieldError::forbidden(&path.child(policy), why));
    }
    let class = spec.storage_class_name();
    errors.extend(check::unless_empty(
        class,
        &path.child("storageClassName"),
        check::subdomain,
    ));
    errors.extend(check::optional_one_of(
        spec,
        VolumeSpec::VOLUME_MODE,
        &path,
        &VOLUME_MODES,
    ));
    errors
}

fn capacity(amounts: Map<'_, &Value>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if amounts.is_empty() {
        errors.push(FieldError::required(path, ""));
    }
    if !amounts.keys().eq(["storage"]) {
        errors.push(FieldError::not_supported(
            path,
            amounts.raw().cloned(),
            &["storage"],
        ));
    }
    errors.extend(
        amounts
            .iter()
            .filter_map(|(name, value)| positive(value, &path.key(name))),
    );
    errors
}

fn volume_source(spec: VolumeSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut sources = SOURCES.into_iter().filter(|&field| spec.has(field));
    let Some(first) = sources.next() else {
        return vec![FieldError::required(path, "must specify a volume type")];
    };
    let at = path.child(first);
    let mut errors = pod::plain_source(first.name(), spec.get_as(first), &at);
    if first == VolumeSpec::CSI {
        errors.extend(check::required(
            spec.csi(),
            CSIPersistentVolumeSource::VOLUME_HANDLE,
            &at,
        ));
    }
    if first == VolumeSpec::LOCAL && !spec.node_affinity().is_set() {
        let why = "Local volume requires node affinity";
        errors.push(FieldError::required(&path.child("nodeAffinity"), why));
    }
    let why = "may not specify more than 1 volume type";
    errors.extend(sources.map(|other| FieldError::forbidden(&path.child(other), why)));
    errors
}

/// Validates an update of a PersistentVolume. Its source, volume mode and, once set, node affinity are immutable.
pub(super) fn volume_update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (
        PersistentVolume::new(new).spec(),
        PersistentVolume::new(old).spec(),
    );
    let mut errors = ErrorList::new();
    let [mut now, before] = [new, old].map(|spec| {
        let sources = SOURCES.into_iter();
        Value::from_iter(sources.filter_map(|field| Some((field.name(), spec.get(field)?.clone()))))
    });
    // The secret for expansion may be added once.
    if !old.csi().controller_expand_secret_ref().is_set() {
        let field = CSIPersistentVolumeSource::CONTROLLER_EXPAND_SECRET_REF;
        VolumeSpec::edit(&mut now).csi().remove(field);
    }
    if !tree::same(Some(&now), Some(&before)) {
        let changes = check::differences(&before, &now, &FieldPath::new("spec"));
        let why = format!("spec.persistentvolumesource is immutable after creation\n{changes}");
        let path = FieldPath::new("spec.persistentvolumesource");
        errors.push(FieldError::forbidden(&path, why));
    }
    errors.extend(check::immutable(
        new,
        old,
        &[VolumeSpec::VOLUME_MODE],
        &FieldPath::default(),
    ));
    if old.node_affinity().is_set() && check::changed(new, old, VolumeSpec::NODE_AFFINITY) {
        let shown = new.node_affinity().raw().cloned();
        let why = "field is immutable, except for updating from beta label to GA";
        errors.push(FieldError::invalid(&FieldPath::new("nodeAffinity"), shown, why));
    }
    errors
}

const MAX_PARAMETERS: usize = 512;
const MAX_PARAMETERS_BYTES: usize = 256 * 1024;

pub(super) fn class(object: &Value) -> ErrorList {
    let (class, root) = (StorageClass::new(object), FieldPath::default());
    let provisioner = class.provisioner().to_lowercase();
    let mut errors = check::non_empty(&provisioner, &root.child("provisioner"), check::qualified_name);
    errors.extend(parameters(class.parameters(), &root.child("parameters")));
    errors.extend(check::optional_one_of(
        class,
        StorageClass::RECLAIM_POLICY,
        &root,
        &["Delete", "Retain"],
    ));
    let (field, modes) = (
        StorageClass::VOLUME_BINDING_MODE,
        ["Immediate", "WaitForFirstConsumer"],
    );
    if !class.has(field) {
        errors.push(FieldError::required(&root.child(field), ""));
    }
    errors.extend(check::optional_one_of(class, field, &root, &modes));
    for (term, path) in check::items(class.allowed_topologies(), &root.child("allowedTopologies")) {
        let mut keys = BTreeSet::new();
        let path = path.child("matchLabelExpressions");
        for (expression, path) in check::items(term.match_label_expressions(), &path) {
            if expression.values().is_empty() {
                errors.push(FieldError::required(&path.child("values"), ""));
            }
            errors.extend(check::qualified_name(expression.key(), &path.child("key")));
            errors.extend(check::unique(&mut keys, expression.key(), &path.child("key")));
        }
    }
    errors
}

pub(super) fn parameters(parameters: Map<'_, &str>, path: &FieldPath) -> ErrorList {
    if let Some(error) = check::at_most(
        parameters.len(),
        MAX_PARAMETERS,
        &path.child("Provisioner Parameters"),
    ) {
        return vec![error];
    }
    let mut errors = ErrorList::new();
    if parameters.contains_key("") {
        errors.push(FieldError::invalid(path, "", "field can not be empty."));
    }
    let size: usize = parameters
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    if size > MAX_PARAMETERS_BYTES {
        errors.push(FieldError::too_long(path, MAX_PARAMETERS_BYTES));
    }
    errors
}

/// Validates an update of a StorageClass. Its provisioner, parameters, reclaim policy and binding mode are immutable.
pub(super) fn class_update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (StorageClass::new(new), StorageClass::new(old));
    let mut errors = ErrorList::new();
    let root = FieldPath::default();
    for field in [
        StorageClass::PARAMETERS,
        StorageClass::PROVISIONER,
        StorageClass::RECLAIM_POLICY,
    ] {
        if check::changed(new, old, field) {
            let why = format!("updates to {field} are forbidden.");
            errors.push(FieldError::forbidden(&root.child(field), why));
        }
    }
    errors.extend(check::immutable(
        new,
        old,
        &[StorageClass::VOLUME_BINDING_MODE],
        &root,
    ));
    errors
}
