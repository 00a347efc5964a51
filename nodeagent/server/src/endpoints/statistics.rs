//! Serves the resource usage of the node and its pods: `/stats/summary` and the metrics endpoints.

mod agent;
mod cadvisor;
mod cpu_rates;
mod disks;
mod resource;
mod summary;
mod system;

pub(super) use agent::{metrics, probe_metrics};
pub(super) use cadvisor::container_metrics;
pub(super) use resource::resource_metrics;
pub(super) use summary::summary;

use super::Endpoints;
use super::response::{self, Response};
use http::StatusCode;
use nodeagent_core::{ObservedContainer, PodCgroups, qos_class};
use nodeagent_server_host::host::CgroupStatistics;
use nodeagent_server_pods::pod::PodView;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::ContainerUsage;
use std::collections::BTreeMap;

/// What is kept between two requests.
#[derive(Default)]
pub(super) struct Caches {
    cpu_rates: cpu_rates::CpuRates,
    disks: disks::Disks,
}

/// A pod with at least one running container.
struct RunningPod {
    view: PodView,
    containers: Vec<(ObservedContainer, ContainerUsage)>,
}

/// The statistics of a pod's cgroups, by the ID of the container or sandbox.
struct PodCgroupStatistics(BTreeMap<String, CgroupStatistics>);

/// Returns the usage of all running containers. The runtime also lists containers that have ended, whose
/// labels are the same as those of their successors.
async fn running_pods(endpoints: &Endpoints) -> Result<Vec<RunningPod>, Response> {
    let usage = endpoints.context.runtime.usage().await;
    let usage =
        usage.map_err(|error| response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let mut usage: BTreeMap<_, _> = usage
        .into_iter()
        .map(|usage| (usage.container_id.clone(), usage))
        .collect();
    let pods = endpoints.pods.views().into_iter().map(|view| {
        let latest = view
            .model
            .containers
            .iter()
            .filter_map(|c| view.observed.latest(c.name()));
        let running = latest.filter(|container| container.is_running());
        let containers = running
            .filter_map(|c| Some((c.clone(), usage.remove(&c.id)?)))
            .collect();
        RunningPod { view, containers }
    });
    Ok(pods.filter(|pod| !pod.containers.is_empty()).collect())
}

impl RunningPod {
    fn sum(&self, value: fn(&ContainerUsage) -> u64) -> u64 {
        self.containers
            .iter()
            .map(|(_, usage)| value(usage))
            .fold(0, u64::saturating_add)
    }

    fn sandbox_id(&self) -> &str {
        self.view
            .observed
            .latest_sandbox()
            .map_or("", |sandbox| &sandbox.id)
    }

    async fn cgroups(&self, context: &Context) -> PodCgroupStatistics {
        let model = &self.view.model;
        let group = PodCgroups::new(&context.config.cgroup_root, qos_class(&model.pod), &model.uid).pod;
        let containers = self.containers.iter().map(|(container, _)| container.id.clone());
        let sandbox = self
            .view
            .observed
            .latest_sandbox()
            .map(|sandbox| sandbox.id.clone());
        PodCgroupStatistics(
            context
                .host
                .cgroup_statistics(&group, containers.chain(sandbox).collect())
                .await,
        )
    }
}

impl PodCgroupStatistics {
    /// Returns a cgroup with a process in the pod's network namespace.
    /// With CRI-O, most sandboxes have no process.
    fn for_network(&self, sandbox_id: &str) -> Option<&CgroupStatistics> {
        let mut candidates = self.0.get(sandbox_id).into_iter().chain(self.0.values());
        candidates.find(|cgroup| !cgroup.interfaces.is_empty())
    }
}

#[allow(clippy::cast_precision_loss)]
fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}
