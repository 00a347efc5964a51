//! Gives a pod the device of a block volume: a link in the pod's directory, and a bind mount in the plugin's.
//!
//! The link is created first and removed last, so it tells which bind mounts a pod may have. Follows kubelet
//! `pkg/volume/util/volumepathhandler` (1.36).

use super::{csi_records, mounted_at, sharing};
use crate::pod::directory::{self, DEVICES, PodDirectory};
use kubeclient::EventKind;
use nodeagent_core::{ClaimedVolume, MountedVolume, PodModel};
use nodeagent_server_runtime::context::Context;
use std::io;
use std::path::{Path, PathBuf};

/// Returns the directory that has a bind mount for each pod of a volume, named by the pod's UID.
pub(super) fn dir(context: &Context, plugin: &str, name: &str) -> PathBuf {
    if plugin == "csi" {
        return csi_records::devices(context).join(name).join("dev");
    }
    context
        .config
        .kubelet_dir
        .join(format!("plugins/kubernetes.io~{plugin}/{DEVICES}/{name}"))
}

/// The caller holds the volume's lock.
pub(super) async fn set_up(
    context: &Context,
    model: &PodModel,
    pod_dir: &PodDirectory,
    volume: &ClaimedVolume,
    device: String,
) -> io::Result<MountedVolume> {
    let plugin = volume.source.plugin();
    let name = &volume.name;
    let link = pod_dir.device(plugin, name);
    let map = dir(context, plugin, name).join(&model.uid);
    context.host.map_device(Path::new(&device), &link, &map).await?;
    for (label, path) in [
        ("globalMapPath", map.as_path()),
        ("volumeMapPath", link.as_path()),
    ] {
        let parent = path.parent().unwrap_or(path).display();
        let text = format!("MapVolume.MapPodDevice succeeded for volume \"{name}\" {label} \"{parent}\"");
        context.event(model, None, EventKind::Normal, "SuccessfulMountVolume", text);
    }
    Ok(MountedVolume {
        source: Some(device),
        device_map: Some(map.to_string_lossy().into_owned()),
        ..mounted_at(&link, true)
    })
}

pub(super) async fn release(context: &Context, uid: &str, pod_dir: &Path) -> io::Result<()> {
    let host = &context.host;
    let all = pod_dir.join(DEVICES);
    for entry in directory::entries(context, &all).await? {
        let links = all.join(&entry);
        let plugin = entry.trim_start_matches("kubernetes.io~");
        for name in directory::entries(context, &links).await? {
            let _guard = sharing::lock(context, &name).await;
            let maps = dir(context, plugin, &name);
            directory::remove_mount_point(context, &maps.join(uid)).await?;
            host.remove_if_empty(&maps).await?;
            directory::remove_mount_point(context, &links.join(&name)).await?;
        }
        host.remove_if_empty(&links).await?;
    }
    host.remove_if_empty(&all).await.map(drop)
}
