//! What the agent keeps in a pod's two directories, and how that is removed.
//!
//! - `pods/UID` in the kubelet's directory has the kubelet's layout, which other programs rely on.
//! - `pods/UID` in the agent's data directory has the records. It is created first and removed last, so it
//!   tells which pods are this node's. What containers can fill may be there too, and stays there.
//! - A directory that a kubelet has made is used only for CSI volumes.
//! - Only entries that some release creates are removed. A directory with anything else stays.
//! - The mount point of a persistent volume is removed only if it is empty, as in kubelet
//!   `kubelet_volumes.go`. Files in it were written while the volume wasn't mounted, and have no other copy.

use nodeagent_server_runtime::context::Context;
use std::io;
use std::path::{Path, PathBuf};

pub(super) const CONTAINERS: &str = "containers";
pub(super) const HOSTS: &str = "etc-hosts";
pub(super) const INTERRUPTED_RECORD: &str = "interrupted";
pub(super) const USERS_RECORD: &str = "users";
pub(super) const VOLUMES_RECORD: &str = "volumes.json";
pub(super) const VOLUMES: &str = "volumes";
/// Has the mount points `VOLUME/CONTAINER/INDEX`.
pub(super) const SUB_PATHS: &str = "volume-subpaths";
/// Has the links `PLUGIN/VOLUME` to raw block volumes.
pub(super) const DEVICES: &str = "volumeDevices";
/// A kubelet creates this for every pod, and the agent for none.
const KUBELET_MARK: &str = "plugins";
pub(super) const EMPTY_DIR: &str = "empty-dir";

/// The entries that hold no volume.
const FILES: [&str; 5] = [
    CONTAINERS,
    HOSTS,
    INTERRUPTED_RECORD,
    USERS_RECORD,
    VOLUMES_RECORD,
];
/// The kinds of volumes whose contents end with the pod.
const EPHEMERAL: [&str; 6] = [
    EMPTY_DIR,
    "configmap",
    "secret",
    "downward-api",
    "projected",
    "image",
];

pub(super) struct PodDirectory {
    own: PathBuf,
    /// The one with the kubelet's layout. If that isn't this node's, this equals `own`.
    public: PathBuf,
}

impl PodDirectory {
    pub async fn find(context: &Context, uid: &str) -> io::Result<Self> {
        let own = context.pod_dir(uid);
        let mut public = kubelet_pods(context).join(uid);
        if context.host.status(&public.join(KUBELET_MARK)).await?.is_some() {
            public.clone_from(&own);
        }
        Ok(Self { own, public })
    }

    pub async fn create(context: &Context, uid: &str) -> io::Result<Self> {
        let dir = Self::find(context, uid).await?;
        context.host.create_group_directory(&dir.own).await?;
        context
            .host
            .create_group_directory(&dir.public.join(VOLUMES))
            .await?;
        Ok(dir)
    }

    /// Both directories, in the order of their removal.
    pub fn roots(&self) -> [&Path; 2] {
        [&self.public, &self.own]
    }

    pub fn volume(&self, plugin: &str, name: &str) -> PathBuf {
        self.public.join(for_plugin(plugin)).join(name)
    }

    pub fn device(&self, plugin: &str, name: &str) -> PathBuf {
        self.public
            .join(format!("{DEVICES}/kubernetes.io~{plugin}/{name}"))
    }

    pub fn sub_path(&self, volume: &str, container: &str, index: usize) -> PathBuf {
        self.public
            .join(format!("{SUB_PATHS}/{volume}/{container}/{index}"))
    }

    /// Returns the place of something that containers can fill.
    /// It is on the disk of the agent's data, which the operator has chosen and eviction watches.
    pub async fn writable(&self, context: &Context, inside: &Path) -> io::Result<PathBuf> {
        let own = self.own.join(inside);
        let public = self.public.join(inside);
        let host = &context.host;
        let is_own = host.status(&own).await?.is_some()
            || (host.status(&public).await?.is_none() && has_two_disks(context).await?);
        Ok(if is_own { own } else { public })
    }

    pub async fn remove_sub_paths(&self, context: &Context) -> io::Result<()> {
        for dir in self.roots() {
            remove_mount_points(context, &dir.join(SUB_PATHS), 3).await?;
        }
        Ok(())
    }

    pub async fn remove_ephemeral(&self, context: &Context) -> io::Result<()> {
        for dir in self.roots() {
            for plugin in EPHEMERAL {
                context.host.remove_tree(&dir.join(for_plugin(plugin))).await?;
            }
        }
        Ok(())
    }

