//! The volumes of one pod. Each is set up and updated independently, as planned by
//! `nodeagent_core::VolumeTable`.
//!
//! `volumes.json` in the pod's directory lists the volumes that are set up. The agent reads this file after a
//! restart, and when it checks whether a volume is in use. If it is damaged, the volumes are set up again,
//! which is idempotent.
//!
//! Mounts are set up in this order, and undone in reverse. Each has a directory or record before it exists.
//!
//! | mount | users | module |
//! |---|---|---|
//! | a device or a staged volume | the pods of the node | `local`, `csi_staging` |
//! | the pod's volume | the pod | this one, `local`, `csi` |
//! | the map of a block volume | the pod | `device_maps` |
//! | a `subPath` | a container | `start` |

mod claims;
mod csi;
mod csi_records;
mod csi_staging;
mod device_maps;
mod error;
mod files;
mod freshness;
mod host_path;
mod local;
mod maintenance;
pub mod provisioned;
mod sharing;
mod tokens;

pub use csi::{driver_of, maintain_drivers};
pub use csi_records::in_use;

use super::action::ActionError;
use super::directory::{self, PodDirectory};
use super::images::{self, Pulls};
use super::sources;
use disk::Checkpoint;
use error::{MountError, Step};
use k8s_openapi::api::core::v1::Volume;
use maintenance::Maintenance;
use nodeagent_core::{
    Medium, MountPoints, MountedVolume, NfsShare, PodModel, Relabeling, VolumePlan, VolumeTable, has_files,
    used_volumes, volume_plan,
};
use nodeagent_server_host::host::{EmptyDirOptions, Ownership};
use nodeagent_server_host::metrics::{METRICS, observe_since};
use nodeagent_server_runtime::context::Context;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use tokens::Tokens;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct PodVolumes {
    table: Mutex<VolumeTable>,
    tokens: Tokens,
    limits: files::FileLimits,
    freshness: freshness::Freshness,
    maintenance: Maintenance,
    /// Set if the node can't attach a further volume.
    /// The pod then fails, so that it is replaced on another node.
    rejection: Mutex<Option<String>>,
    /// Held while `volumes.json` is written.
    recording: tokio::sync::Mutex<()>,
    /// Held while the pod's volumes are changed. The value tells whether `volumes.json` has been read.
    round: tokio::sync::Mutex<bool>,
}

impl PodVolumes {
    /// The volumes that are set up, by name.
    pub fn mounted(&self) -> BTreeMap<String, MountedVolume> {
        self.table.lock().mounted()
    }

    /// Sets up all missing volumes. A volume that fails doesn't block the others.
    ///
    /// # Errors
    /// When a volume is still missing afterwards.
    pub async fn prepare(
        &self,
        context: &Context,
        model: &PodModel,
        pod_ips: &[String],
        pulls: &Pulls,
    ) -> Result<(), ActionError> {
        // A refresh may wait long for the API, and must not hold up the restart of a container.
        if self.round.try_lock().is_err() && self.table.lock().missing(model).is_none() {
            return Ok(());
        }
        let mut round = self.round.lock().await;
        self.restore(context, model, &mut round).await;
        self.set_up_missing(context, model, pod_ips, pulls).await;
        if let Some(text) = self.rejection.lock().take() {
            return Err(ActionError {
                is_final: true,
                ..ActionError::new("VolumeAttachmentLimitExceeded", text, 1)
            });
        }
        match self.table.lock().missing(model) {
            Some((problem, retry_at)) => Err(ActionError {
                retry_after: retry_at.duration_since(context.env.clock.now()),
                ..ActionError::new("ContainerCreating", problem, 0)
            }),
            None => Ok(()),
        }
    }

    /// Updates the files of each volume. Files whose source can't be read stay as they are.
    /// Returns why CSI volumes couldn't be published again.
    pub async fn refresh(
        &self,
        context: &Context,
        model: &PodModel,
        pod_ips: &[String],
        pulls: &Pulls,
    ) -> Vec<String> {
        let mut round = self.round.lock().await;
        // Velero doesn't start unless each running pod has a directory, also one that this process hasn't started.
        if !*round && let Err(error) = PodDirectory::create(context, &model.uid).await {
            tracing::warn!(%error, "failed to create a pod's directory");
        }
        self.restore(context, model, &mut round).await;
        // If a running pod's `volumes.json` is lost or damaged, its volumes count as missing.
        let is_incomplete = self.table.lock().missing(model).is_some();
        if self.freshness.begin_refresh(context.config.recheck_slowdown) || is_incomplete {
            self.set_up_missing(context, model, pod_ips, pulls).await;
        }
        let due = self.table.lock().to_refresh(model);
        self.set_up_all(context, model, due, pod_ips, pulls).await;
        let mut problems = Vec::new();
        let mounted = self.table.lock().mounted();
        for volume in model.volumes().filter(|v| mounted.contains_key(&v.name)) {
            if let Err(error) = self.maintenance.run(context, model, volume).await {
                problems.push(error.during(Step::SetUp, &volume.name, false).to_string());
            }
        }
        problems
    }

