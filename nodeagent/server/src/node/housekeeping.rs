//! Keeps the node from running out of disk space and memory: removes unused images, then evicts pods.

use super::status;
use crate::context::Context;
use crate::pod::{PodManager, PodView};
use crate::runtime::ContainerUsage;
use kubeclient::EventKind;
use nodeagent_core::{
    Candidate, DiskUse, ImageHistory, PodDiskUse, Scarce, StoredImage, has_disk_limit, over_limit, victim,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// How often memory and disk usage are checked (kubelet: 10 s).
const CHECK: Duration = Duration::from_secs(10);
/// How often images are, and what pods with limits have on disk: both cost something.
const THOROUGH_CHECK: Duration = Duration::from_secs(60);
/// After an eviction the pod has this long to free what it used.
const RESPITE: Duration = Duration::from_secs(30);

/// Runs until dropped.
pub(crate) async fn keep_house(context: Arc<Context>, pods: Arc<PodManager>) {
    let mut house = House {
        context,
        pods,
        images: ImageHistory::default(),
        evicted_at: None,
    };
    let mut thorough_at = Instant::now() + THOROUGH_CHECK;
    let mut ticks = interval(CHECK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let load = house.context.host.load().await;
        let is_thorough = Instant::now() >= thorough_at;
        if is_thorough {
            thorough_at = Instant::now() + THOROUGH_CHECK;
            house.enforce_limits().await;
        }
        if is_thorough || status::is_short_of_disk(load) {
            house.clean_images().await;
        }
        let load = house.context.host.load().await;
        if status::is_short_of_memory(load) {
            house.evict(Scarce::Memory).await;
        } else if status::is_short_of_disk(load) {
            house.evict(Scarce::Disk).await;
        }
    }
}

struct House {
    context: Arc<Context>,
    pods: Arc<PodManager>,
    images: ImageHistory,
    evicted_at: Option<Instant>,
}

impl House {
    async fn clean_images(&mut self) {
        let context = &self.context;
        if let Err(error) = context.image_records.tidy(context).await {
            tracing::warn!(%error, "failed to update the records of private images");
        }
        let Ok(images) = context.runtime.list_images().await else {
            return;
        };
        let images: Vec<StoredImage> = images
            .into_iter()
            .map(|image| StoredImage {
                size_bytes: i64::try_from(image.size_bytes).unwrap_or(i64::MAX),
                // An archive brings names, a registry digests.
                was_pulled: !image.digests.is_empty(),
                id: image.id,
            })
            .collect();
        let views = self.pods.views();
        let of_containers = views
            .iter()
            .flat_map(|view| &view.observed.containers)
            .map(|container| container.image_id.clone());
        let of_volumes = views.iter().flat_map(|view| view.model.volume_images());
        let used: BTreeSet<String> = of_containers.chain(of_volumes.map(str::to_owned)).collect();
        // Containers refer to images by id or by digest, depending on the runtime.
        let used: BTreeSet<String> = resolve(context, used).await;
        let now = context.env.clock.now();
        self.images.note(&images, &used, now);
        let load = context.host.load().await;
        let disk = DiskUse {
            total_bytes: load.disk_total_bytes,
            available_bytes: load.disk_available_bytes,
        };
        for id in self.images.to_remove(&images, &used, disk, now) {
            match context.runtime.remove_image(&id).await {
                Ok(()) => tracing::info!(image = %id, "removed an unused image"),
                Err(error) => tracing::warn!(image = %id, %error, "an image can't be removed"),
            }
        }
    }

    async fn evict(&mut self, scarce: Scarce) {
        if self.evicted_at.is_some_and(|at| at.elapsed() < RESPITE) {
            return;
        }
        let Ok(usage) = self.context.runtime.usage().await else {
            return;
        };
        let running = self.running();
        let mut used = Vec::new();
        for view in &running {
            used.push(match scarce {
                Scarce::Memory => sum(&usage, view, |c| c.working_set_bytes),
                Scarce::Disk => self.disk_use(view, &usage).await.total,
            });
        }
        let candidates: Vec<Candidate<'_>> = running
            .iter()
            .zip(used)
            .map(|(view, used_bytes)| Candidate {
                pod: &view.model.pod,
                used_bytes,
            })
            .collect();
        if let Some((pod, message)) = victim(&candidates, scarce) {
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            if let Some(view) = running.iter().find(|view| view.model.uid == uid) {
                self.evicted_at = Some(Instant::now());
                self.end(view, message, true).await;
            }
        }
    }

    async fn enforce_limits(&mut self) {
        let limited: Vec<PodView> = self.running();
        let limited: Vec<&PodView> = limited.iter().filter(|v| has_disk_limit(&v.model.pod)).collect();
        if limited.is_empty() {
            return;
        }
        let Ok(usage) = self.context.runtime.usage().await else {
            return;
        };
        for view in limited {
            let used = self.disk_use(view, &usage).await;
            if let Some(message) = over_limit(&view.model.pod, &used) {
                self.end(view, message, false).await;
            }
        }
    }

    /// `is_disruption`: the pod isn't to blame.
    async fn end(&self, view: &PodView, message: String, is_disruption: bool) {
        tracing::warn!(pod = %view.model.name, namespace = %view.model.namespace, message, "evicting a pod");
        let kind = EventKind::Warning;
        self.context
            .event(&view.model, None, kind, "Evicted", message.clone());
        self.pods
            .evict(&view.model.uid, "Evicted", message, is_disruption)
            .await;
    }

    fn running(&self) -> Vec<PodView> {
        let views = self.pods.views().into_iter();
        views
            .filter(|view| {
                view.observed.containers.iter().any(|c| c.is_running()) && !view.model.is_deleted()
            })
            .collect()
    }

    /// Volumes in memory aren't counted.
    async fn disk_use(&self, view: &PodView, usage: &[ContainerUsage]) -> PodDiskUse {
        let host = &self.context.host;
        let folder = self
            .context
            .pod_dir(&view.model.uid)
            .join("volumes/kubernetes.io~empty-dir");
        let volumes = view
            .model
            .pod
            .spec
            .iter()
            .flat_map(|s| s.volumes.iter().flatten());
        let on_disk = volumes.filter(|volume| {
            let empty = volume.empty_dir.as_ref();
            empty.is_some_and(|empty| empty.medium.as_deref() != Some("Memory"))
        });
        let mut used = PodDiskUse::default();
        for volume in on_disk {
            let size = host.directory_size(&folder.join(&volume.name)).await;
            used.volumes.insert(volume.name.clone(), size);
        }
        let logs = self.context.log_dir(&view.model);
        for container in &view.model.containers {
            let name = container.name();
            let logs = host.directory_size(&logs.join(name)).await;
            let own = usage
                .iter()
                .filter(|c| c.pod_uid == view.model.uid && c.name == name);
            let written: u64 = own.map(|c| c.writable_bytes).sum();
            let bytes = i64::try_from(written).unwrap_or(i64::MAX).saturating_add(logs);
            used.containers.insert(name.to_owned(), bytes);
        }
        let sizes = used.volumes.values().chain(used.containers.values());
        used.total = sizes.copied().fold(0, i64::saturating_add);
        used
    }
}

fn sum(usage: &[ContainerUsage], view: &PodView, bytes: fn(&ContainerUsage) -> u64) -> i64 {
    let own = usage.iter().filter(|c| c.pod_uid == view.model.uid);
    i64::try_from(own.map(bytes).sum::<u64>()).unwrap_or(i64::MAX)
}

async fn resolve(context: &Context, names: BTreeSet<String>) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    for name in names {
        match context.runtime.image(&name).await {
            Ok(Some(image)) => ids.insert(image.id),
            _ => ids.insert(name),
        };
    }
    ids
}
