//! Validates PVCs, and has the checks that they share with PersistentVolumes (`pkg/apis/core/validation`).

mod class;
mod volume;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::zero_values;
use jsontree::Value;
use kubeview::core_v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec as ClaimSpec, TypedObjectReference,
    VolumeResourceRequirements,
};
use kubeview::{List, Map, View};
use quantity::Quantity;

use super::check;

pub(super) use class::{class, class_update, parameters};
pub(super) use volume::{inline_volume, volume, volume_update};

/// The annotation that `storageClassName` has replaced.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
const ACCESS_MODES: [&str; 4] = [
    "ReadOnlyMany",
    "ReadWriteMany",
    "ReadWriteOnce",
    "ReadWriteOncePod",
];
const VOLUME_MODES: [&str; 2] = ["Block", "Filesystem"];

/// Validates the name of a CSI or DRA driver, ignoring case.
pub(super) fn driver_name(name: &str, path: &FieldPath) -> ErrorList {
    const MAX: usize = 63;
    let mut errors = ErrorList::new();
    if name.is_empty() {
        return vec![FieldError::required(path, "")];
    }
    if name.len() > MAX {
        errors.push(FieldError::too_long(path, MAX));
    }
    let reasons = apiserver_objects_core::names::dns1123_subdomain(&name.to_lowercase(), false);
    errors.extend(check::invalid(path, name, reasons));
    errors
}

fn access_modes(modes: List<'_, &str>, path: &FieldPath) -> ErrorList {
    let path = path.child("accessModes");
    let mut errors: Vec<_> = modes
        .iter()
        .filter_map(|mode| check::supported(mode, &path, &ACCESS_MODES))
        .collect();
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
    let source = spec.data_source().cast::<TypedObjectReference<'_>>();
    let reference = spec.data_source_ref();
    if source.is_set() && reference.is_set() {
        let shown = || path.child("dataSource").to_string();
        let fields = [
            TypedObjectReference::API_GROUP,
            TypedObjectReference::KIND,
            TypedObjectReference::NAME,
        ];
        if reference.namespace().is_some_and(|name| !name.is_empty()) {
            let why = "may not be specified when dataSourceRef.namespace is specified";
            errors.push(FieldError::invalid(path, shown(), why));
        } else if fields
            .into_iter()
            .any(|field| check::changed(source, reference, field))
        {
            errors.push(FieldError::invalid(path, shown(), "must match dataSourceRef"));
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

/// Validates an update of a PVC. `volumeName` and `storageClassName` may be set once.
/// A bound PVC may also change its size and its `volumeAttributesClassName`.
pub(super) fn claim_update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (PersistentVolumeClaim::new(new), PersistentVolumeClaim::new(old));
    let path = FieldPath::new("spec");
    let mut errors: Vec<_> = class_annotation_update(new, old).into_iter().collect();
    let now = without_allowed_changes(new, old);
    let before = check::tree_of(old.spec());
    if !zero_values::same_as(old.spec(), Some(&now)) {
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
    errors.extend(check::immutable(
        new.spec(),
        old.spec(),
        &[ClaimSpec::VOLUME_MODE],
        &FieldPath::default(),
    ));
    let [now, before] = [new, old].map(|claim| claim.spec().volume_attributes_class_name());
    let why = match now {
        _ if now == before || old.status().current_volume_attributes_class_name().is_none() => return errors,
        None => "update to nil is forbidden when status.currentVolumeAttributesClassName is not nil",
        Some("") => {
            "update to empty string is forbidden when status.currentVolumeAttributesClassName is not nil"
        }
        Some(_) => return errors,
    };
    errors.push(FieldError::forbidden(
        &path.child("volumeAttributesClassName"),
        why,
    ));
    errors
}

fn class_annotation(claim: PersistentVolumeClaim<'_>) -> Option<&str> {
    claim.metadata().annotations().get(CLASS_ANNOTATION)
}

/// The class annotation is immutable. It can only be removed by an update that moves its value to
/// `storageClassName`.
fn class_annotation_update(
    new: PersistentVolumeClaim<'_>,
    old: PersistentVolumeClaim<'_>,
) -> Option<FieldError> {
    let now = class_annotation(new);
    let before = class_annotation(old);
    let is_moved = now.is_none()
        && old.spec().storage_class_name().is_none()
        && new.spec().storage_class_name() == before;
    let now = now.unwrap_or("");
    (!is_moved && now != before.unwrap_or("")).then(|| {
        FieldError::invalid(
            &FieldPath::new("metadata.annotations").child(CLASS_ANNOTATION),
            now,
            check::IMMUTABLE,
        )
    })
}

/// Returns the spec of `new`, with the values of `old` in the fields that an update may change.
fn without_allowed_changes(new: PersistentVolumeClaim<'_>, old: PersistentVolumeClaim<'_>) -> Value {
    let annotation = class_annotation(old);
    let old = old.spec();
    let mut tree = check::tree_of(new.spec()).clone();
    let mut spec = ClaimSpec::edit(&mut tree);
    if old.volume_name().is_empty() {
        spec.copy_from(old, ClaimSpec::VOLUME_NAME);
    }
    if old.storage_class_name().is_none()
        && (annotation.is_none() || annotation == new.spec().storage_class_name())
    {
        spec.remove(ClaimSpec::STORAGE_CLASS_NAME);
    }
    if new.status().phase() == "Bound" {
        if let Some(size) = old.resources().requests().get("storage")
            && !new.spec().resources().requests().is_empty()
        {
            let mut resources = spec.resources();
            let requests = resources.map_mut(VolumeResourceRequirements::REQUESTS);
            requests.insert("storage".to_owned(), size.clone());
        }
        spec.copy_from(old, ClaimSpec::VOLUME_ATTRIBUTES_CLASS_NAME);
    }
    tree
}

const RESIZE_STATES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

pub(super) fn claim_status(object: &Value) -> ErrorList {
    let status = PersistentVolumeClaim::new(object).status();
    let not_negative = |value: &Value, path: FieldPath| {
        let amount = Quantity::from_value(value).ok().filter(Quantity::is_negative)?;
        Some(FieldError::invalid(
            &path,
            amount.value(),
            "must be a valid resource quantity",
        ))
    };
    let path = FieldPath::new("status.capacity");
    let mut errors: Vec<_> = status
        .capacity()
        .iter()
        .filter_map(|(name, value)| not_negative(value, path.key(name)))
        .collect();
    let path = FieldPath::new("status.allocatedResourceStatuses");
    for (name, state) in status.allocated_resource_statuses().iter() {
        errors.extend(claim_resource(name, &path));
        if !RESIZE_STATES.contains(&state) {
            errors.push(FieldError::not_supported(&path, name, &RESIZE_STATES));
        }
    }
    let path = FieldPath::new("status.allocatedResources");
    for (name, value) in status.allocated_resources().iter() {
        match claim_resource(name, &path) {
            problems if problems.is_empty() => errors.extend(not_negative(value, path.key(name))),
            problems => errors.extend(problems),
        }
    }
    errors
}

/// Of Kubernetes' own resources, a PVC only has `storage`.
fn claim_resource(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = check::qualified_name(name, path);
    if errors.is_empty() && (!name.contains('/') || name.contains("kubernetes.io/")) {
        errors.extend(check::supported(name, path, &["storage"]));
    }
    errors
}