    /// Unmounts all volumes of the pod. A volume that other pods use stays staged.
    pub async fn release(&self, context: &Context, model: &PodModel) -> Result<(), MountError> {
        let _round = self.round.lock().await;
        let dir = PodDirectory::find(context, &model.uid).await?;
        // The mount of a subPath keeps its volume's file system busy, so it goes before the driver is called.
        dir.remove_sub_paths(context).await?;
        // This frees a full disk even while a driver is away, and makes room for the records of
        // staged volumes.
        dir.remove_ephemeral(context).await?;
        // The map of a block volume refers to its device, so it goes before the driver removes that.
        for root in dir.roots() {
            device_maps::release(context, &model.uid, root).await?;
        }
        csi::release(context, model, |_| true).await?;
        for root in dir.roots() {
            local::release(context, &model.uid, root).await?;
        }
        // The record goes last, because it keeps a provisioned volume from being deleted while it is mounted.
        dir.remove_volumes(context).await?;
        *self.table.lock() = VolumeTable::default();
        Ok(())
    }

    /// Unmounts the persistent CSI volumes of a pod that may go on after a reboot.
    /// An inline one would lose its data.
    pub async fn unmount_claims(&self, context: &Context, model: &PodModel) -> Result<(), MountError> {
        let _round = self.round.lock().await;
        let dir = PodDirectory::find(context, &model.uid).await?;
        dir.remove_sub_paths(context).await?;
        for root in dir.roots() {
            device_maps::release(context, &model.uid, root).await?;
        }
        csi::release(context, model, nodeagent_core::CsiRecord::is_staged).await
    }

    async fn set_up_missing(&self, context: &Context, model: &PodModel, pod_ips: &[String], pulls: &Pulls) {
        let due = self.table.lock().to_set_up(model, context.env.clock.now());
        if used_volumes(model).next().is_none() {
            return;
        }
        self.set_up_all(context, model, due, pod_ips, pulls).await;
        self.record(context, model).await;
    }

    /// Sets up or updates the volumes concurrently.
    async fn set_up_all(
        &self,
        context: &Context,
        model: &PodModel,
        due: Vec<&Volume>,
        pod_ips: &[String],
        pulls: &Pulls,
    ) {
        futures::future::join_all(due.into_iter().map(|volume| async move {
            let began = Instant::now();
            let result = set_up(context, model, volume, pod_ips, self, pulls).await;
            let status = if result.is_ok() { "success" } else { "fail-unknown" };
            let labels = [
                plugin_name(volume, result.as_ref().ok()),
                "volume_mount",
                status,
                "false",
            ];
            observe_since(&METRICS.storage_operations, &labels, began);
            match result {
                Ok(mounted) => self.table.lock().set_up(&volume.name, mounted),
                Err(error) => self.note_failure(context, model, &volume.name, error),
            }
        }))
        .await;
    }

    fn note_failure(&self, context: &Context, model: &PodModel, name: &str, error: MountError) {
        let error = error.during(Step::SetUp, name, false);
        let text = error.to_string();
        let mut table = self.table.lock();
        if error.is_unattached() {
            table.reset_back_off(name);
        }
        let is_new = table.failed(name, &text, context.env.clock.now());
        if matches!(error, MountError::AttachLimit(_)) {
            *self.rejection.lock() = Some(text);
        } else if !error.is_unattached() && (is_new || table.get(name).is_none()) {
            context.warn(model, None, error.reason(), &text);
        }
    }

