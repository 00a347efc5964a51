//! Metrics of the controllers' queues, with upstream's names
//! (`component-base/metrics/prometheus/workqueue/metrics.go`, 1.36).

use kubeclient::QueueMeters;
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, Registry};
use std::time::Duration;

/// The metric label that holds the controller's name.
const LABELS: [&str; 1] = ["name"];

#[derive(Clone)]
pub struct QueueMetrics {
    adds: IntCounterVec,
    depth: IntGaugeVec,
    waits: HistogramVec,
    duration: HistogramVec,
    retries: IntCounterVec,
}

impl QueueMetrics {
    /// # Errors
    /// Fails if `registry` already contains these metrics.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let depth = Opts::new("workqueue_depth", "Current depth of workqueue");
        let adds = Opts::new(
            "workqueue_adds_total",
            "Total number of adds handled by workqueue",
        );
        let waits = HistogramOpts::new(
            "workqueue_queue_duration_seconds",
            "How long in seconds an item stays in workqueue before being requested.",
        );
        let buckets = prometheus::exponential_buckets(1e-8, 10.0, 10)?;
        let duration = HistogramOpts::new(
            "workqueue_work_duration_seconds",
            "How long in seconds processing an item from workqueue takes.",
        );
        let retries = Opts::new(
            "workqueue_retries_total",
            "Total number of retries handled by workqueue",
        );
        let metrics = Self {
            depth: IntGaugeVec::new(depth, &LABELS)?,
            adds: IntCounterVec::new(adds, &LABELS)?,
            waits: HistogramVec::new(waits.buckets(buckets.clone()), &LABELS)?,
            duration: HistogramVec::new(duration.buckets(buckets), &LABELS)?,
            retries: IntCounterVec::new(retries, &LABELS)?,
        };
        registry.register(Box::new(metrics.adds.clone()))?;
        registry.register(Box::new(metrics.waits.clone()))?;
        registry.register(Box::new(metrics.depth.clone()))?;
        registry.register(Box::new(metrics.duration.clone()))?;
        registry.register(Box::new(metrics.retries.clone()))?;
        Ok(metrics)
    }

    pub(super) fn for_queue(&self, controller: &str) -> QueueMeters {
        QueueMeters {
            adds: self.adds.with_label_values(&[controller]),
            depth: self.depth.with_label_values(&[controller]),
            waits: self.waits.with_label_values(&[controller]),
        }
    }

    pub(super) fn processed(&self, controller: &str, took: Duration) {
        let duration = self.duration.with_label_values(&[controller]);
        duration.observe(took.as_secs_f64());
    }

    pub(super) fn retried(&self, controller: &str) {
        self.retries.with_label_values(&[controller]).inc();
    }
}
