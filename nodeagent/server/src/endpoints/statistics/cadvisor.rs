//! Serves `/metrics/cadvisor`: the metrics of running containers, with cAdvisor's names and labels.

use super::{RunningPod, running_pods, seconds};
use crate::endpoints::Endpoints;
use crate::endpoints::response::{self, Response};
use nodeagent_core::{LinuxResources, linux_resources};
use nodeagent_server_host::host::{CgroupStatistics, DeviceIo, Traffic};
use nodeagent_server_runtime::runtime::ContainerUsage;
use support::metrics::{Exposition, Labels};

pub(in crate::endpoints) async fn container_metrics(endpoints: &Endpoints) -> Response {
    let pods = match running_pods(endpoints).await {
        Ok(pods) => pods,
        Err(failure) => return failure,
    };
    let context = &endpoints.context;
    let mut all = Exposition::default();
    all.gauge("machine_cpu_cores", &Labels::default(), context.host_facts.cpus);
    all.gauge(
        "machine_memory_bytes",
        &Labels::default(),
        context.host_facts.memory_bytes,
    );
    let node = context.node_info();
    let now = context.now().as_second();
    for pod in &pods {
        let cgroups = pod.cgroups(context).await;
        for (container, usage) in &pod.containers {
            let cgroup = cgroups.0.get(&container.id);
            let labels = labels(pod, &container.name, &container.id, &container.image, cgroup);
            write_usage(&mut all, &labels, usage);
            all.gauge("container_last_seen", &labels, now);
            if let Some(spec) = pod.view.model.container(&container.name) {
                write_spec(&mut all, &labels, &linux_resources(&pod.view.model, spec, &node));
            }
            if let Some(at) = container.started_at {
                all.gauge("container_start_time_seconds", &labels, at.as_second());
            }
            if let Some(cgroup) = cgroup {
                write_cgroup(&mut all, &labels, cgroup);
            }
        }
        // The containers share the network, so it is reported once, for the sandbox.
        let id = pod.sandbox_id();
        let image = &context.config.containerd.pause_image;
        let sandbox = labels(pod, "", id, image, cgroups.0.get(id));
        for (name, (received, transmitted)) in cgroups.for_network(id).iter().flat_map(|c| &c.interfaces) {
            let labels = sandbox.with("interface", name);
            write_traffic(&mut all, &labels, "receive", received);
            write_traffic(&mut all, &labels, "transmit", transmitted);
        }
    }
    response::metrics(all)
}

fn labels(
    pod: &RunningPod,
    container: &str,
    id: &str,
    image: &str,
    cgroup: Option<&CgroupStatistics>,
) -> Labels {
    Labels::new(&[
        ("container", container),
        ("id", cgroup.map_or(id, |cgroup| &cgroup.path)),
        ("image", image),
        ("name", id),
        ("namespace", &pod.view.model.namespace),
        ("pod", &pod.view.model.name),
    ])
}

fn write_usage(all: &mut Exposition, labels: &Labels, usage: &ContainerUsage) {
    all.counter(
        "container_cpu_usage_seconds_total",
        &labels.with("cpu", "total"),
        seconds(usage.cpu_nanoseconds),
    );
    all.gauge(
        "container_memory_working_set_bytes",
        labels,
        usage.working_set_bytes,
    );
    all.gauge("container_memory_usage_bytes", labels, usage.usage_bytes);
    all.gauge("container_memory_rss", labels, usage.rss_bytes);
    all.gauge("container_fs_usage_bytes", labels, usage.writable_bytes);
}

fn write_spec(all: &mut Exposition, labels: &Labels, resources: &LinuxResources) {
    all.gauge("container_spec_cpu_period", labels, resources.cpu_period_us);
    all.gauge("container_spec_cpu_shares", labels, resources.cpu_shares);
    if resources.cpu_quota_us > 0 {
        all.gauge("container_spec_cpu_quota", labels, resources.cpu_quota_us);
    }
    all.gauge(
        "container_spec_memory_limit_bytes",
        labels,
        resources.memory_limit_bytes,
    );
}

fn write_cgroup(all: &mut Exposition, labels: &Labels, cgroup: &CgroupStatistics) {
    if let Some(cpu) = cgroup.throttling {
        all.counter("container_cpu_cfs_periods_total", labels, cpu.periods);
        all.counter(
            "container_cpu_cfs_throttled_periods_total",
            labels,
            cpu.throttled_periods,
        );
        all.counter(
            "container_cpu_cfs_throttled_seconds_total",
            labels,
            seconds(cpu.throttled_nanoseconds),
        );
    }
    for (name, value) in [
        ("container_memory_cache", cgroup.cache_bytes),
        ("container_memory_swap", cgroup.swap_bytes),
        ("container_threads", cgroup.threads),
    ] {
        if let Some(value) = value {
            all.gauge(name, labels, value);
        }
    }
    if let Some(count) = cgroup.oom_kills {
        all.counter("container_oom_events_total", labels, count);
    }
    for (device, io) in &cgroup.devices {
        write_io(all, &labels.with("device", device), io);
    }
}

fn write_io(all: &mut Exposition, labels: &Labels, io: &DeviceIo) {
    all.counter("container_fs_reads_total", labels, io.reads);
    all.counter("container_fs_writes_total", labels, io.writes);
    all.counter("container_fs_reads_bytes_total", labels, io.read_bytes);
    all.counter("container_fs_writes_bytes_total", labels, io.written_bytes);
}

fn write_traffic(all: &mut Exposition, labels: &Labels, direction: &str, traffic: &Traffic) {
    for (unit, count) in [
        ("bytes", traffic.bytes),
        ("packets", traffic.packets),
        ("errors", traffic.errors),
        ("packets_dropped", traffic.dropped),
    ] {
        all.counter(
            &format!("container_network_{direction}_{unit}_total"),
            labels,
            count,
        );
    }
}
