//! Writes metrics that are measured at each scrape, in Prometheus' text format.

use super::response::{self, Response};
use http::StatusCode;
use std::collections::BTreeMap;
use std::fmt::Display;
use support::prometheus::{declare, sample};

/// The labels of a sample, in the form `a="1",b="2"`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Labels(String);

impl Labels {
    pub fn new(labels: &[(&str, &str)]) -> Self {
        labels
            .iter()
            .fold(Self::default(), |all, (name, value)| all.with(name, value))
    }

    pub fn with(&self, name: &str, value: &str) -> Self {
        let value = value
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('\n', "\\n");
        let comma = if self.0.is_empty() { "" } else { "," };
        Self(format!("{}{comma}{name}=\"{value}\"", self.0))
    }
}

/// Collects samples in any order, and groups them by metric as the format requires.
#[derive(Default)]
pub(super) struct Exposition(BTreeMap<String, String>);

impl Exposition {
    pub fn counter(&mut self, name: &str, labels: &Labels, value: impl Display) {
        self.sample(name, "counter", labels, &value);
    }

    pub fn gauge(&mut self, name: &str, labels: &Labels, value: impl Display) {
        self.sample(name, "gauge", labels, &value);
    }

    fn sample(&mut self, name: &str, kind: &str, labels: &Labels, value: &dyn Display) {
        let text = self.0.entry(name.to_owned()).or_default();
        if text.is_empty() {
            declare(text, name, kind);
        }
        sample(text, name, &labels.0, value);
    }

    pub fn into_text(self) -> String {
        self.0.into_values().collect()
    }

    pub fn into_response(self) -> Response {
        response::text(StatusCode::OK, self.into_text())
    }
}

#[cfg(test)]
mod tests {
    use super::{Exposition, Labels};

    #[test]
    fn samples_are_grouped_and_label_values_are_escaped() {
        let mut all = Exposition::default();
        all.gauge("a", &Labels::new(&[("x", "1"), ("y", "\"\\\n")]), 1);
        all.counter("b", &Labels::default(), 2.5);
        all.gauge("a", &Labels::default(), 3);
        let lines = [
            "# TYPE a gauge",
            r#"a{x="1",y="\"\\\n"} 1"#,
            "a 3",
            "# TYPE b counter",
            "b 2.5",
        ];
        assert_eq!(all.into_text().lines().collect::<Vec<_>>(), lines);
    }
}
