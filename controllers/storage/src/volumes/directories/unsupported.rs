//! What a claim or its class can ask for, but a directory can't provide.

use crate::volumes::matching::claim_mode;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;

/// The group and kind of the object from which the volume is to be filled.
fn source(claim: &PersistentVolumeClaim) -> Option<(&str, &str)> {
    let spec = claim.spec.as_ref()?;
    let reference = spec
        .data_source_ref
        .as_ref()
        .map(|source| (&source.api_group, &source.kind));
    let (group, kind) = reference.or(spec
        .data_source
        .as_ref()
        .map(|source| (&source.api_group, &source.kind)))?;
    Some((group.as_deref().unwrap_or_default(), kind))
}

/// Whether a volume populator provides the volume.
/// It fills the volume of another claim, and then binds that to this one.
pub fn has_populator(claim: &PersistentVolumeClaim) -> bool {
    !matches!(
        source(claim),
        None | Some(("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot"))
    )
}

/// Why the claim gets no volume, if an empty directory isn't what it asks for.
pub fn refusal(claim: &PersistentVolumeClaim) -> Option<&'static str> {
    let spec = claim.spec.as_ref()?;
    if claim_mode(claim).is_some_and(|mode| mode == "Block") {
        Some("a directory can't be a block device: use volumeMode Filesystem")
    } else if spec.selector.is_some() {
        Some("claim Selector is not supported")
    } else if spec
        .volume_attributes_class_name
        .as_ref()
        .is_some_and(|name| !name.is_empty())
    {
        Some("claim volumeAttributesClassName is not supported: only CSI volumes have attributes")
    } else {
        source(claim).map(
            |_| "claim dataSource is not supported: a directory can't be cloned or restored from a snapshot",
        )
    }
}

/// A warning about the class's parameters, if it has any.
pub fn ignored(class: &StorageClass) -> Option<String> {
    let names: Vec<&str> = class
        .parameters
        .iter()
        .flatten()
        .map(|(name, _)| name.as_str())
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "A directory has no parameters, so these have no effect: {}",
            names.join(", ")
        )
    })
}
