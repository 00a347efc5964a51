//! Mounts the PersistentVolume of a claim.

use super::{
    MountError, PodVolumes, Step, csi, device_maps, local, mount_nfs, mounted_at, provisioned, sharing,
};
use crate::pod::directory::PodDirectory;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Volume};
use kube::Api;
use kuberules::node_affinity::selector_matches;
use nodeagent_core::{ClaimedVolume, MountedVolume, PersistentSource, PodModel, check_binding};
use nodeagent_server_runtime::context::Context;
use std::path::Path;

pub(super) struct BoundClaim {
    pub claim: PersistentVolumeClaim,
    pub bound: PersistentVolume,
    pub volume: ClaimedVolume,
}

impl BoundClaim {
    pub fn failed(&self, step: Step, error: impl Into<MountError>) -> MountError {
        error.into().during(step, &self.volume.name, self.volume.is_block)
    }
}

/// Fetches a claim and its PersistentVolume, and checks that the pod may use them.
pub(super) async fn find(
    context: &Context,
    model: &PodModel,
    volume: &Volume,
    name: &str,
) -> Result<BoundClaim, MountError> {
    let claim_error =
        |error: MountError| MountError::Claim(format!("{}/{name}", model.namespace), Box::new(error));
    let unread = |error: MountError| claim_error(MountError::ClaimUnread(Box::new(error)));
    let found = context.objects.claim(&model.namespace, name).await;
    let found = found.map_err(|error| unread(error.into()))?;
    let (claim, bound) =
        found.ok_or_else(|| unread(MountError::NotFound("persistentvolumeclaims", name.to_owned())))?;
    let bound = bound.ok_or_else(|| claim_error(MountError::Unbound))?;
    check_binding(model, volume, &claim, &bound)?;
    let volume = ClaimedVolume::new(model, volume, &bound)?;
    Ok(BoundClaim { claim, bound, volume })
}

/// `name` is the volume's name in the pod.
pub(super) async fn set_up(
    context: &Context,
    model: &PodModel,
    dir: &PodDirectory,
    name: &str,
    found: &mut BoundClaim,
    all: &PodVolumes,
) -> Result<MountedVolume, MountError> {
    let ClaimedVolume {
        name: bound,
        source,
        read_only: _,
        is_block,
        is_exclusive,
        node_affinity,
        group,
    } = &found.volume;
    if let Some(selector) = node_affinity {
        let nodes: Api<Node> = Api::all(context.client.clone());
        if !selector_matches(selector, &nodes.get(&context.config.node_name).await?) {
            return Err(found.failed(Step::NodeAffinity, MountError::OtherNode));
        }
    }
    let guard = match source {
        // It may take long to attach such a volume, and its other users make no difference.
        PersistentSource::Csi(_) if !is_exclusive => None,
        _ => Some(sharing::lock(context, bound).await),
    };
    if *is_exclusive && sharing::is_used_by_others(context, &model.uid, &found.volume).await? {
        return Err(found.failed(Step::Exclusion, MountError::Exclusive));
    }
    let mut mounted = mount(context, model, dir, found).await?;
    let _guard = match guard {
        Some(guard) => guard,
        None => sharing::lock(context, bound).await,
    };
    if *is_block {
        let mapped = device_maps::set_up(context, model, dir, &found.volume, mounted.path).await;
        mounted = mapped.map_err(|error| found.failed(Step::Map, error))?;
    }
    (mounted.persistent_volume, mounted.group) = (Some(bound.clone()), *group);
    let expanded = all.maintenance.expand(context, model, found).await;
    // A running pod gets here if its record is missing. Its containers must still be able to restart.
    if model.api_phase() != "Running" {
        expanded.map_err(|error| found.failed(Step::ExpandAtMount, error))?;
    }
    // The next pod that gets the lock must see this one.
    all.table.lock().set_up(name, mounted.clone());
    all.record(context, model).await;
    Ok(mounted)
}

async fn mount(
    context: &Context,
    model: &PodModel,
    dir: &PodDirectory,
    BoundClaim { bound, volume, .. }: &BoundClaim,
) -> Result<MountedVolume, MountError> {
    let (path, kind) = match &volume.source {
        PersistentSource::Csi(source) => {
            return Ok(mounted_at(&csi::set_up(context, model, source).await?, true));
        }
        PersistentSource::Nfs(share) => {
            // An inline share of the pod may have the same name, and must not get the same mount point.
            let is_taken = model
                .volumes()
                .any(|other| other.nfs.is_some() && other.name == volume.name);
            let unique = format!("{}{}", volume.name, if is_taken { "_pv" } else { "" });
            return mount_nfs(context, dir, share, &unique).await;
        }
        PersistentSource::Local(source) if volume.is_block => {
            local::check_path(context, volume, Path::new(&source.path), "BlockDevice").await?;
            return Ok(mounted_at(Path::new(&source.path), false));
        }
        PersistentSource::Local(source) => {
            provisioned::make(context, model, Path::new(&source.path), &bound.metadata).await?;
            return local::set_up(context, model, dir, volume, source).await;
        }
        PersistentSource::HostPath { path, .. } if volume.is_block => (path, "BlockDevice"),
        PersistentSource::HostPath { path, kind } => {
            if provisioned::make(context, model, Path::new(path), &bound.metadata).await? && !volume.read_only
            {
                local::apply_fs_group(context, model, volume, Path::new(path)).await?;
            }
            (path, kind.as_str())
        }
    };
    super::host_path::set_up(context, path, kind).await
}
