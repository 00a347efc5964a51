//! The records of the volumes that were passed to CSI drivers, and the paths that belong to them.
//! Each record is the file `vol_data.json` in its own directory.
//!
//! | record | path for the driver |
//! |---|---|
//! | the agent's `pods/UID/volumes/kubernetes.io~csi-hold/NAME` | none |
//! | `pods/UID/volumes/kubernetes.io~csi/NAME` | `mount` beside it |
//! | `plugins/kubernetes.io/csi/DRIVER/HASH` | `globalmount` beside it |
//! | the agent's `pods/UID/volumes/kubernetes.io~csi-block/NAME` | `plugins/kubernetes.io/csi/volumeDevices/publish/NAME/UID` |
//! | `plugins/kubernetes.io/csi/volumeDevices/NAME/data` | `plugins/kubernetes.io/csi/volumeDevices/staging/NAME` |
//!
//! The first is a pod's hold. It keeps a volume attached and staged, even while the pod only waits for it.
//! The last two are for block volumes. A stored block volume may be in the two above these. It stays there,
//! because its driver knows it by those paths. A volume whose record can't be read counts as in use.

use crate::pod::directory;
use disk::{Checkpoint, CheckpointError};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use nodeagent_core::{CsiRecord, CsiVolume};
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const MOUNT: &str = "mount";
const STAGING: &str = "globalmount";
const BLOCK: &str = "csi-block";
const HOLD: &str = "csi-hold";
const BLOCK_DATA: &str = "data";
const STAGED: &str = "plugins/kubernetes.io/csi";
const RECORD: &str = "vol_data.json";
const REMEDY: &str = "if the agent doesn't rebuild it from the PersistentVolume, unmount the volume everywhere on this node and remove the file";
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the parents of the directories of a pod's file systems, block volumes and holds, in
/// the order of their removal.
pub(super) fn for_pod(context: &Context, uid: &str) -> [PathBuf; 3] {
    [
        directory::kubelet_pods(context)
            .join(uid)
            .join(directory::for_plugin("csi")),
        context.pod_dir(uid).join(directory::for_plugin(BLOCK)),
        context.pod_dir(uid).join(directory::for_plugin(HOLD)),
    ]
}

pub(super) fn hold_dir(context: &Context, uid: &str, volume: &CsiVolume) -> PathBuf {
    let [.., holds] = for_pod(context, uid);
    holds.join(&volume.name)
}

pub(super) fn is_hold(dir: &Path) -> bool {
    dir.parent()
        .is_some_and(|all| all.ends_with(directory::for_plugin(HOLD)))
}

/// Returns the directory of a pod's volume.
pub(super) async fn dir(context: &Context, uid: &str, volume: &CsiVolume) -> io::Result<PathBuf> {
    let [usual, block, _] = for_pod(context, uid).map(|all| all.join(&volume.name));
    let is_block = volume.is_block && directory::entries(context, &usual).await?.is_empty();
    Ok(if is_block { block } else { usual })
}

/// Whether the directory of a pod's volume is among those for block volumes.
pub(super) fn is_block(dir: &Path) -> bool {
    dir.parent()
        .is_some_and(|all| all.ends_with(directory::for_plugin(BLOCK)))
}

pub(super) fn devices(context: &Context) -> PathBuf {
    context.config.kubelet_dir.join(STAGED).join(directory::DEVICES)
}

/// Returns where a pod's volume is published.
pub(super) fn target(context: &Context, dir: &Path) -> PathBuf {
    if !is_block(dir) {
        return dir.join(MOUNT);
    }
    let part = |up: usize| dir.iter().nth_back(up).unwrap_or_default();
    devices(context).join("publish").join(part(0)).join(part(3))
}

