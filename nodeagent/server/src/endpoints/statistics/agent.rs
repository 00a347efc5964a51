//! Serves `/metrics` and `/metrics/probes`: the agent's own metrics, under the kubelet's names.

use crate::endpoints::Endpoints;
use crate::endpoints::response::{self, Response};
use crate::node::{Certificates, KUBELET_VERSION, Purpose};
use futures::future::join_all;
use http::StatusCode;
use nodeagent_core::{ContainerState, claim_name};
use nodeagent_server_host::metrics::METRICS;
use nodeagent_server_pods::pod::{PodView, mounted_volumes, volume_plugin};
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeMap;
use support::metrics::{Exposition, Labels};

pub(in crate::endpoints) async fn metrics(endpoints: &Endpoints) -> Response {
    let context = &endpoints.context;
    let views = endpoints.pods.views();
    let mut all = Exposition::default();
    write_node(&mut all, context);
    write_pods(&mut all, &views);
    let active: Vec<&PodView> = views.iter().filter(|view| !view.has_ended()).collect();
    write_volume_counts(&mut all, context, &active).await;
    write_claims(&mut all, endpoints, &active).await;
    response::text(
        StatusCode::OK,
        all.into_text() + &METRICS.render() + &support::panics::metrics(),
    )
}

fn write_node(all: &mut Exposition, context: &Context) {
    all.gauge(
        "kubelet_node_name",
        &Labels::new(&[("node", &context.config.node_name)]),
        1,
    );
    let mut numbers = KUBELET_VERSION.trim_start_matches('v').split('.');
    let build = Labels::new(&[
        ("compiler", "rustc"),
        ("git_version", KUBELET_VERSION),
        ("major", numbers.next().unwrap_or_default()),
        ("minor", numbers.next().unwrap_or_default()),
        ("platform", &format!("linux/{}", context.host_facts.architecture)),
    ]);
    all.gauge("kubernetes_build_info", &build, 1);
    if context.config.ca_pem.is_none() {
        return;
    }
    for (purpose, name) in [
        (Purpose::Client, "kubelet_certificate_manager_client_ttl_seconds"),
        (Purpose::Serving, "kubelet_certificate_manager_server_ttl_seconds"),
    ] {
        if let Some(expiry) = Certificates::new(&context.config, &context.env, purpose).expiry() {
            all.gauge(
                name,
                &Labels::default(),
                expiry.duration_since(context.now()).as_secs(),
            );
        }
    }
}

fn write_pods(all: &mut Exposition, views: &[PodView]) {
    let running = views
        .iter()
        .filter(|view| view.observed.ready_sandbox().is_some());
    all.gauge("kubelet_running_pods", &Labels::default(), running.count());
    for (state, name) in [
        (ContainerState::Created, "created"),
        (ContainerState::Running, "running"),
        (ContainerState::Exited, "exited"),
        (ContainerState::Unknown, "unknown"),
    ] {
        let containers = views.iter().flat_map(|view| &view.observed.containers);
        let count = containers.filter(|container| container.state == state).count();
        all.gauge(
            "kubelet_running_containers",
            &Labels::new(&[("container_state", name)]),
            count,
        );
    }
}

async fn write_volume_counts(all: &mut Exposition, context: &Context, views: &[&PodView]) {
    let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for view in views {
        let mounted = mounted_volumes(context, &context.pod_dir(&view.model.uid)).await;
        for volume in nodeagent_core::used_volumes(&view.model) {
            let mounted = mounted.get(&volume.name);
            let plugin = volume_plugin(volume, mounted);
            *counts.entry((plugin, "desired_state_of_world")).or_default() += 1;
            *counts.entry((plugin, "actual_state_of_world")).or_default() += usize::from(mounted.is_some());
        }
    }
    for ((plugin, state), count) in counts {
        all.gauge(
            "volume_manager_total_volumes",
            &Labels::new(&[("plugin_name", plugin), ("state", state)]),
            count,
        );
    }
}

async fn write_claims(all: &mut Exposition, endpoints: &Endpoints, views: &[&PodView]) {
    let disks = &endpoints.statistics.disks;
    disks.prune();
    let has_claims = |view: &PodView| {
        view.model
            .volumes()
            .any(|volume| claim_name(&view.model, volume).is_some())
    };
    let views: Vec<&PodView> = views.iter().copied().filter(|view| has_claims(view)).collect();
    let volumes: Vec<_> = views
        .iter()
        .map(|view| disks.volumes(&endpoints.context, view, true))
        .collect();
    // Several pods may use one claim.
    let mut claims = BTreeMap::new();
    for (view, volumes) in views.iter().zip(join_all(volumes).await) {
        for volume in volumes {
            let claim = volume.claim.unwrap_or_default();
            let labels = Labels::new(&[
                ("namespace", &view.model.namespace),
                ("persistentvolumeclaim", &claim),
            ]);
            claims.insert(labels, volume.measured);
        }
    }
    for (labels, measured) in claims {
        for (name, value) in [
            (
                "kubelet_volume_stats_capacity_bytes",
                measured.disk.space.capacity,
            ),
            (
                "kubelet_volume_stats_available_bytes",
                measured.disk.space.available,
            ),
            ("kubelet_volume_stats_used_bytes", measured.used.bytes),
            ("kubelet_volume_stats_inodes", measured.disk.inodes.capacity),
            ("kubelet_volume_stats_inodes_free", measured.disk.inodes.available),
            ("kubelet_volume_stats_inodes_used", measured.used.inodes),
        ] {
            all.gauge(name, &labels, value);
        }
    }
}

/// Serves the number of runs of each probe, by result.
pub(in crate::endpoints) fn probe_metrics(endpoints: &Endpoints) -> Response {
    let mut all = Exposition::default();
    for view in endpoints.pods.views() {
        let model = &view.model;
        for ((container, kind, result), count) in endpoints.context.probes.for_pod(&model.uid) {
            let labels = Labels::new(&[
                ("container", &container),
                ("namespace", &model.namespace),
                ("pod", &model.name),
                ("pod_uid", &model.uid),
                ("probe_type", kind.title()),
                ("result", result),
            ]);
            all.counter("prober_probe_total", &labels, count);
        }
    }
    response::metrics(all)
}
