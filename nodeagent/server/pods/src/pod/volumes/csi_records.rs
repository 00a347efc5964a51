//! The records of the volumes that were passed to CSI drivers: `vol_data.json`, beside each pod's mount point and
//! each staging path.
//!
//! A volume whose record can't be read counts as in use.

use crate::pod::directory;
use disk::{Checkpoint, CheckpointError};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use nodeagent_core::CsiRecord;
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const MOUNT: &str = "mount";
pub(super) const STAGING: &str = "globalmount";
const STAGED: &str = "plugins/kubernetes.io/csi";
const RECORD: &str = "vol_data.json";
const REMEDY: &str = "if the agent doesn't rebuild it from the PersistentVolume, unmount the volume everywhere on this node and remove the file";
const RETRY: Duration = Duration::from_secs(1);

/// Returns the parent of the directories of a pod's CSI volumes.
pub(super) fn dir(context: &Context, uid: &str) -> PathBuf {
    directory::kubelet_pods(context)
        .join(uid)
        .join(directory::of_plugin("csi"))
}

/// Returns the directory of each CSI volume of each pod.
pub(super) async fn all_dirs(context: &Context) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for uid in context
        .host
        .list_directory(&directory::kubelet_pods(context))
        .await?
    {
        let all = dir(context, &uid);
        found.extend(
            directory::entries(context, &all)
                .await?
                .iter()
                .map(|name| all.join(name)),
        );
    }
    Ok(found)
}

/// Returns the parent of a volume's staging path.
pub(super) fn staged_dir(context: &Context, record: &CsiRecord) -> PathBuf {
    context.config.kubelet_dir.join(STAGED).join(record.staging_dir())
}

pub(super) async fn staged_dirs(context: &Context) -> io::Result<Vec<PathBuf>> {
    let (mut found, all) = (Vec::new(), context.config.kubelet_dir.join(STAGED));
    for driver in directory::entries(context, &all).await? {
        for name in directory::entries(context, &all.join(&driver)).await? {
            // Drivers and kubelets keep other things here too.
            if name.len() == 64 {
                found.push(all.join(&driver).join(name));
            }
        }
    }
    Ok(found)
}

/// Returns `None` if the volume has no record and isn't mounted, so that its driver has nothing to undo.
pub(super) async fn load(context: &Context, dir: &Path) -> Result<Option<CsiRecord>, CheckpointError> {
    if let Some(record) = context.host.load_state(&file(dir)).await? {
        return Ok(Some(record));
    }
    let path = dir.join(MOUNT);
    match context.host.is_mount_point(&path).await {
        Ok(false) => Ok(None),
        Ok(true) => Err(CheckpointError::Damaged {
            path: dir.join(RECORD),
            reason: "it is missing, but the volume is mounted".to_owned(),
            remedy: REMEDY.to_owned(),
        }),
        Err(error) => Err(CheckpointError::Read { path, error }),
    }
}

pub(super) async fn exists(context: &Context, dir: &Path) -> io::Result<bool> {
    Ok(context.host.status(&dir.join(RECORD)).await?.is_some())
}

pub(super) async fn save(context: &Context, dir: &Path, record: &CsiRecord) -> Result<(), CheckpointError> {
    context.csi_drivers.released.lock().remove(&record.unique_name());
    context.host.sync_state(&file(dir), record).await
}

/// Removes the mount point, record and directory of a volume that its driver has given up.
pub(super) async fn remove(context: &Context, dir: &Path, mount_point: &str) -> io::Result<()> {
    directory::remove_mount_point(context, &dir.join(mount_point)).await?;
    directory::remove_entries(context, dir, &[RECORD]).await?;
    context.host.remove_if_empty(dir).await.map(drop)
}

/// Returns the node's `volumesInUse`: the attached volumes that must not be detached. While a record can't be read, a
/// volume leaves the list only if the agent has released it.
pub async fn in_use(context: &Context) -> Vec<String> {
    let (mut names, mut problem) = (BTreeSet::new(), None);
    // The pods come first, because the record of a staged volume may be written just before that of its last pod goes.
    for are_staged in [false, true] {
        let dirs = if are_staged {
            staged_dirs(context).await
        } else {
            all_dirs(context).await
        };
        for dir in dirs.map_err(|error| problem = Some(error)).unwrap_or_default() {
            match load(context, &dir).await {
                Ok(record) => names.extend(
                    record
                        .filter(|r| !r.attachment.is_empty())
                        .map(|r| r.unique_name()),
                ),
                Err(error) => problem = Some(error.into()),
            }
        }
    }
    if let Some(error) = problem {
        tracing::warn!(%error, "failed to list the volumes in use; they stay attached");
        let reported = reported(context).await;
        let released = context.csi_drivers.released.lock();
        names.extend(reported.into_iter().filter(|name| !released.contains(name)));
    } else {
        context.csi_drivers.released.lock().clear();
    }
    names.into_iter().collect()
}

/// Waits for the stored `volumesInUse`. Without the Node, no status could be written anyway.
async fn reported(context: &Context) -> Vec<String> {
    let nodes: Api<Node> = Api::all(context.client.clone());
    loop {
        match nodes.get_opt(&context.config.node_name).await {
            Ok(node) => {
                return node
                    .and_then(|node| node.status?.volumes_in_use)
                    .unwrap_or_default();
            }
            Err(error) => tracing::warn!(%error, "failed to read the node's volumes in use; retrying"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

fn file(dir: &Path) -> Checkpoint<CsiRecord> {
    Checkpoint::new(dir.join(RECORD), REMEDY)
}
