//! The directories of locally provisioned volumes, which are created at the first mount and set aside when the
//! volume is deleted.
//!
//! The provisioner only creates the PersistentVolume, whose path is a subdirectory of the node's volumes
//! directory, named after the volume. The provisioner asks the agent to delete that subdirectory with
//! `DELETE /volumes/NAME`.
//!
//! Invariants:
//! - A request deletes nothing by itself. The agent reads the volume in the cluster that it follows.
//! - A directory without a PersistentVolume stays.
//! - The missing directory of a volume that was in use is never replaced by an empty one.

mod inventory;
mod retention;

pub use retention::{maintain, make_room};

use super::{record_in, sharing};
use crate::pod::PodManager;
use disk::CheckpointError;
use inventory::Inventory;
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Api;
use kube::core::response::reason::{FORBIDDEN, NOT_FOUND};
use nodeagent_core::folder_volumes::USED;
use nodeagent_core::provisioned::{Entry, Kept, is_to_be_deleted};
use nodeagent_core::{PodModel, used_volumes};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::RuntimeError;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

/// A request to the API server may hold up a mount for so long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What a node has of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeFiles {
    Present,
    /// They are set aside, and return with the PersistentVolume.
    Kept,
    Missing,
}

/// What the node's own cluster says about a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Wanted,
    ToBeDeleted,
    Absent,
    Unknown,
}

/// Why a volume's directory couldn't be removed.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    #[error("{0:?} isn't a valid volume name")]
    Name(String),
    #[error("volume {volume} is in use by pod {pod}")]
    InUse { volume: String, pod: String },
    #[error("volume {0} isn't to be deleted in the cluster that this node follows")]
    Wanted(String),
    #[error("failed to read volume {0} in the cluster that this node follows, so its directory stays")]
    Unconfirmed(String),
    #[error("{0} isn't named like a provisioned volume; remove it on the node if its data may go")]
    Foreign(PathBuf),
    #[error(
        "the volume may be in use, because {0} is missing or outdated; the agent rebuilds it while the pod runs"
    )]
    Unrecorded(PathBuf),
    #[error("the volume may be in use: {0}")]
    Record(#[from] CheckpointError),
    #[error("the volume may be in use: {0}")]
    Runtime(#[from] RuntimeError),
    #[error("failed to remove the volume: {0}")]
    Io(#[from] io::Error),
}

pub(super) fn is_provisioned(context: &Context, path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    path.parent() == Some(&context.config.volumes_dir()) && name.is_some_and(is_name)
}

/// Provides the directory of a provisioned volume, whose lock the caller holds.
/// Returns whether `path` is a provisioned volume.
pub(super) async fn make(
    context: &Context,
    model: &PodModel,
    path: &Path,
    volume: &ObjectMeta,
) -> io::Result<bool> {
    if !is_provisioned(context, path) {
        return Ok(false);
    }
    let Context { host, config, .. } = context;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if let Some(kept) = Inventory::read(context).await?.last_kept(&name) {
        match bring_back(context, kept).await {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists
                ) =>
            {
                let text = format!(
                    "{} has new files. Those from before its deletion are in {kept} beside it.",
                    path.display()
                );
                context.warn(model, None, "VolumeReplaced", &text);
            }
            result => result?,
        }
    }
    let was_used = volume.annotations.iter().any(|all| all.contains_key(USED));
    // A simulated node forgets its directories when it stops, and they have no contents to lose.
    if was_used && config.simulated.is_none() && host.status(path).await?.is_none() {
        return Err(io::Error::other(format!(
            "the directory of volume {name} was in use, but {} is missing on this node: put its contents back, or create it \
             to start with an empty volume",
            path.display()
        )));
    }
    host.create_volume_dir(path).await?;
    Ok(true)
}

/// Deletes a volume's directory, if the cluster wants that and no pod on this node may use it.
/// Succeeds if there is none.
pub async fn remove(context: &Context, pods: &PodManager, name: &str) -> Result<(), RemovalError> {
    if !is_name(name) {
        return Err(RemovalError::Name(name.to_owned()));
    }
    // A pod holds this lock from before its mount until it has recorded that, so the check can't miss it.
    let _guard = sharing::lock(context, name).await;
    let volumes = context.config.volumes_dir();
    let entries = context.host.list_directory(&volumes).await?;
    if !entries.iter().any(|entry| entry == name) {
        return Ok(());
    }
    let path = volumes.join(name);
    if Entry::parse(name).is_none() {
        return Err(RemovalError::Foreign(path));
    }
    check_unused(context, pods, name).await?;
    match verdict(context, name).await {
        Verdict::ToBeDeleted => {}
        Verdict::Wanted => return Err(RemovalError::Wanted(name.to_owned())),
        Verdict::Absent | Verdict::Unknown => return Err(RemovalError::Unconfirmed(name.to_owned())),
    }
    if context.config.deleted_volume_retention.is_zero() || context.config.simulated.is_some() {
        destroy(context, &path, name).await?;
    } else {
        let kept = Kept::after(
            &Inventory::from_names(&entries).kept,
            name,
            context.now().as_second(),
        );
        match context.host.rename(&path, &volumes.join(kept.to_string())).await {
            Ok(()) => tracing::info!(volume = name, directory = %kept, "set a deleted volume aside"),
            Err(error) if is_immovable(&error) => destroy(context, &path, name).await?,
            Err(error) => return Err(error.into()),
        }
    }
    // The PersistentVolume goes next, and a directory that is still published would look orphaned.
    Ok(inventory::publish(context).await?)
}

pub async fn files(context: &Context, name: &str) -> io::Result<VolumeFiles> {
    let inventory = Inventory::read(context).await?;
    Ok(if inventory.last_kept(name).is_some() {
        VolumeFiles::Kept
    } else if inventory.live.iter().any(|live| live == name) {
        VolumeFiles::Present
    } else {
        VolumeFiles::Missing
    })
}

/// Brings a deleted volume's directory back at once, if its PersistentVolume exists again.
pub async fn revive(context: &Context, name: &str) -> io::Result<VolumeFiles> {
    if let Some(kept) = Inventory::read(context).await?.last_kept(name) {
        follow_cluster(context, kept).await?;
    }
    files(context, name).await
}

/// Brings the directory back if the cluster wants its volume.
async fn follow_cluster(context: &Context, kept: &Kept) -> io::Result<Verdict> {
    let _guard = sharing::lock(context, &kept.volume).await;
    let verdict = verdict(context, &kept.volume).await;
    if verdict != Verdict::Wanted {
        return Ok(verdict);
    }
    // A mount may have been faster.
    if let Some(last) = Inventory::read(context).await?.last_kept(&kept.volume) {
        bring_back(context, last).await?;
    }
    Ok(verdict)
}

async fn verdict(context: &Context, name: &str) -> Verdict {
    let volumes: Api<PersistentVolume> = Api::all(context.client.clone());
    match timeout(REQUEST_TIMEOUT, volumes.get(name)).await {
        Ok(Ok(volume)) if is_to_be_deleted(&volume, &context.config.node_name) => Verdict::ToBeDeleted,
        Ok(Ok(_)) => Verdict::Wanted,
        // The node authorizer refuses a name that isn't one of this node's volumes.
        // The code alone could be that of a proxy's error page.
        Ok(Err(kube::Error::Api(status))) if matches!(&*status.reason, FORBIDDEN | NOT_FOUND) => {
            Verdict::Absent
        }
        Ok(Err(_)) | Err(_) => Verdict::Unknown,
    }
}

async fn bring_back(context: &Context, kept: &Kept) -> io::Result<()> {
    let volumes = context.config.volumes_dir();
    let renamed = context
        .host
        .rename(&volumes.join(kept.to_string()), &volumes.join(&kept.volume))
        .await;
    renamed.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("failed to rename {kept} in {}: {error}", volumes.display()),
        )
    })?;
    tracing::info!(volume = kept.volume, "brought a deleted volume back");
    Ok(())
}

