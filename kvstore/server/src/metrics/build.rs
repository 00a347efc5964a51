//! Creates and registers metrics.

use prometheus::core::Collector;
use prometheus::process_collector::ProcessCollector;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    exponential_buckets,
};

/// The reason why creating and registering a metric can't fail.
const LITERAL: &str = "names and labels are literals, each registered once";

/// The buckets of a histogram: `count` upper bounds that begin at `start`, each twice the previous one.
#[derive(Clone, Copy)]
pub struct Buckets {
    start: f64,
    count: usize,
}

impl Buckets {
    pub const fn doubling(start: f64, count: usize) -> Self {
        Self { start, count }
    }
}

/// etcd's buckets for the disk: 1 ms to 8 s.
pub const DISK: Buckets = Buckets::doubling(0.001, 14);

/// A registry under construction.
#[derive(Default)]
pub struct Builder {
    registry: Registry,
}

impl Builder {
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Registers the metrics of the process: memory, CPU time and file descriptors.
    pub fn register_process(&self, process: ProcessCollector) {
        self.registry.register(Box::new(process)).expect(LITERAL);
    }

    fn register<C: Collector + Clone + 'static>(&self, collector: C) -> C {
        let shared = Box::new(collector.clone());
        self.registry.register(shared).expect(LITERAL);
        collector
    }

    pub fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.register(IntCounter::new(name, help).expect(LITERAL))
    }

    pub fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.register(IntCounterVec::new(Opts::new(name, help), labels).expect(LITERAL))
    }

    pub fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.register(IntGauge::new(name, help).expect(LITERAL))
    }

    pub fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.register(IntGaugeVec::new(Opts::new(name, help), labels).expect(LITERAL))
    }

    pub fn histogram(&self, name: &str, help: &str, buckets: Buckets) -> Histogram {
        self.register(Histogram::with_opts(histogram(name, help, buckets)).expect(LITERAL))
    }

    /// Creates histograms with the default buckets of Prometheus: 5 ms to 10 s.
    pub fn default_histograms(&self, name: &str, help: &str, labels: &[&str]) -> HistogramVec {
        self.register(HistogramVec::new(HistogramOpts::new(name, help), labels).expect(LITERAL))
    }

    pub fn histograms(&self, name: &str, help: &str, buckets: Buckets, labels: &[&str]) -> HistogramVec {
        self.register(HistogramVec::new(histogram(name, help, buckets), labels).expect(LITERAL))
    }
}

fn histogram(name: &str, help: &str, buckets: Buckets) -> HistogramOpts {
    let bounds = exponential_buckets(buckets.start, 2.0, buckets.count).expect(LITERAL);
    HistogramOpts::new(name, help).buckets(bounds)
}
