//! Keeps the node from running out of memory, disk space, inodes and process IDs: first removes unused containers and
//! images, then evicts pods.

mod usage;

use super::pressure::Pressure;
use nodeagent_core::{
    Candidate, DiskUse, ImageHistory, Signal, StoredImage, has_disk_limit, over_limit, victim,
};
use nodeagent_server_host::host::HostLoad;
use nodeagent_server_host::metrics::METRICS;
use nodeagent_server_pods::pod::{PodManager, PodView, remove_logs};
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::{Instant, MissedTickBehavior, interval};
use usage::PodFiles;

/// The number of rounds between checks of images and of pods' disk limits. Both checks are too expensive for each
/// round.
const THOROUGH_CHECKS: u32 = 6;
/// The number of rounds to wait after an eviction, so that the evicted pod can free its resources.
const RESPITE_CHECKS: u32 = 3;

/// Runs garbage collection and eviction until dropped.
pub(crate) async fn run_housekeeping(context: Arc<Context>, pods: Arc<PodManager>) {
    let period = context.config.eviction_interval;
    let images = ImageHistory::new(context.config.image_gc);
    let mut housekeeper = Housekeeper {
        context,
        pods,
        images,
        evicted_at: None,
    };
    let mut thorough_at = Instant::now() + period * THOROUGH_CHECKS;
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let pressure = Pressure::measure(&housekeeper.context).await;
        let is_disk_short = pressure.is_on_disk();
        let is_thorough = Instant::now() >= thorough_at;
        if is_thorough {
            thorough_at = Instant::now() + period * THOROUGH_CHECKS;
            housekeeper.enforce_limits().await;
        }
        if is_disk_short {
            housekeeper.remove_ended_containers().await;
        }
        if is_thorough || is_disk_short {
            housekeeper.clean_images(pressure.is_on_image_disk()).await;
        }
        let pressure = Pressure::measure(&housekeeper.context).await;
        for signal in pressure.short {
            housekeeper.evict(signal, &pressure.load).await;
        }
    }
}

struct Housekeeper {
    context: Arc<Context>,
    pods: Arc<PodManager>,
    images: ImageHistory,
    evicted_at: Option<Instant>,
}

impl Housekeeper {
    /// Removes the containers and logs of terminated pods. Those of an evicted pod are often the cause of disk
    /// pressure.
    async fn remove_ended_containers(&self) {
        let context = &self.context;
        for view in self.pods.views() {
            let containers = &view.observed.containers;
            if !is_reported_as_ended(&view) || containers.iter().any(|c| c.is_running()) {
                continue;
            }
            for container in containers {
                match context.runtime.remove_container(&container.id).await {
                    Ok(()) => remove_logs(context, &view.model, container).await,
                    Err(error) => {
                        tracing::warn!(pod = %view.model.name, %error, "failed to remove a container")
                    }
                }
            }
        }
    }

    /// Garbage-collects images. With `is_disk_short`, all unused images are removed, to avoid evicting a pod.
    async fn clean_images(&mut self, is_disk_short: bool) {
        let context = &self.context;
        if let Err(error) = context.image_records.tidy().await {
            tracing::warn!(%error, "failed to update the records of which pods may use private images");
        }
        let Ok(images) = context.runtime.list_images().await else {
            return;
        };
        let own = context.image_records.own().await.unwrap_or_default();
        let is_ours = |id: &String| context.config.external_runtime.is_none() || own.contains(id);
        let images: Vec<StoredImage> = images
            .into_iter()
            .map(|image| StoredImage {
                size_bytes: i64::try_from(image.size_bytes).unwrap_or(i64::MAX),
                // Only images from a registry have repository digests; those from an archive don't.
                was_pulled: !image.digests.is_empty() && is_ours(&image.id),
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
        // Containers refer to images by ID or by digest, depending on the runtime.
        let used: BTreeSet<String> = resolve(context, used).await;
        let now = context.env.clock.now();
        self.images.note(&images, &used, now);
        let space = context.host.load().await.image_disk.space;
        let disk = DiskUse {
            total_bytes: space.capacity,
            available_bytes: if is_disk_short { 0 } else { space.available },
        };
        for id in self.images.to_remove(&images, &used, disk, now) {
            match context.runtime.remove_image(&id).await {
                Ok(()) => tracing::info!(image = %id, "removed an unused image"),
                Err(error) => tracing::warn!(image = %id, %error, "failed to remove an unused image"),
            }
        }
    }

    async fn evict(&mut self, scarce: Signal, load: &HostLoad) {
        let context = &self.context;
        let respite = context.config.eviction_interval * RESPITE_CHECKS;
        if self.evicted_at.is_some_and(|at| at.elapsed() < respite) {
            return;
        }
        // Query the runtime only under disk pressure. Under memory or PID pressure, the runtime may not respond.
        let mut containers = Vec::new();
        if scarce.is_of_disk() {
            let Ok(usage) = context.runtime.usage().await else {
                return;
            };
            containers = usage;
        }
        let active = self.active();
        let mut candidates = Vec::new();
        for view in &active {
            candidates.push(Candidate {
                pod: &view.model.pod,
                used: usage::measure(context, view, &containers, scarce, load).await,
            });
        }
        if let Some((pod, message)) = victim(&candidates, scarce) {
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            if let Some(view) = active.iter().find(|view| view.model.uid == uid) {
                self.evicted_at = Some(Instant::now());
                METRICS.evictions.with_label_values(&[scarce.name()]).inc();
                self.end(view, message, true).await;
            }
        }
    }

    async fn enforce_limits(&mut self) {
        let limited: Vec<PodView> = self.active();
        let limited: Vec<&PodView> = limited.iter().filter(|v| has_disk_limit(&v.model.pod)).collect();
        if limited.is_empty() {
            return;
        }
        let Ok(usage) = self.context.runtime.usage().await else {
            return;
        };
        for view in limited {
            let used = PodFiles::measure(&self.context, view, &usage).await.bytes();
            if let Some((signal, message)) = over_limit(&view.model.pod, &used) {
                METRICS.evictions.with_label_values(&[signal]).inc();
                self.end(view, message, false).await;
            }
        }
    }

    /// Evicts a pod. `is_disruption` is true if the cause is node pressure, and not the pod's own limits.
    async fn end(&self, view: &PodView, message: String, is_disruption: bool) {
        tracing::warn!(pod = %view.model.name, namespace = %view.model.namespace, message, "evicting a pod");
        self.context.warn(&view.model, None, "Evicted", &message);
        self.pods
            .evict(&view.model.uid, "Evicted", message, is_disruption)
            .await;
    }

    /// Returns the pods that haven't terminated. This includes pods that wait for a restart or are being deleted,
    /// because they still use disk space.
    fn active(&self) -> Vec<PodView> {
        self.pods
            .views()
            .into_iter()
            .filter(|view| !view.has_ended())
            .collect()
    }
}

/// Whether the API server has the final status of the pod's containers. Removing the containers before that would lose
/// the status.
fn is_reported_as_ended(view: &PodView) -> bool {
    let status = view.model.pod.status.iter();
    let lists = status.flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    let mut states = lists.flatten().flatten().filter_map(|c| c.state.as_ref());
    view.model.api_phase_is_terminal() && states.all(|state| state.running.is_none())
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
