//! Serves `/metrics/resource`, which metrics-server reads
//! (`pkg/kubelet/metrics/collectors/resource_metrics.go`).

use super::{running_pods, seconds};
use crate::endpoints::Endpoints;
use crate::endpoints::response::{self, Response};
use support::metrics::{Exposition, Labels};

pub(in crate::endpoints) async fn resource_metrics(endpoints: &Endpoints) -> Response {
    let pods = match running_pods(endpoints).await {
        Ok(pods) => pods,
        Err(failure) => return failure,
    };
    let context = &endpoints.context;
    let load = context.host.load().await;
    let used = context.host_facts.memory_bytes - load.memory_available_bytes;
    let mut all = Exposition::default();
    all.counter(
        "node_cpu_usage_seconds_total",
        &Labels::default(),
        seconds(load.cpu_nanoseconds),
    );
    all.gauge("node_memory_working_set_bytes", &Labels::default(), used);
    for pod in &pods {
        let pod_labels = [
            ("namespace", pod.view.model.namespace.as_str()),
            ("pod", &pod.view.model.name),
        ];
        let labels = Labels::new(&pod_labels);
        all.counter(
            "pod_cpu_usage_seconds_total",
            &labels,
            seconds(pod.sum(|c| c.cpu_nanoseconds)),
        );
        all.gauge(
            "pod_memory_working_set_bytes",
            &labels,
            pod.sum(|c| c.working_set_bytes),
        );
        for (container, usage) in &pod.containers {
            let labels = Labels::new(&[("container", &container.name), pod_labels[0], pod_labels[1]]);
            all.counter(
                "container_cpu_usage_seconds_total",
                &labels,
                seconds(usage.cpu_nanoseconds),
            );
            all.gauge(
                "container_memory_working_set_bytes",
                &labels,
                usage.working_set_bytes,
            );
            if let Some(at) = container.started_at {
                all.gauge("container_start_time_seconds", &labels, at.as_second());
            }
        }
    }
    response::metrics(all)
}