/// Returns the directory of each CSI volume and hold of each pod.
pub(super) async fn all_dirs(context: &Context) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for (pods, plugin) in [
        (directory::kubelet_pods(context), "csi"),
        (context.config.pods_dir(), BLOCK),
        (context.config.pods_dir(), HOLD),
    ] {
        let uids = context.host.list_directory(&pods).await?;
        let plugin = directory::for_plugin(plugin);
        let parents: Vec<_> = uids.iter().map(|uid| pods.join(uid).join(&plugin)).collect();
        let sizes = context.host.sizes(&parents).await;
        for (all, size) in parents.iter().zip(sizes) {
            if size != Err(io::ErrorKind::NotFound) {
                let names = directory::entries(context, all).await?;
                found.extend(names.iter().map(|name| all.join(name)));
            }
        }
    }
    Ok(found)
}

/// Returns the directory of a volume that is staged, or else the one that it would get.
pub(super) async fn staged_dir(context: &Context, record: &CsiRecord, is_block: bool) -> io::Result<PathBuf> {
    let usual = context.config.kubelet_dir.join(STAGED).join(record.staging_dir());
    if !directory::entries(context, &usual).await?.is_empty() {
        return Ok(usual);
    }
    let block = devices(context).join(&record.name).join(BLOCK_DATA);
    // Several PersistentVolumes may have one handle.
    for dir in staged_block_dirs(context).await? {
        let is_it = match load(context, &dir).await {
            Ok(other) => other.is_some_and(|other| other.unique_name() == record.unique_name()),
            // The volume must be unstaged before it is detached, even if its record can't be read.
            Err(_) => dir == block,
        };
        if is_it {
            return Ok(dir);
        }
    }
    Ok(if is_block { block } else { usual })
}

pub(super) fn staging_path(context: &Context, staged_dir: &Path) -> PathBuf {
    if !staged_dir.ends_with(BLOCK_DATA) {
        return staged_dir.join(STAGING);
    }
    devices(context)
        .join("staging")
        .join(staged_dir.iter().nth_back(1).unwrap_or_default())
}

pub(super) async fn staged_dirs(context: &Context) -> io::Result<Vec<PathBuf>> {
    let mut found = staged_block_dirs(context).await?;
    let all = context.config.kubelet_dir.join(STAGED);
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

async fn staged_block_dirs(context: &Context) -> io::Result<Vec<PathBuf>> {
    let all = devices(context);
    let names = directory::entries(context, &all).await?;
    Ok(names.iter().map(|name| all.join(name).join(BLOCK_DATA)).collect())
}

/// Returns `None` if the volume has no record and isn't mounted, so that its driver has nothing to undo.
pub(super) async fn load(context: &Context, dir: &Path) -> Result<Option<CsiRecord>, CheckpointError> {
    if let Some(record) = context.host.load_state(&file(dir)).await? {
        return Ok(Some(record));
    }
    let path = target(context, dir);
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
    let mut record = record.clone();
    if !is_hold(dir)
        && let Ok(Some(earlier)) = context.host.load_state(&file(dir)).await
    {
        record.keep_attachment_of(&earlier);
    }
    context.host.sync_state(&file(dir), &record).await?;
    let path = dir.join(RECORD);
    let opened = context.host.set_mode(&path, 0o644).await;
    opened.map_err(|error| CheckpointError::Write { path, error })
}

/// Removes the mount point, record and directory of a volume that its driver has given up.
pub(super) async fn remove(context: &Context, dir: &Path, mount_point: &Path) -> io::Result<()> {
    // The record outlasts the mount, because it keeps the volume from being detached.
    directory::remove_mount_point(context, mount_point).await?;
    directory::remove_entries(context, dir, &[RECORD]).await?;
    context.host.remove_if_empty(dir).await.map(drop)
}

/// Returns the node's `volumesInUse`: the attached volumes that must not be detached.
/// While a record can't be read, a volume leaves the list only if the agent has released it.
pub async fn in_use(context: &Context) -> Vec<String> {
    let mut names = BTreeSet::new();
    let mut problem = None;
    // The pods come first, because the record of a staged volume may be written just before that
    // of its last pod goes.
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
                        .filter(CsiRecord::needs_attachment)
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
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn file(dir: &Path) -> Checkpoint<CsiRecord> {
    Checkpoint::new(dir.join(RECORD), REMEDY)
}
