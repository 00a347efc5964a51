//! Writes metrics in Prometheus' text format.
//!
//! This is for values that their owner keeps, or measures at each scrape. Components that have a registry use
//! the crate `prometheus`.

use std::fmt::{Display, Write as _};

/// Writes a metric's help text, which must have no line break or backslash. It precedes [`declare`].
pub fn describe(text: &mut String, name: &str, help: &str) {
    *text += &format!("# HELP {name} {help}\n");
}

/// Writes the line that declares a metric as a `counter`, a `gauge` or a `histogram`.
pub fn declare(text: &mut String, name: &str, kind: &str) {
    *text += &format!("# TYPE {name} {kind}\n");
}

/// Writes one sample. `labels` has the form `a="1",b="2"`.
pub fn sample(text: &mut String, name: &str, labels: &str, value: impl Display) {
    let _infallible = match labels {
        "" => writeln!(text, "{name} {value}"),
        _ => writeln!(text, "{name}{{{labels}}} {value}"),
    };
}

/// Returns the text of a gauge without labels.
pub fn gauge(name: &str, value: impl Display) -> String {
    let mut text = String::new();
    declare(&mut text, name, "gauge");
    sample(&mut text, name, "", value);
    text
}

#[derive(Clone)]
pub struct Histogram {
    /// The upper bound of each bucket, and the number of observations up to that bound.
    buckets: Vec<(f64, u64)>,
    count: u64,
    sum: f64,
}

impl Histogram {
    pub fn new(bounds: &[f64]) -> Self {
        Self {
            buckets: bounds.iter().map(|bound| (*bound, 0)).collect(),
            count: 0,
            sum: 0.0,
        }
    }

    pub fn observe(&mut self, value: f64) {
        self.count += 1;
        self.sum += value;
        for (bound, count) in &mut self.buckets {
            *count += u64::from(value <= *bound);
        }
    }

    pub fn write(&self, text: &mut String, name: &str, labels: &str) {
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

#[cfg(test)]
mod tests {
    use super::{describe, gauge, sample};

    #[test]
    fn only_a_sample_with_labels_has_braces() {
        let mut text = String::new();
        describe(&mut text, "a", "Apples.");
        text += &gauge("a", 1);
        sample(&mut text, "a", "b=\"c\"", 2.5);
        assert_eq!(text, "# HELP a Apples.\n# TYPE a gauge\na 1\na{b=\"c\"} 2.5\n");
    }
}