    /// Restores the volume table from `volumes.json` on the first call.
    /// Volumes that no longer exist are left out, so that they are set up again.
    async fn restore(&self, context: &Context, model: &PodModel, read: &mut bool) {
        if std::mem::replace(read, true) {
            return;
        }
        let mut found = BTreeMap::new();
        for (name, volume) in recorded(context, &context.pod_dir(&model.uid)).await {
            let path = Path::new(volume.mount_point());
            if context.host.volume_exists(path, volume.in_memory).await {
                found.insert(name, volume);
            }
        }
        *self.table.lock() = VolumeTable::restored(found);
    }

    async fn record(&self, context: &Context, model: &PodModel) {
        let _recording = self.recording.lock().await;
        let file = record_in(&context.pod_dir(&model.uid));
        let mounted = self.table.lock().mounted();
        if let Err(error) = context.host.sync_state(&file, &mounted).await {
            tracing::warn!( %error, "failed to write the record of a pod's volumes");
            self.freshness.doubt();
        }
    }
}

/// Returns the name of the kubelet's plugin for a volume. That of a claim is known only once it is mounted.
pub fn plugin_name(volume: &Volume, mounted: Option<&MountedVolume>) -> &'static str {
    let is_in = |directory: &str| mounted.is_some_and(|mounted| mounted.path.contains(directory));
    let plugins = [
        (volume.empty_dir.is_some(), "kubernetes.io/empty-dir"),
        (volume.host_path.is_some(), "kubernetes.io/host-path"),
        (volume.config_map.is_some(), "kubernetes.io/configmap"),
        (volume.secret.is_some(), "kubernetes.io/secret"),
        (volume.downward_api.is_some(), "kubernetes.io/downward-api"),
        (volume.projected.is_some(), "kubernetes.io/projected"),
        (volume.image.is_some(), "kubernetes.io/image"),
        (
            volume.nfs.is_some() || is_in("/kubernetes.io~nfs/"),
            "kubernetes.io/nfs",
        ),
        (
            volume.csi.is_some() || is_in("/kubernetes.io~csi/"),
            "kubernetes.io/csi",
        ),
        (mounted.is_some(), "kubernetes.io/local-volume"),
    ];
    plugins
        .into_iter()
        .find(|(is_it, _)| *is_it)
        .map_or("n/a", |(_, name)| name)
}

/// Returns the volumes that the runtime must relabel, or `None` on a machine without SELinux.
pub(super) async fn relabeled(
    context: &Context,
    model: &PodModel,
    mounted: &BTreeMap<String, MountedVolume>,
) -> std::io::Result<Option<BTreeSet<String>>> {
    if !context.host_facts.has_se_linux {
        return Ok(None);
    }
    let mut names = BTreeSet::new();
    for volume in model.volumes() {
        let Some(mounted) = mounted.get(&volume.name) else {
            continue;
        };
        let is_provisioned = provisioned::is_provisioned(context, Path::new(mounted.origin()));
        let is_due = match Relabeling::for_volume(volume, mounted, is_provisioned) {
            Relabeling::Always => true,
            Relabeling::IfSupported => context.host.can_relabel(Path::new(&mounted.path)).await?,
            Relabeling::Never => false,
        };
        if is_due {
            names.insert(volume.name.clone());
        }
    }
    Ok(Some(names))
}

/// Returns how the pod's `fsGroup` is applied to a volume, if the pod has one.
fn ownership(model: &PodModel) -> Option<Ownership> {
    let security = model.security_context()?;
    Some(Ownership {
        group: security.fs_group?,
        only_if_root_differs: security.fs_group_change_policy.as_deref() == Some("OnRootMismatch"),
    })
}

fn record_in(pod_dir: &Path) -> Checkpoint<BTreeMap<String, MountedVolume>> {
    let remedy = "the agent rebuilds it while the pod runs; otherwise delete the pod with this UID";
    Checkpoint::new(pod_dir.join(directory::VOLUMES_RECORD), remedy)
}

/// Returns the volumes that are known to be mounted. Others may be mounted too, if the record is damaged.
pub async fn recorded(context: &Context, pod_dir: &Path) -> BTreeMap<String, MountedVolume> {
    let loaded = context.host.load_state(&record_in(pod_dir)).await;
    loaded.ok().flatten().unwrap_or_default()
}

