//! Metrics with upstream's names and buckets (`pkg/scheduler/metrics/metrics.go`, 1.36).

use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounterVec, IntGauge, Opts, Registry, exponential_buckets,
};
use std::time::Duration;
use tokio::time::Instant;

/// Higher numbers of attempts share one label value.
const MAX_ATTEMPTS: u32 = 15;

#[derive(Clone)]
pub(crate) struct Metrics {
    attempts: IntCounterVec,
    algorithm: Histogram,
    attempt_duration: HistogramVec,
    pod_duration: HistogramVec,
    pod_attempts: Histogram,
    pending: IntGauge,
}

/// When an attempt to schedule a pod began, and which attempt it is.
#[derive(Clone, Copy)]
pub(crate) struct Timing {
    pub began: Instant,
    pub first_began: Instant,
    pub number: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptResult {
    Scheduled,
    Unschedulable,
    Error,
}

impl Metrics {
    /// # Errors
    /// Fails if `registry` already contains these metrics.
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let doubling = |name: &str, help: &str, first, count| {
            exponential_buckets(first, 2.0, count)
                .map(|buckets| HistogramOpts::new(name, help).buckets(buckets))
        };
        let attempts = Opts::new(
            "scheduler_schedule_attempts_total",
            "Number of attempts to schedule pods, by the result.",
        );
        let help = "The time to choose a node for a pod.";
        let algorithm = doubling("scheduler_scheduling_algorithm_duration_seconds", help, 0.001, 15)?;
        let help = "The duration of an attempt to schedule a pod, including its binding.";
        let attempt_duration = doubling("scheduler_scheduling_attempt_duration_seconds", help, 0.001, 15)?;
        let help = "The time from the first attempt to schedule a pod until it is bound.";
        let pod_duration = doubling("scheduler_pod_scheduling_sli_duration_seconds", help, 0.01, 20)?;
        let help = "The number of attempts that a bound pod has needed.";
        let pod_attempts = doubling("scheduler_pod_scheduling_attempts", help, 1.0, 5)?;
        let metrics = Self {
            attempts: IntCounterVec::new(attempts, &["result", "profile"])?,
            algorithm: Histogram::with_opts(algorithm)?,
            attempt_duration: HistogramVec::new(attempt_duration, &["result", "profile"])?,
            pod_duration: HistogramVec::new(pod_duration, &["attempts"])?,
            pod_attempts: Histogram::with_opts(pod_attempts)?,
            pending: IntGauge::new("scheduler_pending_pods", "Number of pending pods.")?,
        };
        registry.register(Box::new(metrics.attempts.clone()))?;
        registry.register(Box::new(metrics.algorithm.clone()))?;
        registry.register(Box::new(metrics.attempt_duration.clone()))?;
        registry.register(Box::new(metrics.pod_duration.clone()))?;
        registry.register(Box::new(metrics.pod_attempts.clone()))?;
        registry.register(Box::new(metrics.pending.clone()))?;
        Ok(metrics)
    }

    /// Records the time that filtering and scoring took.
    pub(crate) fn decided(&self, took: Duration) {
        self.algorithm.observe(took.as_secs_f64());
    }

    /// Records the end of an attempt. `profile` is the name of the scheduler.
    pub(crate) fn attempted(&self, profile: &str, result: AttemptResult, timing: Timing) {
        let name = match result {
            AttemptResult::Scheduled => "scheduled",
            AttemptResult::Unschedulable => "unschedulable",
            AttemptResult::Error => "error",
        };
        self.attempts.with_label_values(&[name, profile]).inc();
        let duration = self.attempt_duration.with_label_values(&[name, profile]);
        duration.observe(timing.began.elapsed().as_secs_f64());
        if result == AttemptResult::Scheduled {
            let attempts = match timing.number {
                MAX_ATTEMPTS.. => format!("{MAX_ATTEMPTS}+"),
                number => number.to_string(),
            };
            let duration = self.pod_duration.with_label_values(&[attempts]);
            duration.observe(timing.first_began.elapsed().as_secs_f64());
            self.pod_attempts.observe(f64::from(timing.number));
        }
    }

    pub(crate) fn set_pending(&self, pods: usize) {
        self.pending.set(i64::try_from(pods).unwrap_or(i64::MAX));
    }
}