/// Removes a directory of `volume` for good. It is renamed first, so that no pod gets a part of the files.
/// What is mounted there is unmounted, and keeps its files.
async fn destroy(context: &Context, path: &Path, volume: &str) -> io::Result<()> {
    let doomed = path.with_file_name(Entry::Removing(volume.to_owned()).to_string());
    match context.host.rename(path, &doomed).await {
        Ok(()) => context.host.remove_tree(&doomed).await,
        Err(error) if is_immovable(&error) => context.host.remove_tree(path).await,
        Err(error) => Err(error),
    }
}

/// Whether a directory can't be renamed because it is a mount point, or because the disk has no room even for that.
fn is_immovable(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ResourceBusy | ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

async fn check_unused(context: &Context, pods: &PodManager, name: &str) -> Result<(), RemovalError> {
    let mut running = context.list_pods().await?;
    running.retain(|_, pod| pod.sandboxes.values().any(|is_ready| *is_ready));
    let mut uids: BTreeSet<String> = running.keys().cloned().collect();
    uids.extend(context.host.list_directory(&context.config.pods_dir()).await?);
    let views = pods.views();
    for pod in uids {
        let file = record_in(&context.pod_dir(&pod));
        let mounted = context.host.load_state(&file).await?.unwrap_or_default();
        // Links give a directory many paths, but its name is unique.
        if mounted
            .values()
            .any(|volume| Path::new(volume.origin()).iter().any(|part| part == name))
        {
            let volume = name.to_owned();
            return Err(RemovalError::InUse { volume, pod });
        }
        let view = views.iter().find(|view| view.model.uid == pod);
        let is_complete = view.is_some_and(|view| {
            let mut lasting = used_volumes(&view.model).filter(|v| {
                v.persistent_volume_claim.is_some() || v.ephemeral.is_some() || v.host_path.is_some()
            });
            lasting.all(|volume| mounted.contains_key(&volume.name))
        });
        if running.contains_key(&pod) && !is_complete {
            return Err(RemovalError::Unrecorded(file.path().to_owned()));
        }
    }
    Ok(())
}

/// Whether `name` is a valid PersistentVolume name. Such a name is a single path component, and never `..`.
fn is_name(name: &str) -> bool {
    kuberules::names::is_dns1123_subdomain(name)
}

#[cfg(test)]
mod tests {
    use super::is_name;

    #[test]
    fn a_name_never_leads_out_of_the_directory() {
        assert!(is_name("pvc-0f7a.1"));
        for bad in ["", ".", "..", "../x", "a/b", "-a", "a\0", "A"] {
            assert!(!is_name(bad), "{bad:?}");
        }
    }
}
