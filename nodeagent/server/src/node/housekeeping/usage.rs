//! Measures a pod's use of the node's resources, whether or not its containers are running.

use nodeagent_core::{PodCgroups, PodDiskUse, Signal, qos_class};
use nodeagent_server_host::host::{DiskUsage, HostLoad};
use nodeagent_server_pods::pod::{PodView, locate_pod_file};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::ContainerUsage;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// How long an eviction waits for details of its message. Under memory pressure, the runtime may not respond.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(1);

/// A pod's disk usage by volume and container name. Memory-backed volumes count as memory instead.
#[derive(Default)]
pub(super) struct PodFiles {
    volumes: BTreeMap<String, DiskUsage>,
    logs: BTreeMap<String, DiskUsage>,
    /// `/etc/hosts` and the termination messages. Containers can write to them, and they are on
    /// the node's disk.
    mounted: DiskUsage,
    /// The containers' writable layers, which are on the image file system.
    layers: BTreeMap<String, DiskUsage>,
}

/// Measures how much the pod uses of the resource that the eviction signal refers to.
pub(super) async fn measure(
    context: &Context,
    view: &PodView,
    containers: &[ContainerUsage],
    signal: Signal,
    load: &HostLoad,
) -> i64 {
    if !signal.is_of_disk() {
        let class = qos_class(&view.model.pod);
        let group = PodCgroups::new(&context.config.cgroup_root, class, &view.model.uid).pod;
        // Use the pod's cgroup. Unlike the containers' cgroups, it also counts tmpfs files that exited
        // containers left.
        let usage = context.host.group_usage(&group).await;
        return match signal {
            Signal::Pids => usage.processes,
            _ => usage.working_set_bytes,
        };
    }
    let files = PodFiles::measure(context, view, containers).await;
    let is_one_disk = load.node_disk.device == load.image_disk.device;
    let is_of_images = matches!(signal, Signal::ImageFsSpace | Signal::ImageFsInodes);
    let outside = files
        .volumes
        .values()
        .chain(files.logs.values())
        .chain([&files.mounted]);
    let outside = outside.filter(|_| is_one_disk || !is_of_images);
    let layers = files.layers.values().filter(|_| is_one_disk || is_of_images);
    let all: DiskUsage = outside.chain(layers).copied().sum();
    match signal {
        Signal::NodeFsInodes | Signal::ImageFsInodes => all.inodes,
        _ => all.bytes,
    }
}

/// Returns the bytes that each container uses of the signal's resource, by name.
pub(super) async fn for_containers(
    context: &Context,
    view: &PodView,
    containers: &[ContainerUsage],
    signal: Signal,
) -> BTreeMap<String, i64> {
    let mut used = BTreeMap::new();
    if matches!(signal, Signal::NodeFsSpace | Signal::ImageFsSpace) {
        used = PodFiles::measure(context, view, containers)
            .await
            .bytes()
            .containers;
    } else if signal == Signal::Memory
        && let Ok(Ok(all)) = timeout(DETAILS_TIMEOUT, context.runtime.usage()).await
    {
        for usage in all {
            if usage.pod_uid == view.model.uid && usage.working_set_bytes > 0 {
                used.insert(
                    usage.name,
                    i64::try_from(usage.working_set_bytes).unwrap_or(i64::MAX),
                );
            }
        }
    }
    used
}

impl PodFiles {
    pub async fn measure(context: &Context, view: &PodView, containers: &[ContainerUsage]) -> Self {
        let host = &context.host;
        let model = &view.model;
        let on_disk = model.volumes().filter(|volume| {
            let empty = volume.empty_dir.as_ref();
            empty.is_some_and(|empty| empty.medium.as_deref().is_none_or(str::is_empty))
        });
        let mut files = Self {
            mounted: mounted_files(context, &model.uid).await,
            ..Self::default()
        };
        for volume in on_disk {
            let inside = format!("volumes/kubernetes.io~empty-dir/{}", volume.name);
            let dir = locate_pod_file(context, &model.uid, &inside).await;
            let usage = host.directory_usage(&dir).await;
            files.volumes.insert(volume.name.clone(), usage);
        }
        for container in &model.containers {
            let name = container.name();
            let logs = host.directory_usage(&context.log_dir(model).join(name)).await;
            files.logs.insert(name.to_owned(), logs);
            let attempts = containers
                .iter()
                .filter(|c| c.pod_uid == model.uid && c.name == name);
            let layers = attempts.map(ContainerUsage::layer);
            files.layers.insert(name.to_owned(), layers.sum());
        }
        files
    }

    /// The bytes that count against the pod's own limits.
    pub fn bytes(&self) -> PodDiskUse {
        let mut used = PodDiskUse::default();
        for (name, usage) in &self.volumes {
            used.volumes.insert(name.clone(), usage.bytes);
        }
        for (name, usage) in self.logs.iter().chain(&self.layers) {
            let sum = used.containers.entry(name.clone()).or_default();
            *sum = sum.saturating_add(usage.bytes);
        }
        let sizes = used.volumes.values().chain(used.containers.values());
        used.total = sizes.copied().fold(self.mounted.bytes, i64::saturating_add);
        used
    }
}

async fn mounted_files(context: &Context, uid: &str) -> DiskUsage {
    let host = &context.host;
    let locate = |name| locate_pod_file(context, uid, name);
    let messages = host.directory_usage(&locate("containers").await).await;
    let hosts = host.read_part(&locate("etc-hosts").await, 0, 0).await;
    let hosts = hosts.map(|part| DiskUsage {
        bytes: i64::try_from(part.file_bytes).unwrap_or(i64::MAX),
        inodes: 1,
    });
    [messages, hosts.unwrap_or_default()].into_iter().sum()
}
