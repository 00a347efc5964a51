//! Keeps the node from running out of memory, disk space, inodes and process IDs: first removes unused
//! containers, images and deleted volumes, then evicts pods.
//! Follows `pkg/kubelet/eviction/eviction_manager.go` (1.36).

mod usage;

use super::pressure::Pressure;
use kubeclient::EventKind;
use nodeagent_core::{
    Candidate, DiskUse, ImageHistory, Level, Shortage, StoredImage, TerminationCause, has_disk_limit,
    over_limit, victim,
};
use nodeagent_server_host::host::HostLoad;
use nodeagent_server_host::metrics::METRICS;
use nodeagent_server_pods::pod::{PodManager, PodView, provisioned, remove_logs};
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use usage::PodFiles;

/// The number of rounds between checks of images and of pods' disk limits.
/// Both checks are too expensive for each round.
const THOROUGH_CHECKS: u32 = 6;
/// How long an evicted pod may take beyond its grace period to free its resources, before evictions go on.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The grace period for a hard threshold or an exceeded limit.
const IMMEDIATE_SECONDS: i64 = 1;

/// Runs garbage collection and eviction until dropped.
pub(crate) async fn run_housekeeping(context: Arc<Context>, pods: Arc<PodManager>) {
    let period = context.config.eviction_interval;
    let images = ImageHistory::new(context.config.image_gc);
    let mut housekeeper = Housekeeper {
        context,
        pods,
        images,
        victims: Vec::new(),
    };
    let mut thorough_at = Instant::now() + period * THOROUGH_CHECKS;
    loop {
        if Instant::now() >= thorough_at {
            thorough_at = Instant::now() + period * THOROUGH_CHECKS;
            housekeeper.enforce_limits().await;
            housekeeper.clean_images(false).await;
        }
        housekeeper.relieve().await;
        sleep(if housekeeper.victims.is_empty() {
            period
        } else {
            period / 10
        })
        .await;
    }
}

struct Housekeeper {
    context: Arc<Context>,
    pods: Arc<PodManager>,
    images: ImageHistory,
    victims: Vec<Victim>,
}

/// An evicted pod that hasn't freed its resources yet.
struct Victim {
    uid: String,
    level: Level,
    deadline: Instant,
}

impl Housekeeper {
    /// Evicts at most one pod, if a threshold is due and nothing else helps.
    async fn relieve(&mut self) {
        // This comes before the measurement, which must not count what a forgotten victim had.
        self.victims.retain(|victim| {
            let is_left = |view: PodView| !(view.is_released && is_reported_as_ended(&view));
            Instant::now() < victim.deadline && self.pods.view(&victim.uid).is_some_and(is_left)
        });
        let mut pressure = Pressure::measure(&self.context).await;
        let mut has_reclaimed = false;
        for Shortage { signal, level, .. } in pressure.short.clone() {
            // A hard threshold doesn't wait out the grace period of a soft eviction.
            if self
                .victims
                .iter()
                .any(|victim| victim.level == Level::Hard || level == Level::Soft)
            {
                return;
            }
            let text = format!("Attempting to reclaim {}", signal.resource());
            self.context
                .node_event(EventKind::Warning, "EvictionThresholdMet", text);
            if signal.is_of_disk() && !std::mem::replace(&mut has_reclaimed, true) {
                self.remove_ended_containers().await;
                let is_image_disk_short = pressure
                    .short
                    .iter()
                    .any(|short| pressure.is_of_image_disk(short.signal));
                self.clean_images(is_image_disk_short).await;
                provisioned::make_room(&self.context, &self.pods).await;
                pressure = Pressure::measure(&self.context).await;
            }
            if let Some(still) = pressure
                .short
                .iter()
                .find(|short| (short.signal, short.level) == (signal, level))
            {
                self.evict(still, &pressure.load).await;
            }
        }
    }

    /// Removes the containers and logs of terminated pods.
    /// Those of an evicted pod are often the cause of disk pressure.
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
                // Only images from a registry have repository digests; those from an archive don't. One that
                // has lost its last name to a newer build isn't needed again.
                is_replaceable: (!image.digests.is_empty() || image.tags.is_empty())
                    && !image.is_pinned
                    && is_ours(&image.id),
                id: image.id,
            })
            .collect();
        let views = self.pods.views();
        let container_images = views
            .iter()
            .flat_map(|view| &view.observed.containers)
            .map(|container| container.image_id.clone());
        let volume_images = views.iter().flat_map(|view| view.model.volume_images());
        let used: BTreeSet<String> = container_images.chain(volume_images.map(str::to_owned)).collect();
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

    async fn evict(&mut self, shortage: &Shortage, load: &HostLoad) {
        let context = &self.context;
        let scarce = shortage.signal;
        // Query the runtime only under disk pressure.
        // Under memory or PID pressure, the runtime may not respond.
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
                pod: &view.model.allocated,
                used: usage::measure(context, view, &containers, scarce, load).await,
            });
        }
        if let Some(index) = victim(&candidates, scarce) {
            let used = usage::for_containers(context, &active[index], &containers, scarce).await;
            let message = candidates[index].message(shortage, &used);
            METRICS.evictions.with_label_values(&[scarce.name()]).inc();
            self.end(&active[index], message, Some(shortage.level)).await;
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
                self.end(view, message, None).await;
            }
        }
    }

    /// Evicts a pod. `threshold` is `None` if the cause is one of the pod's own limits.
    async fn end(&mut self, view: &PodView, message: String, threshold: Option<Level>) {
        tracing::warn!(pod = %view.model.name, namespace = %view.model.namespace, message, "evicting a pod");
        self.context.warn(&view.model, None, "Evicted", &message);
        let level = threshold.unwrap_or(Level::Hard);
        let own = view.model.grace_period_seconds();
        let grace = match (level, self.context.config.eviction_max_pod_grace_seconds) {
            (Level::Hard, _) => IMMEDIATE_SECONDS,
            (Level::Soft, ..0) => own,
            (Level::Soft, most) => own.min(most),
        };
        let cause = TerminationCause {
            reason: "Evicted".to_owned(),
            message,
            is_disruption: threshold.is_some(),
            grace_seconds: Some(grace),
        };
        self.pods.evict(&view.model.uid, cause).await;
        let deadline = Instant::now() + Duration::from_secs(grace.unsigned_abs()) + CLEANUP_TIMEOUT;
        self.victims.push(Victim {
            uid: view.model.uid.clone(),
            level,
            deadline,
        });
    }

    /// Returns the pods that haven't terminated. This includes pods that wait for a restart or are being
    /// deleted, because they still use disk space.
    fn active(&self) -> Vec<PodView> {
        self.pods
            .views()
            .into_iter()
            .filter(|view| !view.has_ended())
            .collect()
    }
}

/// Whether the API server has the final status of the pod's containers.
/// Removing the containers before that would lose the status.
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
