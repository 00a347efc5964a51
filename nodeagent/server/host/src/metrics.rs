//! The metrics that the agent records while it works, under the names and with the buckets of the kubelet and
//! kube-proxy (`pkg/kubelet/metrics`, `pkg/volume/util/metrics.go` and `pkg/proxy/metrics` of
//! Kubernetes 1.36).
//!
//! They belong to the process, as upstream. What is measured at a scrape is in `endpoints/`.

use nodeagent_core::Signal;
use prometheus::core::Collector;
use prometheus::{
    DEFAULT_BUCKETS, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry,
    TextEncoder,
};
use std::sync::LazyLock;
use tokio::time::Instant;

const VALID: &str = "the metric's name and buckets are valid, and it is registered once";
const POD_START_BUCKETS: [f64; 25] = [
    0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0, 300.0, 360.0,
    480.0, 600.0, 900.0, 1200.0, 1800.0, 2700.0, 3600.0,
];
const STORAGE_BUCKETS: [f64; 13] = [
    0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0,
];

pub static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::new);

pub struct Metrics {
    registry: Registry,
    proxy_registry: Registry,
    pub runtime_operations: IntCounterVec,
    pub runtime_errors: IntCounterVec,
    pub runtime_durations: HistogramVec,
    pub relist_duration: Histogram,
    pub relist_interval: Histogram,
    pub pod_start: Histogram,
    pub pod_worker: HistogramVec,
    pub cgroup_operations: HistogramVec,
    pub storage_operations: HistogramVec,
    pub terminated_containers: IntCounterVec,
    pub evictions: IntCounterVec,
    pub preemptions: IntCounterVec,
    pub dns_queries: IntCounterVec,
    pub dns_upstream_failures: IntCounterVec,
    pub client_renewal_errors: IntCounter,
    pub server_renewal_errors: IntCounter,
    pub proxy_syncs: HistogramVec,
}

impl Metrics {
    fn new() -> Self {
        let registry = Registry::new();
        let proxy_registry = Registry::new();
        let counter = |name: &str, help: &str| register(&registry, IntCounter::new(name, help));
        let counters = |name: &str, help: &str, labels: &[&str]| {
            register(&registry, IntCounterVec::new(Opts::new(name, help), labels))
        };
        let options = |name: &str, help: &str, buckets: &[f64]| {
            HistogramOpts::new(name, help).buckets(buckets.to_vec())
        };
        let histogram = |options| register(&registry, Histogram::with_opts(options));
        let histograms = |options, labels: &[&str]| register(&registry, HistogramVec::new(options, labels));
        let exponential =
            |first, factor, count| prometheus::exponential_buckets(first, factor, count).expect(VALID);
        let operation = &["operation_type"];
        let metrics = Self {
            runtime_operations: counters(
                "kubelet_runtime_operations_total",
                "Calls to the container runtime.",
                operation,
            ),
            runtime_errors: counters(
                "kubelet_runtime_operations_errors_total",
                "Calls to the container runtime that failed.",
                operation,
            ),
            runtime_durations: histograms(
                options(
                    "kubelet_runtime_operations_duration_seconds",
                    "The duration of calls to the container runtime.",
                    &exponential(0.005, 2.5, 14),
                ),
                operation,
            ),
            relist_duration: histogram(options(
                "kubelet_pleg_relist_duration_seconds",
                "The time to list all containers and to notify the pods that have changed.",
                DEFAULT_BUCKETS,
            )),
            relist_interval: histogram(options(
                "kubelet_pleg_relist_interval_seconds",
                "The time between two lists of all containers.",
                DEFAULT_BUCKETS,
            )),
            pod_start: histogram(options(
                "kubelet_pod_start_duration_seconds",
                "The time from first seeing a pod until it runs.",
                &POD_START_BUCKETS,
            )),
            pod_worker: histograms(
                options(
                    "kubelet_pod_worker_duration_seconds",
                    "The duration of the actions for pods.",
                    DEFAULT_BUCKETS,
                ),
                operation,
            ),
            cgroup_operations: histograms(
                options(
                    "kubelet_cgroup_manager_duration_seconds",
                    "The time to create, update or destroy a cgroup.",
                    DEFAULT_BUCKETS,
                ),
                operation,
            ),
            storage_operations: histograms(
                options(
                    "storage_operation_duration_seconds",
                    "The time to set up a volume.",
                    &STORAGE_BUCKETS,
                ),
                &["volume_plugin", "operation_name", "status", "migrated"],
            ),
            terminated_containers: counters(
                "kubelet_terminated_containers_total",
                "Containers that have ended.",
                &["container_type", "exit_code", "reason"],
            ),
            evictions: counters(
                "kubelet_evictions",
                "Pods that the node has evicted.",
                &["eviction_signal"],
            ),
            preemptions: counters(
                "kubelet_preemptions",
                "Pods that the node has ended to admit a critical pod.",
                &["preemption_signal"],
            ),
            dns_queries: counters(
                "trireme_dns_queries_total",
                "Queries to cluster DNS.",
                &["outcome"],
            ),
            dns_upstream_failures: counters(
                "trireme_dns_upstream_failures_total",
                "Attempts to which an upstream name server didn't respond in time.",
                &["server"],
            ),
            client_renewal_errors: counter(
                "kubelet_certificate_manager_client_expiration_renew_errors",
                "Failures to renew the node's client certificate.",
            ),
            server_renewal_errors: counter(
                "kubelet_server_expiration_renew_errors",
                "Failures to renew the node's serving certificate.",
            ),
            proxy_syncs: register(
                &proxy_registry,
                HistogramVec::new(
                    options(
                        "kubeproxy_sync_proxy_rules_duration_seconds",
                        "The time to bring the rules for Services up to date.",
                        &exponential(0.001, 2.0, 15),
                    ),
                    &["ip_family"],
                ),
            ),
            registry,
            proxy_registry,
        };
        // A rate misses the first eviction unless the counter was 0 before.
        for signal in Signal::ALL {
            metrics.evictions.with_label_values(&[signal.name()]).inc_by(0);
        }
        metrics
    }

    /// Renders all of these metrics, and those of the process and its API clients.
    pub fn render(&self) -> String {
        encode(&[
            &self.registry,
            &self.proxy_registry,
            prometheus::default_registry(),
        ])
    }

    pub fn render_proxy(&self) -> String {
        encode(&[&self.proxy_registry])
    }
}

/// Records the time since `began` in the histogram with these label values.
pub fn observe_since(histograms: &HistogramVec, labels: &[&str], began: Instant) {
    let histogram = histograms.with_label_values(labels);
    histogram.observe(began.elapsed().as_secs_f64());
}

fn register<C: Collector + Clone + 'static>(registry: &Registry, collector: prometheus::Result<C>) -> C {
    let collector = collector.expect(VALID);
    registry.register(Box::new(collector.clone())).expect(VALID);
    collector
}

fn encode(registries: &[&Registry]) -> String {
    let families: Vec<_> = registries.iter().flat_map(|registry| registry.gather()).collect();
    TextEncoder::new().encode_to_string(&families).unwrap_or_default()
}
