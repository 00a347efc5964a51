//! Tells whether other pods of this node use a PersistentVolume. The answer holds while the volume is locked.

use super::{csi_records, device_maps, recorded};
use crate::pod::directory;
use nodeagent_core::{ClaimedVolume, PersistentSource};
use nodeagent_server_runtime::context::Context;
use std::io;
use std::path::Path;
use tokio::sync::OwnedMutexGuard;

/// Take this lock before that of a CSI volume.
pub(super) async fn lock(context: &Context, persistent_volume: &str) -> OwnedMutexGuard<()> {
    context.csi_drivers.locks.lock(persistent_volume).await
}

pub(super) async fn is_used_by_others(
    context: &Context,
    uid: &str,
    volume: &ClaimedVolume,
) -> io::Result<bool> {
    // A stored record may have only the path, without the PersistentVolume's name.
    let origin = match &volume.source {
        PersistentSource::Local(local) => Some(local.path.as_str()),
        _ => None,
    };
    let pods = context.host.list_directory(&context.config.pods_dir()).await?;
    for other in pods.iter().filter(|other| *other != uid) {
        for mounted in recorded(context, &context.pod_dir(other)).await.into_values() {
            let is_same = match &mounted.persistent_volume {
                Some(name) if *name == volume.name => true,
                // Several PersistentVolumes may name one directory, and each may have one user.
                Some(_) if volume.is_exclusive => false,
                _ => origin == Some(mounted.origin()),
            };
            if is_same
                && context
                    .host
                    .volume_exists(Path::new(mounted.mount_point()), mounted.in_memory)
                    .await
            {
                return Ok(true);
            }
        }
    }
    // A record may be damaged, and a kubelet's pods have none.
    let maps = device_maps::dir(context, volume.source.plugin(), &volume.name);
    for other in directory::entries(context, &maps).await? {
        if other != uid && context.host.is_mount_point(&maps.join(&other)).await? {
            return Ok(true);
        }
    }
    is_mounted_by_others(context, uid, volume.source.plugin(), &volume.name).await
}

pub(super) async fn is_mounted_by_others(
    context: &Context,
    uid: &str,
    plugin: &str,
    name: &str,
) -> io::Result<bool> {
    let mut inside = directory::for_plugin(plugin).join(name);
    inside.extend((plugin == "csi").then_some(csi_records::MOUNT));
    for root in [directory::kubelet_pods(context), context.config.pods_dir()] {
        let pods = context.host.list_directory(&root).await?;
        for other in pods.iter().filter(|other| *other != uid) {
            match context.host.is_mount_point(&root.join(other).join(&inside)).await {
                Ok(false) => {}
                Err(error) if error.kind() == io::ErrorKind::NotADirectory => {}
                found => return found,
            }
        }
    }
    Ok(false)
}
