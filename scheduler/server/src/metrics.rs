//! Metrics with upstream's names (`pkg/scheduler/metrics/metrics.go`, 1.36).

use prometheus::{Histogram, HistogramOpts, IntCounterVec, IntGauge, Opts, Registry};
use std::time::Duration;

#[derive(Clone)]
pub(crate) struct Metrics {
    attempts: IntCounterVec,
    duration: Histogram,
    pending: IntGauge,
}

impl Metrics {
    /// # Errors
    /// Fails if `registry` already contains these metrics.
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let attempts = Opts::new(
            "scheduler_schedule_attempts_total",
            "Number of attempts to schedule pods, by the result.",
        );
        let duration = HistogramOpts::new(
            "scheduler_scheduling_algorithm_duration_seconds",
            "Scheduling algorithm latency in seconds",
        );
        let metrics = Self {
            attempts: IntCounterVec::new(attempts, &["result"])?,
            duration: Histogram::with_opts(
                duration.buckets(prometheus::exponential_buckets(0.001, 2.0, 15)?),
            )?,
            pending: IntGauge::new("scheduler_pending_pods", "Number of pending pods.")?,
        };
        registry.register(Box::new(metrics.attempts.clone()))?;
        registry.register(Box::new(metrics.duration.clone()))?;
        registry.register(Box::new(metrics.pending.clone()))?;
        Ok(metrics)
    }

    pub(crate) fn attempted(&self, fits: bool, took: Duration) {
        let result = if fits { "scheduled" } else { "unschedulable" };
        self.attempts.with_label_values(&[result]).inc();
        self.duration.observe(took.as_secs_f64());
    }

    pub(crate) fn set_pending(&self, pods: usize) {
        self.pending.set(i64::try_from(pods).unwrap_or(i64::MAX));
    }
}
