//! Serves the resource usage of the node and its pods: `/stats/summary` and the metrics endpoints.

use super::Endpoints;
use super::response::{self, Response};
use crate::runtime::ContainerUsage;
use http::StatusCode;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Serves `/stats/summary` with the fields of `pkg/kubelet/apis/stats/v1alpha1` that metrics servers read.
pub(super) async fn summary(endpoints: &Endpoints) -> Response {
    let context = &endpoints.context;
    let usage = match context.runtime.usage().await {
        Ok(usage) => usage,
        Err(error) => return response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    let load = context.host.load().await;
    let now = context.now().to_string();
    let mut pods: BTreeMap<String, Vec<&ContainerUsage>> = BTreeMap::new();
    for container in &usage {
        pods.entry(container.pod_uid.clone()).or_default().push(container);
    }
    let pods: Vec<Value> = pods
        .values()
        .filter_map(|containers| {
            let first = containers.first()?;
            let sum =
                |value: fn(&ContainerUsage) -> u64| -> u64 { containers.iter().map(|c| value(c)).sum() };
            Some(json!({
                "podRef": {"name": first.pod_name, "namespace": first.pod_namespace, "uid": first.pod_uid},
                "cpu": {"time": now, "usageCoreNanoSeconds": sum(|c| c.cpu_nanoseconds)},
                "memory": {"time": now, "workingSetBytes": sum(|c| c.working_set_bytes),
                    "usageBytes": sum(|c| c.usage_bytes), "rssBytes": sum(|c| c.rss_bytes)},
                "containers": containers.iter().map(|c| container_stats(c)).collect::<Vec<_>>(),
            }))
        })
        .collect();
    let cpu = load.cpu_nanoseconds;
    let used = context.host_facts.memory_bytes - load.memory_available_bytes;
    response::json(&json!({
        "node": {
            "nodeName": context.config.node_name,
            "cpu": {"time": now, "usageCoreNanoSeconds": cpu},
            "memory": {"time": now, "availableBytes": load.memory_available_bytes,
                "workingSetBytes": used, "usageBytes": used},
            "fs": {"time": now, "availableBytes": load.node_disk.space.available,
                "capacityBytes": load.node_disk.space.capacity,
                "usedBytes": load.node_disk.space.capacity - load.node_disk.free_bytes},
        },
        "pods": pods,
    }))
}

fn container_stats(usage: &ContainerUsage) -> Value {
    let time = time(usage.timestamp_ns);
    json!({
        "name": usage.name,
        "cpu": {"time": time, "usageCoreNanoSeconds": usage.cpu_nanoseconds},
        "memory": {"time": time, "workingSetBytes": usage.working_set_bytes,
            "usageBytes": usage.usage_bytes, "rssBytes": usage.rss_bytes},
        "rootfs": {"time": time, "usedBytes": usage.writable_bytes},
    })
}

fn time(nanoseconds: i64) -> String {
    Timestamp::from_nanosecond(i128::from(nanoseconds))
        .unwrap_or_default()
        .to_string()
}

/// Serves `/metrics`: the agent's own metrics.
pub(super) fn metrics(endpoints: &Endpoints) -> Response {
    let views = endpoints.pods.views();
    let running = views
        .iter()
        .flat_map(|v| &v.observed.containers)
        .filter(|c| c.is_running())
        .count();
    let pods = views
        .iter()
        .filter(|v| v.observed.ready_sandbox().is_some())
        .count();
    let text = format!(
        "# HELP kubelet_running_pods Number of pods that have a running pod sandbox\n\
         # TYPE kubelet_running_pods gauge\nkubelet_running_pods {pods}\n\
         # HELP kubelet_running_containers Number of containers currently running\n\
         # TYPE kubelet_running_containers gauge\n\
         kubelet_running_containers{{container_state=\"running\"}} {running}\n"
    );
    response::text(StatusCode::OK, text + &support::panics::metrics())
}

/// Serves `/metrics/resource`, which metrics-server reads.
pub(super) async fn resource_metrics(endpoints: &Endpoints) -> Response {
    let context = &endpoints.context;
    let usage = match context.runtime.usage().await {
        Ok(usage) => usage,
        Err(error) => return response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    let load = context.host.load().await;
    let cpu = load.cpu_nanoseconds;
    let used = context.host_facts.memory_bytes - load.memory_available_bytes;
    let mut text = format!(
        "# TYPE node_cpu_usage_seconds_total counter\nnode_cpu_usage_seconds_total {}\n\
         # TYPE node_memory_working_set_bytes gauge\nnode_memory_working_set_bytes {used}\n\
         # TYPE container_cpu_usage_seconds_total counter\n",
        seconds(cpu)
    );
    let labels = |c: &ContainerUsage| {
        format!(
            "{{container=\"{}\",namespace=\"{}\",pod=\"{}\"}}",
            c.name, c.pod_namespace, c.pod_name
        )
    };
    // Writing to a string cannot fail.
    for container in &usage {
        let value = seconds(container.cpu_nanoseconds);
        let _ = writeln!(
            text,
            "container_cpu_usage_seconds_total{} {value}",
            labels(container)
        );
    }
    text.push_str("# TYPE container_memory_working_set_bytes gauge\n");
    for container in &usage {
        let value = container.working_set_bytes;
        let _ = writeln!(
            text,
            "container_memory_working_set_bytes{} {value}",
            labels(container)
        );
    }
    response::text(StatusCode::OK, text)
}

/// Serves `/metrics/cadvisor`: the container metrics that Kubernetes dashboards use, under cAdvisor's names.
pub(super) async fn container_metrics(endpoints: &Endpoints) -> Response {
    let context = &endpoints.context;
    let usage = match context.runtime.usage().await {
        Ok(usage) => usage,
        Err(error) => return response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    let views = endpoints.pods.views();
    let observed = |usage: &ContainerUsage| {
        let view = views.iter().find(|view| view.model.uid == usage.pod_uid)?;
        view.observed
            .containers
            .iter()
            .find(|c| c.id == usage.container_id)
    };
    let labels: Vec<String> = usage
        .iter()
        .map(|c| {
            let image = observed(c).map(|c| c.image.clone()).unwrap_or_default();
            format!(
                "container=\"{}\",id=\"{}\",image=\"{image}\",name=\"{1}\",namespace=\"{}\",pod=\"{}\"",
                c.name, c.container_id, c.pod_namespace, c.pod_name
            )
        })
        .collect();
    let mut text = format!(
        "# TYPE machine_cpu_cores gauge\nmachine_cpu_cores {}\n\
         # TYPE machine_memory_bytes gauge\nmachine_memory_bytes {}\n",
        context.host_facts.cpus, context.host_facts.memory_bytes
    );
    let mut family = |name: &str, kind: &str, more: &str, value: &dyn Fn(&ContainerUsage) -> Option<f64>| {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "# TYPE {name} {kind}");
        for (usage, labels) in usage.iter().zip(&labels) {
            if let Some(value) = value(usage) {
                let _ = writeln!(text, "{name}{{{labels}{more}}} {value}");
            }
        }
    };
    let cpu = |c: &ContainerUsage| Some(seconds(c.cpu_nanoseconds));
    family(
        "container_cpu_usage_seconds_total",
        "counter",
        ",cpu=\"total\"",
        &cpu,
    );
    type Bytes = fn(&ContainerUsage) -> u64;
    let gauges: [(&str, Bytes); 4] = [
        ("container_memory_working_set_bytes", |c| c.working_set_bytes),
        ("container_memory_usage_bytes", |c| c.usage_bytes),
        ("container_memory_rss", |c| c.rss_bytes),
        ("container_fs_usage_bytes", |c| c.writable_bytes),
    ];
    for (name, bytes) in gauges {
        family(name, "gauge", "", &|c| Some(number(bytes(c))));
    }
    let started = |c: &ContainerUsage| {
        let at = observed(c)?.started_at?.as_second();
        Some(number(u64::try_from(at).ok()?))
    };
    family("container_start_time_seconds", "gauge", "", &started);
    response::text(StatusCode::OK, text)
}

/// Serves `/metrics/probes`: the number of runs of each probe, by result.
pub(super) fn probe_metrics(endpoints: &Endpoints) -> Response {
    let mut text = "# HELP prober_probe_total Cumulative number of a liveness, readiness or startup probe for a container \
                    by result.\n# TYPE prober_probe_total counter\n"
        .to_owned();
    for view in endpoints.pods.views() {
        let model = &view.model;
        for ((container, kind, result), count) in endpoints.context.probes.of_pod(&model.uid) {
            let _ = writeln!(
                text,
                "prober_probe_total{{container=\"{container}\",namespace=\"{}\",pod=\"{}\",pod_uid=\"{}\",\
                 probe_type=\"{}\",result=\"{result}\"}} {count}",
                model.namespace,
                model.name,
                model.uid,
                kind.title()
            );
        }
    }
    response::text(StatusCode::OK, text)
}

#[allow(clippy::cast_precision_loss)]
fn number(value: u64) -> f64 {
    value as f64
}

#[allow(clippy::cast_precision_loss)]
fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}