/// Sets up or updates one volume according to the pod's spec. This is idempotent.
async fn set_up(
    context: &Context,
    model: &PodModel,
    volume: &Volume,
    pod_ips: &[String],
    all: &PodVolumes,
    pulls: &Pulls,
) -> Result<MountedVolume, MountError> {
    let PodVolumes { tokens, limits, .. } = all;
    let _permit = if has_files(volume) {
        Some(limits.acquire().await)
    } else {
        None
    };
    let sources = sources::for_volume(context, model, volume).await?;
    let name = &volume.name;
    let group = model.fs_group();
    let inputs = freshness::inputs(model, &sources);
    if all.freshness.has(name, inputs)
        && !tokens.are_due(context.env.clock.now())
        && let Some(mounted) = all.table.lock().get(name)
    {
        return Ok(mounted.clone());
    }
    all.freshness.forget(name);
    let sources = sources.into_sources(context, pod_ips);
    let dir = || PodDirectory::create(context, &model.uid);
    match volume_plan(model, volume, &sources)? {
        VolumePlan::EmptyDir(medium) => {
            make_empty_dir(context, &dir().await?, name, EmptyDirOptions { medium, group }).await
        }
        VolumePlan::HostPath { path, kind } => host_path::set_up(context, &path, &kind).await,
        VolumePlan::Files {
            files,
            tokens: wanted,
            medium,
        } => {
            let known = all.table.lock().get(name).map(|known| PathBuf::from(&known.path));
            let path = match known {
                Some(path) => path,
                None => {
                    let plugin = plugin_name(volume, None).trim_start_matches("kubernetes.io/");
                    dir().await?.volume(plugin, name)
                }
            };
            let files = tokens.add(context, model, name, wanted, files).await?;
            let mount_points = MountPoints::new(model, name, &files);
            limits.reserve(name, &files, &mount_points)?;
            let in_memory = files::write(context, &path, &files, &mount_points, group, medium).await?;
            all.freshness.note(name, inputs);
            Ok(mounted_at(&path, in_memory))
        }
        VolumePlan::Claim { name: claim, .. } => {
            let found = claims::find(context, model, volume, &claim).await;
            let mut found = found.map_err(|error| MountError::Unresolved(name.clone(), Box::new(error)))?;
            let mounted = claims::set_up(context, model, &dir().await?, name, &mut found, all).await;
            mounted.map_err(|error| found.failed(Step::SetUp, error))
        }
        VolumePlan::Nfs(share) => mount_nfs(context, &dir().await?, &share, name).await,
        VolumePlan::Csi(volume) => {
            dir().await?;
            Ok(mounted_at(&csi::set_up(context, model, &volume).await?, true))
        }
        VolumePlan::Image {
            reference,
            pull_policy,
        } => {
            let wanted = images::ImageRequest {
                reference: &reference,
                pull_policy: pull_policy.as_deref(),
                container: None,
            };
            let image = images::ensure(context, model, wanted, pulls).await;
            let image = image.map_err(MountError::Image)?;
            // A kubelet leaves these to the runtime, so they have no place in its directory.
            let path = context
                .pod_dir(&model.uid)
                .join(directory::for_plugin("image"))
                .join(name);
            context.host.create_directory(&path).await?;
            if !context.host.is_mount_point(&path).await? {
                context.runtime.mount_image(&image.id, &path).await?;
            }
            Ok(mounted_at(&path, true))
        }
    }
}

async fn make_empty_dir(
    context: &Context,
    dir: &PodDirectory,
    name: &str,
    options: EmptyDirOptions,
) -> Result<MountedVolume, MountError> {
    let path = dir.volume(directory::EMPTY_DIR, name);
    if options.medium != Medium::Disk {
        context.host.empty_directory(&path, options).await?;
        return Ok(mounted_at(&path, true));
    }
    let stored = dir
        .writable(context, &directory::for_plugin(directory::EMPTY_DIR).join(name))
        .await?;
    context.host.empty_directory(&stored, options).await?;
    if stored == path {
        return Ok(mounted_at(&path, false));
    }
    context.host.bind(&stored, &path, &[]).await?;
    Ok(MountedVolume {
        source: Some(stored.to_string_lossy().into_owned()),
        ..mounted_at(&path, true)
    })
}

/// `name` is that of the PersistentVolume if there is one.
async fn mount_nfs(
    context: &Context,
    dir: &PodDirectory,
    share: &NfsShare,
    name: &str,
) -> Result<MountedVolume, MountError> {
    let path = dir.volume("nfs", name);
    context.host.mount_nfs(share, &path).await?;
    Ok(mounted_at(&path, true))
}

fn mounted_at(path: &Path, in_memory: bool) -> MountedVolume {
    MountedVolume {
        path: path.to_string_lossy().into_owned(),
        in_memory,
        ..MountedVolume::default()
    }
}