    /// Removes the NFS mounts, and then the record of all volumes.
    pub async fn remove_volumes(&self, context: &Context) -> io::Result<()> {
        for dir in self.roots() {
            remove_mount_points(context, &dir.join(for_plugin("nfs")), 1).await?;
        }
        remove_entries(context, &self.own, &[VOLUMES_RECORD]).await
    }
}

/// Returns where the pod has `inside`: its `etc-hosts`, its `containers`, or an `emptyDir` on disk.
/// This is for reading.
pub async fn locate(context: &Context, uid: &str, inside: &str) -> PathBuf {
    let own = context.pod_dir(uid).join(inside);
    match context.host.status(&own).await {
        Ok(None) => kubelet_pods(context).join(uid).join(inside),
        _ => own,
    }
}

pub fn kubelet_pods(context: &Context) -> PathBuf {
    context.config.kubelet_dir.join("pods")
}

/// Whether the kubelet's directory is on another file system than the agent's data.
pub async fn has_two_disks(context: &Context) -> io::Result<bool> {
    let own = context.host.status(&context.config.pods_dir()).await?;
    let public = context.host.status(&kubelet_pods(context)).await?;
    Ok(own.unwrap_or_default().device != public.unwrap_or_default().device)
}

/// Returns the parent of a plugin's volumes, relative to the pod's directory.
pub(super) fn for_plugin(plugin: &str) -> PathBuf {
    format!("{VOLUMES}/kubernetes.io~{plugin}").into()
}

/// Returns the file for a container's termination message, relative to [`CONTAINERS`].
pub(super) fn termination_log(container: &str, attempt: u32) -> String {
    format!("{container}/{attempt:08x}")
}

/// Whether `name` is a UUID, or the hash that a static pod has in its place.
pub(super) fn is_uid(name: &str) -> bool {
    let digits = name.replace('-', "");
    digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Whether an agent has made this entry of the directory of pods. A kubelet's would have `plugins`.
pub(super) async fn is_own(context: &Context, name: &str) -> bool {
    let is_known =
        |entry: &String| is_one_of(entry, &FILES) || is_one_of(entry, &[VOLUMES, SUB_PATHS, DEVICES]);
    is_uid(name)
        && context
            .host
            .list_directory(&context.pod_dir(name))
            .await
            .is_ok_and(|entries| entries.iter().all(is_known))
}

/// Removes the directories of a pod whose volumes are gone.
pub(super) async fn remove(context: &Context, uid: &str) -> io::Result<()> {
    let found = PodDirectory::find(context, uid).await?;
    // CSI volumes are in the kubelet's directory even if nothing else is.
    let drivers_dir = kubelet_pods(context).join(uid);
    for dir in [drivers_dir.join(VOLUMES), drivers_dir, found.own.join(VOLUMES)] {
        context.host.remove_if_empty(&dir).await?;
    }
    for dir in found.roots() {
        remove_entries(context, dir, &FILES).await?;
        context.host.remove_if_empty(dir).await?;
    }
    Ok(())
}

/// Removes the entries of `dir` with these names, and what interrupted writes of them have left.
pub(super) async fn remove_entries(context: &Context, dir: &Path, names: &[&str]) -> io::Result<()> {
    for entry in entries(context, dir).await? {
        if is_one_of(&entry, names) {
            context.host.remove_tree(&dir.join(entry)).await?;
        }
    }
    Ok(())
}

/// Unmounts a persistent volume, and removes its mount point unless that has contents.
pub(super) async fn remove_mount_point(context: &Context, path: &Path) -> io::Result<()> {
    context.host.unmount(path).await?;
    if !context.host.remove_if_empty(path).await? {
        tracing::warn!(path = %path.display(), "failed to remove a mount point: it has data that isn't on the volume; move or delete that data");
    }
    Ok(())
}

/// Lists a directory. A stranger's file in its place has no entries.
pub(super) async fn entries(context: &Context, dir: &Path) -> io::Result<Vec<String>> {
    match context.host.list_directory(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(Vec::new()),
        listed => listed,
    }
}

/// Removes the mount points that are `depth` levels below `dir`, and the directories that this leaves empty.
async fn remove_mount_points(context: &Context, dir: &Path, depth: usize) -> io::Result<()> {
    if depth == 0 {
        return remove_mount_point(context, dir).await;
    }
    for entry in entries(context, dir).await? {
        Box::pin(remove_mount_points(context, &dir.join(entry), depth - 1)).await?;
    }
    context.host.remove_if_empty(dir).await.map(drop)
}

fn is_one_of(entry: &str, names: &[&str]) -> bool {
    // This is the suffix of a file that `disk::write` hasn't finished.
    names.contains(&entry.strip_suffix(".trireme.new").unwrap_or(entry))
}
