//! A node may create mirror pods that reference no API objects, and may evict, delete and update the status
//! of its own pods.

use super::{Write, unexpected};
use crate::admission::Operation;
use apiserver_objects_core::pod::{self, Kind, Location, MIRROR, Reference};
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::tree;
use apiserver_objects_core::zero_values::same_field;
use kubeview::View;
use kubeview::core_v1::{Pod, PodStatus, Volume};
use kubeview::meta_v1::{ObjectMeta, OwnerReference};

const EPHEMERAL_VOLUME: &str = Volume::EPHEMERAL.name();

pub(super) fn check(write: &Write<'_>) -> Result<(), ApiError> {
    let request = write.request;
    match (request.subresource, request.operation) {
        ("", Operation::Create) => mirror(write),
        ("", Operation::Delete) => own(write, Pod::new(write.old), "delete"),
        ("", operation) => Err(request.forbidden(format!(
            "{}, node \"{}\" can only create and delete mirror pods",
            unexpected(operation),
            write.node
        ))),
        ("status", Operation::Update) => status(write),
        ("eviction", Operation::Create) => {
            let pod = write.existing("pods", request.namespace, request.name)?;
            own(write, Pod::new(&pod), "evict")
        }
        ("status" | "eviction", operation) => Err(request.forbidden(unexpected(operation))),
        (other, _) => Err(request.forbidden(format!(
            "unexpected pod subresource \"{other}\", only 'status' and 'eviction' are allowed"
        ))),
    }
}

/// Rejects a pod status update that changes labels or ResourceClaim statuses. New labels could add the pod to
/// Services and policies, and new claim statuses would let the node read the claims that they name.
fn status(write: &Write<'_>) -> Result<(), ApiError> {
    let new = Pod::new(write.new);
    let old = Pod::new(write.old);
    own(write, old, "update pod status for")?;
    if !same_field(new.metadata(), old.metadata(), ObjectMeta::LABELS) {
        return write.deny("cannot update labels through pod status");
    }
    for (field, what) in [
        (PodStatus::RESOURCE_CLAIM_STATUSES, "resource claim statuses"),
        (
            PodStatus::EXTENDED_RESOURCE_CLAIM_STATUS,
            "extended resource claim status",
        ),
    ] {
        if !same_field(new.status(), old.status(), field) {
            return write.deny(format!("cannot update {what}"));
        }
    }
    Ok(())
}

fn own(write: &Write<'_>, pod: Pod<'_>, action: &str) -> Result<(), ApiError> {
    if write.is_own(pod) {
        return Ok(());
    }
    write.deny(format!("can only {action} pods with spec.nodeName set to itself"))
}

fn mirror(write: &Write<'_>) -> Result<(), ApiError> {
    if !pod::is_mirror(write.new) {
        return Err(write.request.forbidden(format!(
            "pod does not have \"{MIRROR}\" annotation, node \"{}\" can only create mirror pods",
            write.node
        )));
    }
    own(write, Pod::new(write.new), "create")?;
    owner(write)?;
    match pod::references(write.new)
        .iter()
        .min_by_key(|reference| reference.kind)
    {
        Some(reference) => write.deny(format!(
            "can not create pods that reference {}",
            describe(reference)
        )),
        None => Ok(()),
    }
}

/// Requires the Node to be the mirror pod's controller.
/// Otherwise, a workload controller could adopt the mirror pod and count it as one of its replicas.
fn owner(write: &Write<'_>) -> Result<(), ApiError> {
    let node = write.node;
    let is_node =
        |owner: OwnerReference<'_>| (owner.api_version(), owner.kind(), owner.name()) == ("v1", "Node", node);
    let owner = match Pod::new(write.new).metadata().owner_references().to_vec()[..] {
        [owner] if is_node(owner) => owner,
        [] | [_] => return write.deny("can only create pods with an owner reference set to itself"),
        _ => return write.deny("can only create pods with a single owner reference set to itself"),
    };
    if owner.controller() != Some(true) {
        return write.deny("can only create pods with a controller owner reference set to itself");
    }
    if owner.block_owner_deletion() == Some(true) {
        return write.deny("must not set blockOwnerDeletion on an owner reference");
    }
    let stored = write.existing("nodes", "", node)?;
    let given = owner.uid();
    let stored = tree::uid(&stored);
    if given != stored {
        let why = format!("node {node} UID mismatch: expected {given} got {stored}");
        return Err(write.request.forbidden(why));
    }
    Ok(())
}

fn describe(reference: &Reference<'_>) -> &'static str {
    match (reference.kind, reference.location) {
        (Kind::ServiceAccount, _) => "serviceaccounts",
        (Kind::Secret, _) => "secrets",
        (Kind::ConfigMap, _) => "configmaps",
        (Kind::ResourceClaim | Kind::ResourceClaimTemplate, _) => "resourceclaims",
        (
            Kind::VolumeClaim,
            Location::Volume {
                source: EPHEMERAL_VOLUME,
            },
        ) => "persistentvolumeclaims (via ephemeral volumes)",
        (Kind::VolumeClaim, _) => "persistentvolumeclaims",
        (Kind::CsiDriver, _) => "csidrivers (via CSI volumes)",
        (Kind::Endpoints, _) => "endpoints (via glusterFS volumes)",
        (Kind::Token, _) => "serviceaccounts (via projected volumes)",
        (Kind::TrustBundle, _) => "clustertrustbundles",
        (Kind::CertificateSigner, _) => "podcertificates",
        (Kind::UnknownVolume, _) => "a volume of an unknown source",
    }
}
