//! The directories of locally provisioned volumes, which are created at the first mount and removed when the
//! volume is deleted.
//!
//! The provisioner only creates the PersistentVolume, whose path is a subdirectory of the node's volumes
//! directory, named after the volume. The provisioner asks the agent to remove that subdirectory with
//! `DELETE /volumes/NAME`.

use super::{record_in, sharing};
use crate::pod::{PodManager, directory};
use disk::CheckpointError;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use nodeagent_core::folder_volumes::USED;
use nodeagent_core::used_volumes;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::RuntimeError;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// Why a volume's directory couldn't be removed.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    #[error("{0:?} isn't a valid volume name")]
    Name(String),
    #[error("volume {volume} is in use by pod {pod}")]
    InUse { volume: String, pod: String },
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

/// Creates the directory of a provisioned volume that has never been used.
/// Returns whether `path` is a provisioned volume.
pub(super) async fn make(context: &Context, path: &Path, volume: &ObjectMeta) -> io::Result<bool> {
    if !is_provisioned(context, path) {
        return Ok(false);
    }
    let name = path.file_name().unwrap_or_default().display();
    let was_used = volume.annotations.iter().any(|all| all.contains_key(USED));
    // A simulated node forgets its directories when it stops, and they have no contents to lose.
    if !was_used || context.config.simulated.is_some() {
        context.host.create_volume_dir(path).await?;
    } else if context.host.check_host_path(path, "Directory").await.is_err() {
        return Err(io::Error::other(format!(
            "the directory of volume {name} was in use, but {} is missing on this node: put its contents back, or create it \
             to start with an empty volume",
            path.display()
        )));
    }
    Ok(true)
}

/// Deletes the directory with its contents, unless a pod on this node may use it. Succeeds if there is none.
pub async fn remove(context: &Context, pods: &PodManager, name: &str) -> Result<(), RemovalError> {
    if !is_name(name) {
        return Err(RemovalError::Name(name.to_owned()));
    }
    let volumes = context.config.volumes_dir();
    if !context
        .host
        .list_directory(&volumes)
        .await?
        .iter()
        .any(|entry| entry == name)
    {
        return Ok(());
    }
    let path = volumes.join(name);
    if !name.strip_prefix("pvc-").is_some_and(directory::is_uid) {
        return Err(RemovalError::Foreign(path));
    }
    // A pod holds this lock from before its mount until it has recorded that, so the check can't miss it.
    let _guard = sharing::lock(context, name).await;
    check_unused(context, pods, name).await?;
    Ok(context.host.remove_tree(&path).await?)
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
