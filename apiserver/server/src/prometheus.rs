//! Writes metrics in Prometheus' text format.

use std::fmt::Display;

/// Writes the line that declares a metric as a `counter`, a `gauge` or a `histogram`.
pub(crate) fn declare(text: &mut String, name: &str, kind: &str) {
    *text += &format!("# TYPE {name} {kind}\n");
}

/// Writes one sample. `labels` has the form `a="1",b="2"`.
pub(crate) fn sample(text: &mut String, name: &str, labels: &str, value: impl Display) {
    *text += &match labels {
        "" => format!("{name} {value}\n"),
        _ => format!("{name}{{{labels}}} {value}\n"),
    };
}

/// Returns the text of a gauge without labels.
pub(crate) fn gauge(name: &str, value: impl Display) -> String {
    format!("# TYPE {name} gauge\n{name} {value}\n")
}

#[derive(Clone)]
pub(crate) struct Histogram {
    /// The upper bound of each bucket, and the number of observations up to that bound.
    buckets: Vec<(f64, u64)>,
    count: u64,
    sum: f64,
}

impl Histogram {
    pub(crate) fn new(bounds: &[f64]) -> Self {
        Self {
            buckets: bounds.iter().map(|bound| (*bound, 0)).collect(),
            count: 0,
            sum: 0.0,
        }
    }

    pub(crate) fn observe(&mut self, value: f64) {
        self.count += 1;
        self.sum += value;
        for (bound, count) in &mut self.buckets {
            *count += u64::from(value <= *bound);
        }
    }

    pub(crate) fn write(&self, text: &mut String, name: &str, labels: &str) {
        let bucket = format!("{name}_bucket");
        let comma = if labels.is_empty() { "" } else { "," };
        for (bound, count) in &self.buckets {
            sample(text, &bucket, &format!("{labels}{comma}le=\"{bound}\""), count);
        }
        sample(text, &bucket, &format!("{labels}{comma}le=\"+Inf\""), self.count);
        sample(text, &format!("{name}_sum"), labels, self.sum);
        sample(text, &format!("{name}_count"), labels, self.count);
    }
}
