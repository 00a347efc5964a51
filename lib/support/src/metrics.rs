//! Hands values that their owner keeps, or measures at a scrape, to the crate `prometheus`.
//!
//! Metrics that exist only to be scraped belong in a `prometheus::Registry`. But much is counted anyway,
//! under a lock that a request already holds, or describes objects that come and go. A registry would need a
//! second lookup for each request, and a removal for each object. An [`Exposition`] is built anew for each
//! scrape instead.

pub use prometheus::Histogram;

use prometheus::core::Metric as _;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};
use prometheus::{HistogramOpts, TextEncoder};
use std::collections::BTreeMap;

/// The names and values of a sample's labels, in the order in which they are written.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labels(Vec<(String, String)>);

impl Labels {
    pub fn new(labels: &[(&str, &str)]) -> Self {
        let owned = labels
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned()));
        Self(owned.collect())
    }

    /// Returns a copy with one more label.
    pub fn with(&self, name: &str, value: &str) -> Self {
        let mut labels = self.clone();
        labels.0.push((name.to_owned(), value.to_owned()));
        labels
    }

    fn pairs(&self) -> Vec<LabelPair> {
        let pair = |(name, value): &(String, String)| {
            let mut pair = LabelPair::default();
            pair.set_name(name.clone());
            pair.set_value(value.clone());
            pair
        };
        self.0.iter().map(pair).collect()
    }
}

/// A number that can be a sample. Prometheus has only floats, so integers above 2^53 are rounded.
pub trait Sample {
    fn to_f64(self) -> f64;
}

macro_rules! samples {
    ($($number:ty),*) => {$(
        impl Sample for $number {
            fn to_f64(self) -> f64 {
                self as f64
            }
        }
    )*};
}

samples!(u8, u32, u64, usize, i32, i64, f64);

/// Returns a histogram with these upper bounds. It gets its name and labels from [`Exposition::histogram`].
///
/// # Panics
/// When the bounds don't increase.
pub fn histogram(bounds: &[f64]) -> Histogram {
    let options = HistogramOpts::new("unnamed", "unnamed").buckets(bounds.to_vec());
    Histogram::with_opts(options).expect("the bounds are constants that increase")
}

/// The samples of one scrape. They may be added in any order. As in a registry, a metric without samples is
/// left out.
#[derive(Default)]
pub struct Exposition(BTreeMap<String, MetricFamily>);

impl Exposition {
    /// Sets a metric's help text.
    pub fn describe(&mut self, name: &str, help: &str) {
        self.family(name).set_help(help.to_owned());
    }

    pub fn counter(&mut self, name: &str, labels: &Labels, value: impl Sample) {
        let mut counter = Counter::default();
        counter.set_value(value.to_f64());
        let mut metric = Metric::default();
        metric.set_counter(counter);
        self.add(name, MetricType::COUNTER, labels, metric);
    }

    pub fn gauge(&mut self, name: &str, labels: &Labels, value: impl Sample) {
        let mut gauge = Gauge::default();
        gauge.set_value(value.to_f64());
        self.add(name, MetricType::GAUGE, labels, Metric::from_gauge(gauge));
    }

    pub fn histogram(&mut self, name: &str, labels: &Labels, histogram: &Histogram) {
        self.add(name, MetricType::HISTOGRAM, labels, histogram.metric());
    }

    /// Returns the samples in Prometheus' text format.
    pub fn into_text(self) -> String {
        let has_samples = |family: &MetricFamily| !family.get_metric().is_empty();
        let families: Vec<_> = self.0.into_values().filter(has_samples).collect();
        // The encoder fails only for a family without a name or without samples.
        TextEncoder::new().encode_to_string(&families).unwrap_or_default()
    }

    fn add(&mut self, name: &str, kind: MetricType, labels: &Labels, mut metric: Metric) {
        metric.set_label(labels.pairs());
        let family = self.family(name);
        family.set_field_type(kind);
        family.mut_metric().push(metric);
    }

    fn family(&mut self, name: &str) -> &mut MetricFamily {
        self.0.entry(name.to_owned()).or_insert_with(|| {
            let mut family = MetricFamily::default();
            family.set_name(name.to_owned());
            family
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Exposition, Labels, histogram};

    #[test]
    fn samples_are_grouped_and_a_metric_without_any_is_left_out() {
        let mut all = Exposition::default();
        all.describe("a", "Apples.");
        all.describe("absent", "Has no samples.");
        all.gauge("a", &Labels::new(&[("y", "1")]).with("x", "\"\\\n"), 1);
        all.counter("b", &Labels::default(), 2.5);
        all.gauge("a", &Labels::default(), 3);
        let durations = histogram(&[0.5]);
        durations.observe(2.0);
        all.histogram("c", &Labels::new(&[("x", "1")]), &durations);
        let lines = [
            "# HELP a Apples.",
            "# TYPE a gauge",
            r#"a{y="1",x="\"\\\n"} 1"#,
            "a 3",
            "# TYPE b counter",
            "b 2.5",
            "# TYPE c histogram",
            r#"c_bucket{x="1",le="0.5"} 0"#,
            r#"c_bucket{x="1",le="+Inf"} 1"#,
            r#"c_sum{x="1"} 2"#,
            r#"c_count{x="1"} 1"#,
        ];
        assert_eq!(all.into_text().lines().collect::<Vec<_>>(), lines);
    }
}
