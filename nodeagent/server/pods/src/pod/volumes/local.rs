//! Mounts `local` volumes. A block device is mounted once for the node, and each pod gets a bind mount.
//!
//! Follows kubelet `pkg/volume/local` (1.36).

use super::{MountError, Step, mounted_at, ownership, provisioned, sharing};
use crate::pod::directory::{self, PodDirectory};
use nodeagent_core::{ClaimedVolume, LocalVolume, MountedVolume, PodModel, VolumeError};
use nodeagent_server_runtime::context::Context;
use std::io;
use std::path::{Path, PathBuf};

const PLUGIN: &str = "local-volume";
const DEVICE_MOUNTS: &str = "plugins/kubernetes.io/local-volume/mounts";

/// The caller holds the volume's lock.
pub(super) async fn set_up(
    context: &Context,
    model: &PodModel,
    dir: &PodDirectory,
    volume: &ClaimedVolume,
    local: &LocalVolume,
) -> Result<MountedVolume, MountError> {
    let host = &context.host;
    let target = dir.volume(PLUGIN, &volume.name);
    let mut source = PathBuf::from(&local.path);
    let is_device = is_device(context, local).await?;
    if is_device {
        // This directory tells `release` about the device, also after a crash.
        host.create_group_directory(&target).await?;
        source = device_mount(context, &volume.name);
        host.create_group_directory(&source).await?;
        let mounted = host.mount_device(local, &source).await;
        mounted.map_err(|error| MountError::from(error).during(Step::Stage, &volume.name, false))?;
    }
    check_path(context, volume, &source, "Directory").await?;
    let mut options = local.options.clone();
    if local.read_only {
        options.push("ro".to_owned());
    } else if !host.is_mount_point(&target).await? {
        apply_fs_group(context, model, volume, &source).await?;
    }
    // A bind mount would show empty directories in place of the file systems that are mounted inside.
    // So the runtime gets the directory itself.
    if !is_device && host.has_inner_mounts(&source).await? {
        if !options.is_empty() {
            return Err(VolumeError::OptionsForInnerMounts.into());
        }
        let mut text = format!(
            "The volume {} has mounts inside {}, so backup programs don't find it.",
            volume.name, local.path
        );
        if context.host_facts.has_se_linux && !provisioned::is_provisioned(context, &source) {
            text.push_str(" It isn't relabelled, so SELinux may deny access until its files have a label for containers.");
        }
        context.warn(model, None, "NestedMounts", &text);
        return Ok(mounted_at(&source, false));
    }
    host.bind(&source, &target, &options).await?;
    Ok(MountedVolume {
        source: Some(local.path.clone()),
        ..mounted_at(&target, true)
    })
}

/// `kind` is a hostPath type.
pub(super) async fn check_path(
    context: &Context,
    volume: &ClaimedVolume,
    path: &Path,
    kind: &str,
) -> Result<(), MountError> {
    let Err(error) = context.host.check_host_path(path, kind).await else {
        return Ok(());
    };
    let error = match context.host.status(path).await? {
        None => MountError::NoPath(path.to_string_lossy().into_owned()),
        Some(_) if volume.is_block => error.into(),
        Some(_) => MountError::PathType,
    };
    Err(error.during(Step::Source, &volume.name, volume.is_block))
}

/// Only the first pod gets its group, so that no running pod loses access to its files.
pub(super) async fn apply_fs_group(
    context: &Context,
    model: &PodModel,
    volume: &ClaimedVolume,
    path: &Path,
) -> io::Result<()> {
    let Some(wanted) = ownership(model) else {
        return Ok(());
    };
    if !sharing::is_used_by_others(context, &model.uid, volume).await? {
        return context.host.apply_fs_group(path, wanted).await;
    }
    let group = context.host.status(path).await?.unwrap_or_default().group;
    if i64::from(group) != wanted.group {
        let text = format!(
            "The requested fsGroup is {}, but the volume {} has GID {group}. The volume may not be shareable.",
            wanted.group, volume.name
        );
        context.warn(model, None, "AlreadyMountedVolume", &text);
    }
    Ok(())
}

/// Grows the file system on a block device. A directory can already use its whole disk.
/// The caller holds the lock.
pub(super) async fn expand(context: &Context, volume: &ClaimedVolume, local: &LocalVolume) -> io::Result<()> {
    if volume.is_block || !is_device(context, local).await? {
        return Ok(());
    }
    context
        .host
        .grow_file_system(local, &device_mount(context, &volume.name))
        .await
}

/// Unmounts the local volumes in a pod's directory, and the devices that no other pod uses.
pub(super) async fn release(context: &Context, uid: &str, pod_dir: &Path) -> io::Result<()> {
    let host = &context.host;
    let all = pod_dir.join(directory::for_plugin(PLUGIN));
    for name in directory::entries(context, &all).await? {
        let _guard = sharing::lock(context, &name).await;
        let target = all.join(&name);
        let device = device_mount(context, &name);
        host.unmount(&target).await?;
        if host.status(&device).await?.is_some()
            && !sharing::is_mounted_by_others(context, uid, PLUGIN, &name).await?
        {
            host.unmount_device(&device).await?;
            directory::remove_mount_point(context, &device).await?;
        }
        // The pod's mount point goes last, because a retry finds the device only through it.
        directory::remove_mount_point(context, &target).await?;
    }
    host.remove_if_empty(&all).await.map(drop)
}

async fn is_device(context: &Context, local: &LocalVolume) -> io::Result<bool> {
    let found = context.host.status(Path::new(&local.path)).await?;
    Ok(found.is_some_and(|found| found.is_block_device))
}

fn device_mount(context: &Context, name: &str) -> PathBuf {
    context.config.kubelet_dir.join(DEVICE_MOUNTS).join(name)
}
