//! Stages a CSI volume once for all pods of the node, and unstages it after the last one.
//!
//! - A volume has a record for as long as the driver may have staged it.
//! - A pod ends even if its volume can't be unstaged.
//!   That is retried, and the volume stays attached meanwhile.
//! - The caller of each function for one volume holds that volume's lock.

use super::MountError;
use super::csi::{find, persistent};
use super::csi_records;
use crate::pod::directory;
use nodeagent_core::CsiRecord;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::csi::Driver;
use proto::csi::NodeStageVolumeRequest;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The kubelet's back-off for operations on volumes.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(122);

/// Returns the directory of the volume's record, or `None` if the volume needs no staging.
pub(super) async fn dir(
    context: &Context,
    driver: &Driver,
    record: &CsiRecord,
    is_block: bool,
) -> std::io::Result<Option<PathBuf>> {
    if !driver.stages() || !record.is_staged() {
        return Ok(None);
    }
    csi_records::staged_dir(context, record, is_block).await.map(Some)
}

/// Returns the staging path for a request, which is empty without a directory.
pub(super) fn path(context: &Context, dir: Option<&Path>) -> String {
    let path = dir.map(|dir| csi_records::staging_path(context, dir));
    path.unwrap_or_default().to_string_lossy().into_owned()
}

pub(super) async fn stage(
    context: &Context,
    driver: &Driver,
    dir: &Path,
    record: &CsiRecord,
    request: NodeStageVolumeRequest,
) -> Result<(), MountError> {
    let path = csi_records::staging_path(context, dir);
    // A staged volume may have its staging path, but no record.
    let is_first = directory::entries(context, dir).await?.is_empty();
    // Record first: the driver may stage the volume even if the call times out or the agent dies.
    csi_records::save(context, dir, record).await?;
    context.host.create_group_directory(&path).await?;
    if let Err(error) = driver.stage(request).await {
        if is_first && error.is_final() {
            csi_records::remove(context, dir, &path).await?;
        }
        return Err(error.into());
    }
    context.csi_drivers.staged.lock().insert(record.unique_name());
    Ok(())
}

/// Unstages the volume and lets it be detached, unless a pod has it or waits for it.
pub(super) async fn release(context: &Context, record: &CsiRecord) -> Result<(), MountError> {
    if has_pods(context, record).await? {
        return Ok(());
    }
    let drivers = &context.csi_drivers;
    let dir = csi_records::staged_dir(context, record, false).await?;
    let path = csi_records::staging_path(context, &dir);
    // Forget it first. A call that fails may still have unstaged the volume, so the next pod stages it.
    drivers.staged.lock().remove(&record.unique_name());
    if csi_records::exists(context, &dir).await? {
        find(context, &record.driver)
            .await?
            .unstage(&record.handle, &path)
            .await?;
        csi_records::remove(context, &dir, &path).await?;
    }
    let devices = csi_records::devices(context);
    for parent in [devices.join("publish"), devices] {
        context.host.remove_if_empty(&parent.join(&record.name)).await?;
    }
    // This comes last, because the controller detaches a volume as soon as the node stops reporting it.
    if record.needs_attachment() {
        drivers.released.lock().insert(record.unique_name());
        context.status_due.notify_one();
    }
    Ok(())
}

/// Unstages the volumes that a failure or a crash has left without pods. Runs until dropped.
pub(super) async fn release_leftovers(context: &Context) {
    loop {
        context.csi_drivers.unstage_due.notified().await;
        let mut delay = INITIAL_BACKOFF;
        loop {
            tokio::time::sleep(delay).await;
            let Err(error) = release_all(context).await else {
                break;
            };
            tracing::warn!(%error, "failed to unstage a volume; retrying");
            delay = MAX_BACKOFF.min(delay * 2);
        }
    }
}

async fn release_all(context: &Context) -> Result<(), MountError> {
    let mut result = Ok(());
    for dir in csi_records::staged_dirs(context).await? {
        result = result.and(release_at(context, &dir).await);
    }
    result
}

async fn release_at(context: &Context, dir: &Path) -> Result<(), MountError> {
    match csi_records::load(context, dir).await? {
        Some(record) if record.is_staged_by(&context.config.node_name) => {
            let _guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
            release(context, &record).await
        }
        _ => Ok(()),
    }
}

/// Whether a pod has the volume or waits for it. Fails if that is unknown, so that the caller tries again.
async fn has_pods(context: &Context, record: &CsiRecord) -> Result<bool, MountError> {
    let is_it = |driver: &str, handle: &str| driver == record.driver && handle == record.handle;
    for dir in csi_records::all_dirs(context).await? {
        // A directory is named after its PersistentVolume.
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let is_user = match csi_records::load(context, &dir).await {
            Ok(other) => other.is_some_and(|other| is_it(&other.driver, &other.handle)),
            Err(_) if name == record.name => true,
            // Several PersistentVolumes may have one handle.
            Err(damage) => {
                let other = persistent(context, &name).await.ok_or(damage)?;
                is_it(&other.driver, &other.handle)
            }
        };
        if is_user {
            return Ok(true);
        }
    }
    Ok(false)
}
